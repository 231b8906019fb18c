//! Executes a plan on three nodes with the real Raft and the real write-ahead log, in virtual time.

mod clients;
mod nodes;
mod served;
mod world;

use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_raft::simulation::{Peer, is_bootstrapped};
use oarlock_sessions::Once;
use parking_lot::Mutex;

use self::nodes::Crash;
use self::served::Served;
pub use self::world::Summary;
use self::world::{Event, Read, World};
use crate::engine::random::{millis, secs};
use crate::finding::{Finding, watch};
use crate::history::History;
use crate::plan::{Action, NODES, Plan, Retries, Target};
use crate::replica::Replica;
use crate::subject::Subject;

/// Once the faults have ended, the nodes must converge within this time.
const SETTLING_MAX: Duration = secs(120);

pub(crate) fn play(
    subject: &Arc<dyn Subject>,
    plan: &Plan,
    summary: &mut Summary,
) -> Result<Arc<Mutex<History>>, Finding> {
    watch(|| match plan.retries {
        Retries::Once => World::<Once<Replica>>::new(subject, plan, summary).play(),
        Retries::Never | Retries::Plain => World::<Replica>::new(subject, plan, summary).play(),
    })
}

impl<S: Served> World<'_, S> {
    fn play(mut self) -> Arc<Mutex<History>> {
        for node in NODES {
            self.start(node);
        }
        self.settle();

        self.is_calm = !self.plan.is_network_faulty;
        for (nth, step) in self.plan.steps.iter().enumerate() {
            self.act(nth, &step.action);
            self.run_for(step.pause);
        }

        self.is_calm = true;
        self.settle();
        let floor = self.history.lock().last_position();
        for node in NODES {
            self.read_stale(Read { node, floor });
        }
        self.summary.runs += 1;
        self.history
    }

    fn act(&mut self, step: usize, action: &Action) {
        match *action {
            Action::Submit { loses_answer, .. } => self.submit(step, loses_answer),
            Action::Read(node) => self.read(node),
            Action::Snapshot(target) => {
                self.at(target, |it, node| it.step(node, Peer::take_snapshot));
            }
            Action::Kill(target, time) => {
                self.at(target, |it, node| it.crash(node, Crash::Kill, time));
            }
            Action::CutPower(target, time) => {
                self.at(target, |it, node| it.crash(node, Crash::PowerCut, time));
            }
            Action::CutOff(target, time) => {
                self.at(target, |it, node| it.node(node).cut_off_until = it.now + time);
            }
            Action::LeaveBehind(node, time) => {
                self.node(node).cut_off_until = self.now + time;
                for other in NODES.into_iter().filter(|other| *other != node) {
                    self.queue.push(self.now + time, Event::TakeSnapshot(other));
                }
            }
            Action::TransferLeadership => self.at(Target::Leader, |it, node| {
                it.step(node, |peer, now| _ = peer.transfer_leadership(now + millis(300), now));
            }),
        }
    }

    fn at(&mut self, target: Target, act: impl Fn(&mut Self, PeerId)) {
        let nodes = match target {
            Target::Node(node) => vec![node],
            Target::Leader => self.any_leader().into_iter().collect(),
            Target::All => NODES.into(),
        };
        for node in nodes {
            act(self, node);
        }
    }

    /// Runs until no client waits, and all nodes have applied the whole log.
    fn settle(&mut self) {
        let deadline = self.now + SETTLING_MAX;
        while !self.is_settled() {
            assert!(self.now < deadline, "the nodes do not agree, although the faults are over");
            self.run_for(millis(50));
        }
    }

    fn is_settled(&self) -> bool {
        let Some(leader) = self.peers().find(|peer| peer.is_leader()) else { return false };
        let has_all = |peer: &&Peer<S>| {
            peer.last() == leader.last()
                && peer.applied() == leader.last().index
                && !peer.is_writing_log()
        };
        self.clients.pending.is_empty()
            && is_bootstrapped(leader.configuration())
            && self.peers().filter(has_all).count() == NODES.len()
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some((due, event)) = self.queue.pop(end) {
            self.now = self.now.max(due);
            self.handle(event);
        }
        self.now = end;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Start(node) => self.start(node),
            Event::TakeSnapshot(node) => self.step(node, Peer::take_snapshot),
            Event::Timer(process) => self.step_process(process, Peer::wake),
            Event::LogWritten(process) => self.step_process(process, |peer, now| {
                peer.finish_write(now).expect("a disk fails only in a crash");
            }),
            Event::SnapshotWritten(process) => self.step_process(process, Peer::finish_snapshot),
            Event::Request(node, call, request) => self.on_request(node, call, &request),
            Event::CallEnded(call, reply) => self.step_process(call.caller, |peer, now| {
                peer.on_call_ended(call.number, reply.as_ref(), now);
            }),
            Event::Attempt { step } => self.attempt(step),
            Event::AttemptEnded { step, attempt, result } => {
                self.on_attempt_ended(step, attempt, result);
            }
            Event::ReadIndex(read, index) => self.on_read_index(read, index),
            Event::ReadEnded(read, answer) => self.on_read_ended(read, answer),
        }
    }
}
