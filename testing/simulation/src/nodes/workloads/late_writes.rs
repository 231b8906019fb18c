//! Checks that a write with an unknown outcome (a write *in doubt*) does not take effect arbitrarily late. Clients at
//! every node write a new key on each [beat](time_to_beat), a periodic moment at which many clients send together.
//!
//! A write in doubt has a deadline, after which it must no longer take effect. So a key that is missing after that
//! deadline must still be missing at the end of the run.

use std::thread::{self, Scope, sleep};
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};
use parking_lot::Mutex;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS};
use crate::nodes::excuse::Excuse;
use crate::nodes::features::Feature;
use crate::nodes::world::{Fault, Phase, World, name_of, time_to_beat};

/// The number of writing clients at each node. With this many, some writes queue in the node behind earlier requests.
/// The first client of each node waits for every reply, however long it takes.
const CLIENTS_PER_NODE: usize = 4;

/// All clients except the first of each node close their connection if they get no reply for this long.
const REPLY_TIMEOUT: Duration = millis(800);

/// A write in doubt takes effect within this time after its error or the end of its connection, or
/// never.
const DOUBT_MAX: Duration = secs(5);

/// A node notices a pause of this length.
const PAUSE_MIN: Duration = secs(2);

/// A tolerance for two short delays. One is the time from recording a pause of a node until the node really stops. The
/// other is the time that a client's disconnect takes to reach the node's machine.
const MARGIN: Duration = millis(20);

struct LateWrites {
    world: &'static World,
    /// The writes in doubt whose keys have not been read yet, each with its deadline.
    in_doubt: Mutex<Vec<(Write, Duration)>>,
    /// The writes that must no longer take effect. Each is stored with the invariant that would be violated if it did,
    /// and the time from which that applies.
    overdue: Mutex<Vec<(Write, Invariant, Duration)>>,
}

#[derive(Debug)]
struct Write {
    node: Host,
    tag: &'static str,
    key: String,
    sent_at: Duration,
    /// When its client got an error, lost the connection, or disconnected.
    ended_at: Duration,
}

pub(super) fn run(world: &'static World) {
    let writes = &LateWrites { world, in_doubt: Mutex::default(), overdue: Mutex::default() };
    thread::scope(|scope| {
        for &node in &world.plan.fronts {
            for number in 0..CLIENTS_PER_NODE {
                scope.spawn(move || writes.work(scope, node, number));
            }
        }
        for &node in &world.plan.nodes {
            scope.spawn(move || writes.audit(node));
        }
    });

    let mut clients = Clients::new(world);
    for (write, invariant, since) in writes.overdue.lock().iter() {
        let exists = clients.ask_when_healed(&format!("EXISTS {}", write.key)) == Reply::Integer(1);
        let excuse =
            excuse_for(world, write, *since).filter(|_| *invariant == Invariant::NoWriteLandsLate);
        world.require_unless(excuse, *invariant, !exists, || {
            format!("a write at {} has landed after {since:?}: {write:?}", name_of(write.node))
        });
    }
}

/// A read at `read_at` found the key of `write` missing. Returns the documented exception, if any, that allows the
/// write to take effect after that read. Another client's long-running command is not such an exception.
fn excuse_for(world: &World, write: &Write, read_at: Duration) -> Option<Excuse> {
    let faults = world.faults_during(write.sent_at..read_at);
    let is_full = |node: Host| faults.contains(&Fault::FullDisk(node));
    // A leader counts a voter that does not reply like one whose disk is full.
    let cannot_store = |node: Host, leader: Host| {
        let cuts = [Fault::CutLink(node, leader), Fault::CutLink(leader, node)];
        is_full(node) || faults.iter().any(|it| it.silences(node) || cuts.contains(it))
    };
    let nodes = || world.plan.nodes.iter().copied();
    let voters = if world.plan.has(Feature::LimitedReplicas) { 3 } else { nodes().count() };
    let lacks_majority = nodes()
        .any(|leader| 2 * nodes().filter(|node| cannot_store(*node, leader)).count() >= voters);

    if world.plan.may_congest_links() {
        Some(Excuse::SlowNetwork)
    } else {
        (nodes().any(is_full) && lacks_majority).then_some(Excuse::FullDisks)
    }
}

