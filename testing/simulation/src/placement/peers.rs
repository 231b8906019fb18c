//! Runs the replicas: starts them from their disks, carries their messages, and completes their writes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use oarlock_kvserver::KvMachine;
use oarlock_raft::simulation::{Output, Peer, PeerOptions, Reply, Request};
use oarlock_raft::{Configuration, PeerId};
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_storage::{DiskOptions, DiskPersister};

use super::config::{CALL_TIMEOUT, raft_options};
use super::event::{Event, RaftCall, Run};
use super::node::{Fate, Folder, Replica};
use super::world::World;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, micros, secs};

const SEGMENT_BYTES: u64 = 16 << 10;
/// The share of removed nodes that are stopped as soon as they learn of their removal.
const STOPPED_AT_ONCE_PERMILLE: u64 = 500;

impl World {
    /// Opens the replica `id` of `group` with the real recovery, and creates its folder if there is none.
    /// The replica takes no step yet.
    pub(super) fn open_replica(
        &mut self,
        (group, id): (GroupId, PeerId),
        initial: Configuration,
        may_found: bool,
    ) -> Replica {
        let run = Run { node: id.node(), group, number: self.new_number() };
        let folder = self.node(run.node).folders.entry(group).or_insert_with(|| Folder::new(id));
        let disk = DiskOptions {
            segment_bytes: SEGMENT_BYTES,
            map_files: false,
            prepare_spares: false,
            ..DiskOptions::new(id.0)
        };
        let persister = DiskPersister::open_simulated(&folder.fs, &disk)
            .unwrap_or_else(|error| panic!("S{id} cannot open its folder of {group}: {error}"));

        let options = PeerOptions {
            raft: raft_options(self.engine.random.next_u64(), may_found),
            snapshot_log_bytes: Some(self.config.snapshot_log_bytes),
            order_seed: self.engine.random.next_u64(),
        };
        let (view, store) = self.config.new_store(group);
        let peer = Peer::open(id, initial, Box::new(persister), store, options, self.engine.now)
            .unwrap_or_else(|error| panic!("S{id} cannot start {group}: {error}"));
        let had_log = peer.last().index > 0;
        Replica {
            run,
            peer,
            view,
            incoming: BTreeMap::new(),
            timer: None,
            is_removed: false,
            had_log,
            compared_at_base: None,
        }
    }

    /// Lets a replica that was opened take part in its group.
    pub(super) fn run_replica(&mut self, replica: Replica) {
        let run = replica.run;
        let folder = self.node(run.node).folders.get_mut(&run.group).expect("it was opened");
        folder.replica = Some(replica);
        self.after_step(run);
    }

    /// Calls `step` on the Raft peer of the replica `run`. Does nothing if that incarnation of the replica has stopped.
    pub(super) fn step_peer<T>(
        &mut self,
        run: Run,
        step: impl FnOnce(&mut Peer<KvMachine>, Instant) -> T,
    ) -> Option<T> {
        let now = self.engine.now;
        let result = step(&mut self.replica(run)?.peer, now);
        self.after_step(run);
        Some(result)
    }

    /// Checks a peer that has just taken a step, and carries out its outputs.
    fn after_step(&mut self, run: Run) {
        self.observe(run);

        let replica = self.replica(run).expect("it has taken a step");
        let deadline =
            replica.peer.wakes_at().filter(|at| replica.timer.is_none_or(|due| *at < due));
        replica.timer = deadline.or(replica.timer);
        let outputs = replica.peer.take_outputs();
        if let Some(deadline) = deadline {
            self.engine.queue.push(deadline.max(self.engine.now), Event::Timer(run));
        }

        let disk_time = micros(50)..self.config.write_max;
        for output in outputs {
            match output {
                Output::Request { to, call, request } => self.send_request(run, to, call, request),
                Output::Reply { reply_to, reply } => self.send_reply(run, reply_to, Some(reply)),
                Output::NoReply { reply_to } => self.send_reply(run, reply_to, None),
                Output::WriteLog => {
                    self.engine.schedule_within(disk_time.clone(), Event::LogWritten(run));
                }
                Output::WriteSnapshot => {
                    self.engine.schedule_within(disk_time.clone(), Event::SnapshotWritten(run));
                }
                Output::ChangeEnded { .. } => unreachable!("no caller waits for a change"),
                Output::Removed => self.on_removed(run),
            }
        }

        let ended = std::mem::take(&mut *self.outbox.lock());
        for (ticket, outcome) in ended {
            self.send_between(run.node, ticket.node, &Event::CallEnded(ticket, outcome));
        }
    }

