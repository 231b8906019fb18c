//! Starts and crashes the nodes, carries their messages, and completes their writes.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::simulation::{Output, Peer, PeerOptions, Request};
use oarlock_raft::{Configuration, Options, PeerId};
use oarlock_storage::{DiskOptions, DiskPersister, SimFault};

use super::served::Served;
use super::world::{Call, Event, Process, ProcessId, World};
use crate::clock::Clock;
use crate::engine::random::{micros, millis};
use crate::finding::{Problem, found};
use crate::own_files;
use crate::plan::NODES;
use crate::replica::{Origin, Replica};

const SEGMENT_BYTES: u64 = 32 << 10;
const CALL_TIMEOUT: Duration = millis(400);
const LOG_WRITE: Range<Duration> = micros(50)..millis(4);
/// How long a snapshot takes to write. Commands continue to be applied in that time.
const SNAPSHOT_WRITE: Range<Duration> = millis(1)..millis(300);
/// A node that crashes may complete part of its writes in progress. The disk executes a random number of further
/// operations, which is less than this bound.
const LAST_OPERATIONS: u64 = 6;

#[derive(Clone, Copy)]
pub(super) enum Crash {
    /// Unsynced writes survive in the page cache.
    Kill,
    /// Any of the unsynced writes may be lost.
    PowerCut,
}

impl<S: Served> World<'_, S> {
    /// Starts a node from its disk, with the real recovery.
    pub(super) fn start(&mut self, id: PeerId) {
        let node = &self.nodes[&id];
        let disk = DiskOptions {
            segment_bytes: SEGMENT_BYTES,
            map_files: false,
            prepare_spares: false,
            ..DiskOptions::new(id.0)
        };
        let persister =
            DiskPersister::open_simulated(&node.disk, &disk).expect("the log survives any crash");

        let origin = if node.machine_dir.is_some() && node.starts > 0 {
            Origin::OwnFiles
        } else {
            Origin::Commands
        };
        let machine = Arc::clone(self.subject).open(node.machine_dir.clone(), Clock::Real);
        if let Some(stated) = machine.applied_index().filter(|it| *it > node.applied_max) {
            found(
                Problem::LostAtRestart,
                format!(
                    "A restart would skip commands: `applied_index` says {stated} at node {id}, which has only applied entry {}.",
                    node.applied_max
                ),
            );
        }
        let served = S::wrap(Replica::new(id, machine, origin, Arc::clone(&self.history)));
        let options = PeerOptions {
            // Avoid the seed 0, which would make the peer pick a random seed and so break determinism.
            raft: Options {
                seed: self.random.next_u64() | 1,
                heartbeat_interval: millis(100),
                ..Options::default()
            },
            snapshot_log_bytes: None,
            order_seed: self.random.next_u64(),
        };
        let peer = Peer::open(
            id,
            Configuration::of_voters(NODES),
            Box::new(persister),
            served,
            options,
            self.now,
        )
        .unwrap_or_else(|error| {
            found(Problem::CannotStart, format!("Node {id} cannot start: {error}."))
        });

        let node = self.node(id);
        node.starts += 1;
        node.process = Some(Process { peer, incoming: Vec::new(), timer: None });
        self.step(id, |_, _| ());
    }

    pub(super) fn crash(&mut self, id: PeerId, crash: Crash, down_for: Duration) {
        let Some(Process { mut peer, .. }) = self.node(id).process.take() else { return };
        let disk = &self.nodes[&id].disk;
        disk.plan(disk.operations() + self.random.below(LAST_OPERATIONS), SimFault::Crash);
        peer.abandon_write();
        peer.abandon_snapshot();

        self.node(id).disk = match crash {
            Crash::Kill => disk.after_kill(),
            Crash::PowerCut => disk.after_power_cut(|| self.random.chance(1, 2)),
        };

        let node = self.node(id);
        node.applied_max = node.applied_max.max(peer.applied());
        if let Some(machine_dir) = &node.machine_dir {
            own_files::kill(peer, machine_dir.path())
                .expect("the machine's files are at rest, and can be copied");
        }
        self.summary.crashes += 1;
        self.queue.push(self.now + down_for, Event::Start(id));
    }

    /// Like [`step`](Self::step), for one incarnation of a node. Does nothing if the incarnation `id` has crashed, even
    /// if the node has restarted since.
    pub(super) fn step_process(&mut self, id: ProcessId, step: impl FnOnce(&mut Peer<S>, Instant)) {
        if self.nodes[&id.node].starts == id.start {
            self.step(id.node, step);
        }
    }

    /// Runs `step` on the node's peer if the node is up, and then schedules the resulting timers, messages and writes.
    pub(super) fn step(&mut self, id: PeerId, step: impl FnOnce(&mut Peer<S>, Instant)) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let me = ProcessId { node: id, start: node.starts };
        let Some(Process { peer, timer, .. }) = &mut node.process else { return };
        step(peer, self.now);
        let origin = peer.machine().replica().compare_if_new(peer.applied());
        self.summary.restores += u64::from(origin == Some(Origin::Snapshot));

        timer.take_if(|due| *due <= self.now);
        if let Some(due) = peer.wakes_at().filter(|at| timer.is_none_or(|due| *at < due)) {
            *timer = Some(due);
            self.queue.push(due, Event::Timer(me));
        }
        for result in self.clients.results.try_iter() {
            self.queue.push(self.now, result);
        }
        for output in peer.take_outputs() {
            self.carry_out(me, output);
        }
    }

    fn carry_out(&mut self, me: ProcessId, output: Output) {
        match output {
            Output::Request { to, call, request } => {
                let call = Call { caller: me, number: call };
                self.send(me.node, to, &Event::Request(to, call, request));
                self.queue.push(self.now + CALL_TIMEOUT, Event::CallEnded(call, None));
            }
            Output::Reply { reply_to, reply } => {
                let process = self.nodes[&me.node].process.as_ref().expect("it has taken a step");
                let call = process.incoming[reply_to as usize];
                self.send(me.node, call.caller.node, &Event::CallEnded(call, Some(reply)));
            }
            Output::NoReply { .. } => {}
            Output::WriteLog => self.schedule_within(LOG_WRITE, Event::LogWritten(me)),
            Output::WriteSnapshot => {
                self.schedule_within(SNAPSHOT_WRITE, Event::SnapshotWritten(me));
            }
            Output::ChangeEnded { .. } | Output::Removed => {
                unreachable!("the members never change")
            }
        }
    }

    fn send(&mut self, from: PeerId, to: PeerId, message: &Event) {
        if [from, to].iter().any(|id| self.now < self.nodes[id].cut_off_until) {
            return;
        }
        for _ in 0..self.network.draw_copies(self.is_calm, &mut self.random) {
            let delay = self.network.draw_delay(self.is_calm, &mut self.random);
            self.queue.push(self.now + delay, message.clone());
        }
    }

    pub(super) fn on_request(&mut self, id: PeerId, call: Call, request: &Request) {
        let Some(Process { incoming, .. }) = &mut self.node(id).process else { return };
        let reply_to = incoming.len() as u64;
        incoming.push(call);
        self.step(id, |peer, now| peer.handle(reply_to, request, now));
    }
}
