//! Reads, sets and appends to a few keys at every node. The history must be linearizable, and a cut
//! link must not cause `UNKNOWNRESULT` for a write that does not depend on that link.

use std::collections::BTreeSet;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};
use oarlock_keyspace::key_slot;
use oarlock_linearizability::{Action, History, Operation, Verdict, check};
use oarlock_shards::node::Report;
use parking_lot::Mutex;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Outcome, TAGS, text_of};
use crate::nodes::features::Feature;
use crate::nodes::operator::Operator;
use crate::nodes::world::{Fault, World, name_of, time_to_beat};

/// With several clients per node, commands are batched into shared requests. Every second client
/// sends pipelines, which may span several groups.
const CLIENTS_PER_NODE: usize = 4;

/// The time limit of the linearizability checker. It is so small because it is virtual time, which advances only 20 ns
/// each time the checker reads the clock.
const CHECK_TIME_MAX: Duration = millis(5);

/// The check for cut links needs to know which node led a write's group. It relies on the reported leaders and slot
/// owners only if they were unchanged for this long before and after the write.
const STEADY_TIME: Duration = secs(3);

struct Registers {
    world: &'static World,
    history: Mutex<History>,
    /// The writes that a node has answered, with a value or with `UNKNOWNRESULT`.
    writes: Mutex<Vec<Write>>,
    /// The groups as a node has reported them, and when.
    reports: Mutex<Vec<(Duration, Report)>>,
}

struct Write {
    node: Host,
    key: String,
    time: Range<Duration>,
    is_known: bool,
}

pub(super) fn run(world: &'static World) {
    let registers = &Registers {
        world,
        history: Mutex::default(),
        writes: Mutex::default(),
        reports: Mutex::default(),
    };
    thread::scope(|scope| {
        let nodes = world.plan.fronts.iter().flat_map(|&node| [node; CLIENTS_PER_NODE]);
        for (number, node) in nodes.enumerate() {
            scope.spawn(move || registers.work(number, node));
        }
        registers.watch_groups();
    });

    match check(&registers.history.lock(), CHECK_TIME_MAX) {
        Verdict::Linearizable => world.checks.lock().passed(Invariant::KeysAreLinearizable),
        Verdict::Illegal(violations) => {
            world.require(Invariant::KeysAreLinearizable, false, || violations[0].to_string());
        }
        Verdict::Unknown(_) => world.count(Counter::UndecidedHistories),
    }
    registers.writes.lock().iter().for_each(|write| registers.check_independence(write));
}

impl Registers {
    fn work(&self, number: usize, node: Host) {
        let mut client = Client::new(self.world, node);
        for count in (0..).take_while(|_| self.world.has_faults()) {
            let value = format!("{number}.{count},");
            let action = match self.world.below(4) {
                0 => Action::Put(value),
                1 => Action::Append(value),
                _ => Action::Get { found: String::new() },
            };
            self.perform(&mut client, number, self.world.pick(&TAGS), action);
            thread::sleep(time_to_beat());
        }

        self.world.wait_until_healed();
        client.disconnect();
        for tag in TAGS {
            self.perform(&mut client, number, tag, Action::Get { found: String::new() });
        }
    }

    fn perform(&self, client: &mut Client, number: usize, tag: &str, mut action: Action) {
        let key = format!("{tag}register");
        let called = elapsed();
        let command = match &action {
            Action::Put(value) => format!("SET {key} {value}"),
            Action::Append(value) => format!("APPEND {key} {value}"),
            Action::Get { .. } => format!("GET {key}"),
        };
        let (outcome, answered) = if number.is_multiple_of(2) {
            (client.ask(&command), elapsed())
        } else {
            client.ask_in_pipeline(&command, &format!("INCR {}count", self.world.pick(&TAGS)))
        };

        match (&mut action, &outcome) {
            (Action::Get { found }, Outcome::Done(reply)) => {
                *found = text_of(reply);
                self.world.count(Counter::Reads);
            }
            (Action::Get { .. }, _) | (_, Outcome::Refused(_)) => return,
            (_, Outcome::Disconnected) => {}
            (_, Outcome::Done(_) | Outcome::Unknown) => {
                let is_known = outcome.is_done();
                let time = called..answered;
                self.writes.lock().push(Write {
                    node: client.node,
                    key: key.clone(),
                    time,
                    is_known,
                });
                self.world.count(if is_known { Counter::Writes } else { Counter::WritesUnknown });
            }
        }
        let returned = outcome.is_done().then_some(answered);
        self.history.lock().push(Operation { client: number, key, action, called, returned });
    }

    fn watch_groups(&self) {
        let operators: Vec<Operator> =
            self.world.plan.nodes.iter().copied().map(Operator::at).collect();
        for operator in operators.iter().cycle().take_while(|_| self.world.has_faults()) {
            if let Ok(report) = operator.groups() {
                self.reports.lock().push((elapsed(), report));
            }
            thread::sleep(millis(250));
        }
    }

    /// Checks that a single cut link does not cause `UNKNOWNRESULT` for a write that does not need that link. The check
    /// applies if the write was sent to a node at one end of the link, and the leader of the key's group is not the
    /// node at the other end.
    fn check_independence(&self, write: &Write) {
        let around = write.time.start.saturating_sub(STEADY_TIME)..write.time.end + STEADY_TIME;
        let faults = self.world.faults_during(around.start..write.time.end);
        let far_end = match faults[..] {
            [Fault::CutLink(near, far) | Fault::CutLink(far, near)] if near == write.node => far,
            _ => return,
        };
        let Some(leader) = self.steady_leader(&write.key, around) else { return };

        // Node ids equal host numbers only if the members are fixed.
        if !self.world.plan.has(Feature::MemberList) && leader != u64::from(far_end.number()) {
            let excuse = self.world.slowdown(write.time.clone());
            self.world.require_unless(excuse, Invariant::GroupsFailAlone, write.is_known, || {
                let Write { key, time, .. } = write;
                format!(
                    "{} has left {key} of {time:?} unknown, whose leader is n{leader}",
                    name_of(write.node)
                )
            });
        }
    }

    /// Returns the node that led the group of `key` throughout `time`. Returns `None` if there are too few reports from
    /// that time, if they name different leaders, or if any slot has moved.
    fn steady_leader(&self, key: &str, time: Range<Duration>) -> Option<u64> {
        let slot = key_slot(key.as_bytes());
        let reports = self.reports.lock();
        let reports: Vec<_> = reports.iter().filter(|(at, _)| time.contains(at)).collect();

        let mut leaders = BTreeSet::new();
        for (_, report) in &reports {
            if report.moving.is_some() || report.settled != reports[0].1.settled {
                return None;
            }
            let mut groups = report.groups.iter();
            let owner =
                groups.find(|group| group.slots.iter().any(|slots| slots.contains(&slot)))?;
            leaders.insert(owner.leader?.0);
        }
        leaders.pop_first().filter(|_| leaders.is_empty() && reports.len() >= 4)
    }
}