    /// Sends `message` over the network, unless it stays on its node.
    pub(super) fn send_between(&mut self, from: PeerId, to: PeerId, message: &Event) {
        if from == to {
            return self.engine.schedule(micros(20), message.clone());
        }
        for _ in 0..self.engine.draw_copies_on_link(from, to) {
            self.engine.send_reliably(message.clone());
        }
    }

    fn on_removed(&mut self, run: Run) {
        let Run { node, group, .. } = run;
        self.replica(run).expect("it is removed once").is_removed = true;
        self.engine.record(
            "GONE",
            &[node.0, group.0],
            format_args!("S{node} G{} is removed", group.0),
        );
        if group == FIRST {
            self.node(node).fate = Fate::Removed;
            self.engine.count(Counter::PeersRemoved);
            let is_at_once = self.engine.random.permille(STOPPED_AT_ONCE_PERMILLE);
            let linger = if is_at_once { secs(0) } else { secs(5) };
            self.engine.schedule_within(secs(0)..linger, Event::Decommission(node));
        }
    }

    pub(super) fn on_timer(&mut self, run: Run) {
        let now = self.engine.now;
        // Ignore a stale timer event. An event is stale if the timer was moved to an earlier time, and has already
        // fired then.
        if self.replica(run).and_then(|it| it.timer.take_if(|due| *due <= now)).is_some() {
            self.step_peer(run, Peer::wake);
        }
    }

    fn send_request(&mut self, caller: Run, to: PeerId, number: u64, request: Request) {
        let deadline = self.engine.now + CALL_TIMEOUT;
        let call = RaftCall { caller, callee: to, number, deadline, request: Rc::new(request) };

        let copies = self.engine.draw_copies_on_link(caller.node, to.node());
        if copies == 0 {
            self.end_call(&call, None, deadline);
        }
        for _ in 0..copies {
            let arrival = self.engine.draw_arrival(caller.node, to.node());
            self.engine.queue.push(arrival, Event::RaftRequest(call.clone()));
        }
    }

    /// Delivers a Raft request. The request is not delivered if the replica that it addresses has since been replaced
    /// by a rebuilt one (a new generation) on the same node.
    pub(super) fn on_raft_request(&mut self, call: RaftCall) {
        let group = call.caller.group;
        let now = self.engine.now;
        let lags = group == FIRST && self.nodes[&call.callee].lags_until.is_some_and(|it| now < it);
        let Some(run) = self.run_of(group, call.callee).filter(|_| !lags) else {
            let ends_at = if self.engine.random.permille(500) { now } else { call.deadline };
            return self.end_call(&call, None, ends_at);
        };

        let reply_to = self.new_number();
        let request = Rc::clone(&call.request);
        self.replica(run).expect("it runs").incoming.insert(reply_to, call);
        self.step_peer(run, |peer, now| peer.handle(reply_to, &request, now));
    }

    fn send_reply(&mut self, run: Run, reply_to: u64, reply: Option<Reply>) {
        let Some(call) = self.replica(run).and_then(|it| it.incoming.remove(&reply_to)) else {
            return;
        };
        let is_lost = self.engine.draw_copies_on_link(run.node, call.caller.node) == 0;
        let arrival = self.engine.draw_arrival(run.node, call.caller.node);
        if is_lost || arrival > call.deadline {
            self.end_call(&call, None, call.deadline);
        } else {
            self.end_call(&call, reply, arrival);
        }
    }

    /// Fails the calls that a stopping replica has not replied to.
    pub(super) fn drop_calls_to(&mut self, replica: &Replica) {
        for call in replica.incoming.values() {
            self.end_call(call, None, call.deadline);
        }
    }

    fn end_call(&mut self, call: &RaftCall, reply: Option<Reply>, at: Instant) {
        let ended = Event::RaftCallEnded { caller: call.caller, number: call.number, reply };
        self.engine.queue.push(at.max(self.engine.now), ended);
    }
}
