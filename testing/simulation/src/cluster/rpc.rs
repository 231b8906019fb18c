//! Remote calls between peers, over the engine's network.
//!
//! The caller always learns the outcome of a call: a reply or a failure. A duplicated request can
//! produce two outcomes, and only the first counts.

use std::rc::Rc;
use std::time::Instant;

use oarlock_raft::PeerId;
use oarlock_raft::simulation::{Reply, Request};

use super::checks::messages::{BeforeReply, BeforeRequest};
use super::event::{Event, RaftCall};
use super::state::node::IncomingCall;
use super::world::Cluster;
use crate::engine::random::Draw;

/// One in this many requests is passed through the wire encoding and decoded again, to test the codec. Doing that for
/// all requests would slow the simulation down.
const THROUGH_CODEC_EVERY: u64 = 8;
/// The share of calls to a stopped node that are refused at once. The others time out.
const REFUSED_PERMILLE: u64 = 500;

impl Cluster {
    pub(super) fn send_request(&mut self, from: PeerId, to: PeerId, number: u64, request: Request) {
        self.check_request_sent(from, to, &request);

        let is_encoded = number.is_multiple_of(THROUGH_CODEC_EVERY);
        let call = RaftCall {
            caller: self.nodes[from].process_id(),
            callee: to,
            number,
            deadline: self.engine.now + self.config.call_timeout,
            request: Rc::new(if is_encoded { request.through_codec() } else { request }),
        };

        let copies = self.engine.draw_copies_on_link(from, to);
        if copies == 0 {
            return self.time_out(call);
        }
        for _ in 0..copies {
            let arrival = self.engine.draw_arrival(from, to);
            self.engine.queue.push(arrival, Event::RaftRequest(call.clone()));
        }
    }

    pub(super) fn on_raft_request(&mut self, call: RaftCall) {
        let callee = call.callee;
        let process = self.nodes[callee].running();
        let before = BeforeRequest::of(&process.peer);

        let reply_to = process.next_incoming;
        process.next_incoming += 1;
        process.peer.handle(reply_to, &call.request, self.engine.now);

        let vote_reset_timer = self.check_request_handled(&call, &before);
        let incoming = IncomingCall { call, vote_reset_timer };
        self.nodes[callee].running().incoming.insert(reply_to, incoming);
        self.after_step(callee);
    }

    /// A request has arrived at a node that is down.
    pub(super) fn fail_call_to_stopped_node(&mut self, call: RaftCall) {
        let is_refused = self.engine.random.permille(REFUSED_PERMILLE)
            && !self.engine.network.is_cut(call.callee, call.caller.node);
        if is_refused {
            self.fail_call(call, self.engine.now);
        } else {
            self.time_out(call);
        }
    }

    pub(super) fn send_reply(&mut self, node: PeerId, reply_to: u64, reply: Reply) {
        let incoming = self.take_incoming(node, reply_to);
        self.check_reply_sent(&incoming, &reply);

        let call = incoming.call;
        if self.engine.draw_copies_on_link(node, call.caller.node) == 0 {
            return self.time_out(call);
        }
        let arrival = self.engine.draw_arrival(node, call.caller.node);
        if arrival > call.deadline {
            return self.time_out(call);
        }
        self.engine.queue.push(arrival, Event::RaftCallEnded { call, reply: Some(reply) });
    }

    /// Called when the peer on `node` has dropped a request without replying. The caller's call fails after one network
    /// delay.
    pub(super) fn drop_request(&mut self, node: PeerId, reply_to: u64) {
        let call = self.take_incoming(node, reply_to).call;
        let arrival = self.engine.now + self.engine.draw_delay();
        let failure_time = arrival.min(call.deadline);
        self.fail_call(call, failure_time);
    }

    pub(super) fn on_raft_call_ended(&mut self, call: &RaftCall, reply: Option<&Reply>) {
        let caller = call.caller.node;
        let peer = &mut self.nodes[caller].running().peer;
        if !peer.awaits(call.number) {
            return;
        }

        let before = BeforeReply::of(peer, call);
        peer.on_call_ended(call.number, reply, self.engine.now);
        if let Some(reply) = reply {
            self.check_reply_handled(call, reply, &before);
        }
        self.after_step(caller);
    }

    /// Loses the replies of `node` that are in flight. Their calls end without a reply.
    pub(super) fn lose_replies_of(&mut self, node: PeerId) {
        for event in self.engine.queue.iter_mut() {
            if let Event::RaftCallEnded { call, reply } = event
                && call.callee == node
            {
                *reply = None;
            }
        }
    }

    /// Loses all requests and replies that are in flight from or to `node`.
    pub(super) fn lose_messages_of(&mut self, node: PeerId) {
        for event in self.engine.queue.iter_mut() {
            if let Event::RaftRequest(call) | Event::RaftCallEnded { call, .. } = event
                && (call.callee == node || call.caller.node == node)
            {
                *event = Event::RaftCallEnded { call: call.clone(), reply: None };
            }
        }
    }

    fn take_incoming(&mut self, node: PeerId, reply_to: u64) -> IncomingCall {
        self.nodes[node].running().incoming.remove(&reply_to).expect("a request is answered once")
    }

    fn time_out(&mut self, call: RaftCall) {
        let deadline = call.deadline;
        self.fail_call(call, deadline);
    }

    /// Ends `call` without a reply at `time`, or now if that time has passed.
    fn fail_call(&mut self, call: RaftCall, time: Instant) {
        let due = time.max(self.engine.now);
        self.engine.queue.push(due, Event::RaftCallEnded { call, reply: None });
    }
}
