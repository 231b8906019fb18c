//! How a node serves clerks: it submits writes to Raft, and serves reads by read index.
//!
//! A follower read has three steps. The reader asks a leader for the read index, the leader
//! confirms its leadership and replies, and the reader answers once it has applied that index.

use std::rc::Rc;
use std::sync::Arc;

use oarlock_kvserver::{KvReply, Op, Request};
use oarlock_raft::{EntryId, PeerId, ReadError};
use oarlock_rpc::codec;

use crate::cluster::event::{Attempt, ClerkReply, Event, FollowerRead};
use crate::cluster::state::store::Store;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::mutant::ServiceMutant;

impl Cluster {
    pub(crate) fn on_clerk_request(&mut self, node: PeerId, attempt: Attempt, request: &Request) {
        let now = self.engine.now;
        if matches!(request.ops[..], [Op::Get { .. }]) {
            let serve = self.read_callback(node, attempt, request);
            let skips_read_index = self.mutant == Some(ServiceMutant::ReadsFromAnyPeer);
            let peer = self.peer_mut(node);
            if skips_read_index {
                peer.wake(now);
                serve(Ok(peer.machine()));
            } else {
                peer.read_with(now, serve);
            }
        } else {
            let mut request = request.clone();
            self.mark_as_batch(node, &mut request);
            self.timestamp(node, &mut request);
            let command = codec::encode(&request).expect("the request is small");
            let reply = self.reply_callback(node, attempt);
            self.peer_mut(node).submit_with(command.into(), now, |result| reply(result.into()));
        }
        self.after_step(node);
    }

    /// `node` asks `leader` for a read index, even if it believes that another peer is the leader.
    pub(crate) fn on_follower_read_request(
        &mut self,
        node: PeerId,
        leader: PeerId,
        attempt: Attempt,
        request: &Request,
    ) {
        let reader = self.nodes[node].process_id();
        let read = Rc::new(FollowerRead { reader, attempt, request: request.clone() });
        self.engine.send_reliably(Event::ReadIndexRequest { leader, read });
    }

    pub(crate) fn on_read_index_request(&mut self, leader: PeerId, read: &FollowerRead) {
        if self.mutant == Some(ServiceMutant::ReadsFromAnyPeer) {
            return self.on_clerk_request(leader, read.attempt, &read.request);
        }
        let now = self.engine.now;
        let read = read.clone();
        let outbox = Arc::clone(&self.outbox);
        let reply = self.reply_callback(leader, read.attempt);
        self.peer_mut(leader).ask_read_index(now, move |result| match result {
            Ok(read_index) => outbox.lock().confirmed_reads.push((read, read_index)),
            Err(error) => reply(error.into()),
        });
        self.after_step(leader);
    }

    /// Sends the read indexes that `leader` confirmed in its last step to their readers.
    pub(crate) fn send_read_indexes(&mut self, leader: PeerId) {
        let confirmed = std::mem::take(&mut self.outbox.lock().confirmed_reads);
        for (read, read_index) in confirmed {
            // The read index is missing if the peer has lost its leadership since it confirmed the read.
            let Some(read_index) = read_index.or_else(|| self.peer(leader).read_index()) else {
                continue;
            };
            // Drop the reply if the link is cut. A read index tells the reader which entries are committed, and a
            // partitioned node must not learn that.
            if !self.engine.network.is_cut(leader, read.reader.node) {
                self.engine.send(Event::ReadIndexReply { read: Rc::new(read), read_index });
            }
        }
    }

    pub(crate) fn on_read_index_reply(&mut self, read: &FollowerRead, read_index: EntryId) {
        let now = self.engine.now;
        let reader = read.reader.node;
        let serve = self.read_callback(reader, read.attempt, &read.request);
        self.peer_mut(reader).read_from(read_index, now, serve);
        self.engine.count(Counter::FollowerReads);
        self.after_step(reader);
    }

    /// A callback that puts the reply of `node` to `attempt` into the outbox.
    fn reply_callback(&self, node: PeerId, attempt: Attempt) -> impl FnOnce(KvReply) + use<> {
        let outbox = Arc::clone(&self.outbox);
        move |reply| outbox.lock().replies.push(ClerkReply { node, attempt, reply })
    }

    /// A callback that executes the read `request` on a store, and replies to `attempt`.
    fn read_callback(
        &self,
        node: PeerId,
        attempt: Attempt,
        request: &Request,
    ) -> impl FnOnce(Result<&Store, ReadError>) + use<> {
        let reply = self.reply_callback(node, attempt);
        let ops = request.ops.clone();
        move |store| match store {
            Ok(store) => reply(KvReply::Answers(store.read(&ops))),
            Err(error) => reply(error.into()),
        }
    }
}
