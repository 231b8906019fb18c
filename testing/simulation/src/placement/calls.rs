//! Calls to a group, from a node to the replica that it believes to be the leader.
//!
//! These calls do not use the store's sessions, which would deduplicate them. So a call that the network duplicates is
//! executed twice, and the sharding code must tolerate that.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::{KvMachine, NodeClock, Now, Request, Timestamp};
use oarlock_raft::PeerId;
use oarlock_raft::simulation::Peer;
use oarlock_rpc::codec;
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::ShardRequest;

use super::config::{CALL_TIMEOUT, CLOCK_SPEED};
use super::event::{Caller, Event, Outcome, Run, Ticket};
use super::world::World;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, millis, secs};

/// The pause before a call that has had no effect is sent again.
const RETRY_PAUSE: Range<Duration> = millis(20)..millis(400);
/// The share of calls that ignore the known leader, and go to a random one of the replicas that the controller has
/// planned for the group.
const GUESS_PERMILLE: u64 = 50;
const LATE_COPY_DELAY: Range<Duration> = millis(50)..secs(5);

impl World {
    pub(super) fn new_ticket(&mut self, caller: Caller, node: PeerId) -> Ticket {
        Ticket { caller, node, attempt: self.new_number() }
    }

    /// Sends `request` to `group`. An [`Event::Retry`] is always delivered to the caller, so it can try again even if
    /// the call is lost.
    pub(super) fn call(&mut self, ticket: Ticket, group: GroupId, request: ShardRequest) {
        if self.send_call(ticket, group, Some(request)) {
            self.engine.schedule(CALL_TIMEOUT, Event::Retry(ticket));
        } else {
            self.retry_soon(ticket);
        }
    }

    /// Sends `request` from `node` to the controller, and waits for no answer.
    pub(super) fn tell_controller(&mut self, node: PeerId, request: ShardRequest) {
        let ticket = self.new_ticket(Caller::FireAndForget, node);
        self.send_call(ticket, FIRST, Some(request));
    }

    /// Sends a call to `group`. Returns false if the node knows no replica to send it to.
    pub(super) fn send_call(
        &mut self,
        ticket: Ticket,
        group: GroupId,
        request: Option<ShardRequest>,
    ) -> bool {
        let Some(replica) = self.route(ticket.node, group) else { return false };
        let node = ticket.node;
        let request = request.map(Rc::new);
        if let Some(request) = request.clone().filter(|it| !it.is_read())
            && self.engine.random.permille(self.config.faults.late_copy_permille)
        {
            self.engine.schedule_within(LATE_COPY_DELAY, Event::LateCopy { node, group, request });
        }
        self.send_between(node, replica.node(), &Event::Call { ticket, group, replica, request });
        true
    }

    /// Sends `request` once more, unless the faults have ended. This models a call that has waited
    /// in a paused node or on a slow link.
    pub(super) fn send_late_copy(
        &mut self,
        node: PeerId,
        group: GroupId,
        request: Rc<ShardRequest>,
    ) {
        if !self.engine.healed
            && let Some(replica) = self.route(node, group)
        {
            self.engine.count(Counter::LateCopies);
            let ticket = self.new_ticket(Caller::FireAndForget, node);
            let call = Event::Call { ticket, group, replica, request: Some(request) };
            self.send_between(node, replica.node(), &call);
        }
    }

    /// Sends a duplicate of the earlier `request` to `group`, as if it had been delayed until now. One copy is sent
    /// from each node that leads the group.
    pub(super) fn repeat_at(&mut self, group: GroupId, request: ShardRequest) {
        let request = Rc::new(request);
        for node in self.leaders(group) {
            self.send_late_copy(node, group, Rc::clone(&request));
        }
    }

    pub(super) fn retry_soon(&mut self, ticket: Ticket) {
        self.engine.schedule_within(RETRY_PAUSE, Event::Retry(ticket));
    }

    fn route(&mut self, id: PeerId, group: GroupId) -> Option<PeerId> {
        let node = &self.nodes[&id];
        if group == FIRST {
            return node.replica(FIRST)?.peer.leader();
        }

        let controller = node.first()?.view.controller();
        let replica_set = controller.desired().groups.get(&group)?;
        let own = node.replica(group).filter(|own| replica_set.wanted.contains(&own.peer.id()));
        let reported =
            node.process.as_ref()?.observed.leader(group, Some(replica_set), self.engine.now);
        let leader = own.and_then(|own| own.peer.leader()).or(reported.map(|report| report.id));
        let leader = leader.filter(|_| !self.engine.random.permille(GUESS_PERMILLE));
        leader.or_else(|| self.pick(&Vec::from_iter(replica_set.wanted.clone())))
    }

    pub(super) fn on_call(
        &mut self,
        ticket: Ticket,
        (group, replica): (GroupId, PeerId),
        request: Option<&ShardRequest>,
    ) {
        let Some(run) = self.run_of(group, replica) else {
            let missed = Event::CallEnded(ticket, Outcome::Missed);
            return self.send_between(replica.node(), ticket.node, &missed);
        };
        let outbox = Arc::clone(&self.outbox);
        let end = move |outcome: Option<Outcome>| {
            outbox.lock().push((ticket, outcome.unwrap_or(Outcome::Missed)));
        };
        let answered = |answers: &[_]| Outcome::Answered(ShardRequest::output_of(answers));

        let time = self.config.has_queues.then(|| self.store_time());
        self.step_peer(run, |peer, now| {
            let Some(request) = request else {
                return peer.ask_read_index(now, move |result| {
                    end(result.ok().flatten().map(|entry| Outcome::ReadIndex(entry.index)));
                });
            };
            let index = peer.last().index + 1;
            if request.is_read() {
                let entry = request.to_entry(index);
                peer.read_with(now, move |store| {
                    end(store.ok().map(|store| answered(&store.read(&entry.ops))));
                });
            } else {
                let mut entry = request.to_batch(index);
                if let Some(time) = time {
                    entry.timestamp(timestamp(peer, time));
                }
                let command = codec::encode(&entry).expect("the request is small");
                peer.submit_with(command.into(), now, move |result| {
                    end(result.ok().map(|it| answered(&it.expect("the store refuses no request"))));
                });
            }
        });
    }

    /// The true time, at the speed of the stores' clocks.
    pub(super) fn store_time(&self) -> Duration {
        self.engine.elapsed() * CLOCK_SPEED
    }

    /// Makes the leader replica `run` append an entry that advances its group's replicated clock. This happens only if
    /// a key or the lease of a popped job is waiting to expire.
    pub(super) fn tick(&mut self, run: Run) {
        let time = self.store_time();
        if self.replica(run).is_some_and(|it| it.peer.machine().timing().next_deadline.is_some()) {
            self.step_peer(run, |peer, now| {
                let tick =
                    codec::encode(&Request::tick(timestamp(peer, time))).expect("a tick is small");
                peer.submit_with(tick.into(), now, drop);
            });
        }
    }
}

/// Returns the timestamp that `leader` attaches to an entry. In this simulation, a new leader never knows the clock of
/// its predecessor. A group's replicated clock therefore stands still during a leader change, and falls behind the
/// clocks of other groups.
fn timestamp(leader: &Peer<KvMachine>, time: Duration) -> Timestamp {
    NodeClock::default().timestamp(leader.current_term(), Now { monotonic: time, wall: time })
}