impl LateWrites {
    fn work<'s>(&'s self, scope: &'s Scope<'s, '_>, node: Host, number: usize) {
        let mut client = Client::new(self.world, node);
        for count in (0..).take_while(|_| self.world.has_faults()) {
            sleep(time_to_beat());
            let tag = self.world.pick(&TAGS);
            let key = format!("{tag}late.{}.{number}.{count}", node.number());
            let command = format!("SET {key} v");
            let sent_at = elapsed();
            let outcome = match number {
                0 => Some(client.ask(&command)),
                _ => client.ask_or_leave(&command, REPLY_TIMEOUT),
            };

            let write = Write { node, tag, key, sent_at, ended_at: elapsed() };
            match outcome {
                Some(Outcome::Done(_)) => {}
                Some(Outcome::Refused(_)) => self.forbid(write, Invariant::ErrorsAreDocumented),
                Some(Outcome::Unknown | Outcome::Disconnected) => {
                    let due = write.ended_at + DOUBT_MAX;
                    self.watch(write, due);
                }
                None => drop(scope.spawn(move || self.watch_after_leaving(write))),
            }
        }
    }

    /// Records that `write` must never take effect.
    fn forbid(&self, write: Write, invariant: Invariant) {
        let since = write.sent_at;
        self.overdue.lock().push((write, invariant, since));
    }

    /// Sets the deadline for a write whose client disconnected without waiting for the reply. The time bound starts
    /// when the node can see the disconnect. If a fault has delayed the node, that moment is unknown, and the write is
    /// normally not checked. The exception is a long pause of the node's process, for which there is a separate
    /// guarantee.
    fn watch_after_leaving(&self, write: Write) {
        if !self.world.is_delayed(write.node, write.sent_at..write.ended_at) {
            let due = write.ended_at + MARGIN + DOUBT_MAX;
            return self.watch(write, due);
        }

        let pause_at = |time| self.world.start_of(Fault::Pause(write.node), time);
        let Some(start) = pause_at(write.ended_at) else { return };
        sleep_until((start + PAUSE_MIN).max(write.ended_at) + MARGIN);
        if pause_at(elapsed()) != Some(start) {
            return;
        }

        if write.sent_at > start + MARGIN {
            self.world.count(Counter::WritesLeftInPauses);
            self.forbid(write, Invariant::PausedNodesDropWrites);
        } else {
            // The node may have sent the write before its pause, but must not send it afterwards.
            self.watch(write, start + MARGIN + DOUBT_MAX);
        }
    }

    /// Schedules a read of the key of `write`, as soon after `due` as any node replies.
    fn watch(&self, write: Write, due: Duration) {
        self.in_doubt.lock().push((write, due));
    }

    /// Runs the reader at `node`, which reads the key of each write whose deadline has passed. It waits for each reply
    /// however long that takes. Every node has such a reader, and the first reply for a key decides whether the write
    /// has taken effect.
    fn audit(&self, node: Host) {
        let mut client = Client::new(self.world, node);
        while self.world.is_before(Phase::Healed) {
            sleep(millis(20));
            let read_at = elapsed();
            let keys = self.due_keys_of_one_slot(read_at);
            if keys.is_empty() {
                continue;
            }
            let Outcome::Done(values) = client.ask(&format!("MGET {}", keys.join(" "))) else {
                continue;
            };

            for (key, value) in keys.iter().zip(values.items()) {
                let mut in_doubt = self.in_doubt.lock();
                let Some(position) = in_doubt.iter().position(|(write, _)| write.key == *key)
                else {
                    continue;
                };
                let (write, _) = in_doubt.swap_remove(position);
                if *value == Reply::Null {
                    self.overdue.lock().push((write, Invariant::NoWriteLandsLate, read_at));
                }
            }
        }
    }

    fn due_keys_of_one_slot(&self, now: Duration) -> Vec<String> {
        let in_doubt = self.in_doubt.lock();
        let due: Vec<&Write> =
            in_doubt.iter().filter(|(_, due)| *due <= now).map(|(write, _)| write).collect();
        if due.is_empty() {
            return Vec::new();
        }
        let tag = self.world.pick(&due).tag;
        due.iter().filter(|write| write.tag == tag).map(|write| write.key.clone()).collect()
    }
}

fn sleep_until(time: Duration) {
    sleep(time.saturating_sub(elapsed()));
}
