//! The job queues in groups of the program, and the clocks and levels of those groups.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Answer, Level, Op};
use oarlock_shards::GroupId;
use oarlock_shards::rules::Command;
use oarlock_sync::random::SplitMix64;

use super::group::{GroupEntry, GroupMachine};
use super::replica::Replica;
use super::rpc::Event;
use crate::engine::Engine;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, millis};
use crate::queues::action::Queue;
use crate::queues::model::{ActionId, Applied, Queues};
use crate::queues::observation::Observation;

/// Clocks run this many times as fast as the network, so that deliveries return during moves.
pub(super) const CLOCK_SPEED: u32 = 10;
/// In half of the runs each group rises to level 2 at a time of its own. In the others all begin
/// there.
const RAISE_TIME: Range<Duration> = Duration::ZERO..millis(1_500);

/// The clock and the level of one group.
struct GroupTime {
    /// For how long the clock has stood still, as it does while all nodes are down.
    stood_still: Duration,
    raises_at: Duration,
}

pub(super) struct ShardedQueues {
    pub(super) model: Queues,
    times: Vec<GroupTime>,
    /// The answer to the first execution of each action.
    answers: BTreeMap<ActionId, Answer>,
}

impl ShardedQueues {
    pub(super) fn new(group_count: u64, random: &mut SplitMix64) -> Self {
        let raise_time = if random.permille(500) { RAISE_TIME } else { Range::default() };
        let time = |_| GroupTime {
            stood_still: Duration::ZERO,
            raises_at: random.duration(raise_time.clone()),
        };
        let times = (0..group_count).map(time).collect();
        Self { model: Queues::default(), times, answers: BTreeMap::new() }
    }

    /// Begins a random action. Returns its id, its slot and its operation.
    pub(super) fn begin(&mut self, engine: &mut Engine<Event>) -> (ActionId, u16, Op) {
        let now = engine.elapsed() * CLOCK_SPEED;
        let (action, op) = self.model.begin(&mut engine.random, now);
        (action, self.model.queue_of(action).slot(), op)
    }

    /// The entry for `command` that the leader of `group` appends after the run has lasted
    /// `elapsed`.
    pub(super) fn entry(
        &self,
        group: GroupId,
        command: Option<Command>,
        elapsed: Duration,
    ) -> GroupEntry {
        let GroupTime { stood_still, raises_at } = self.times[group.0 as usize];
        let time = elapsed.saturating_sub(stood_still) * CLOCK_SPEED;
        let level = if elapsed >= raises_at { Level::TWO } else { Level::ONE };
        (command, time.as_micros() as u64, level.number())
    }

    /// Leaves the clock of `group` behind those of the others, by a time without a leader.
    pub(super) fn stop_clock(&mut self, group: GroupId, duration: Duration) {
        self.times[group.0 as usize].stood_still += duration;
    }

    /// Checks `group` after an entry, which may have answered an action. `was_owner` says which
    /// queues the group served before the entry.
    pub(super) fn check_entry(
        &mut self,
        group: &GroupMachine,
        was_owner: [bool; Queue::ALL.len()],
        answered: Option<(ActionId, &Answer)>,
        engine: &mut Engine<Event>,
    ) {
        let keyspace = group.store().keyspace();
        let chunks = keyspace.check_chunks();
        engine.require(Invariant::ChunksHaveOneOwner, chunks.is_ok(), || format!("{chunks:?}"));

        // Level 1 does not know the commands on collections, and its keys hold none.
        let executed = answered.filter(|(action, answer)| self.is_first(*action, answer, engine));
        let executed = executed.filter(|_| keyspace.level() > Level::ONE);

        let now = engine.elapsed() * CLOCK_SPEED;
        for (queue, was_owner) in Queue::ALL.into_iter().zip(was_owner) {
            if !group.owns(queue.slot()) {
                continue;
            }
            let observed = &Observation::of(queue, keyspace);
            let action = executed.filter(|(action, _)| self.model.queue_of(*action) == queue);
            let has_arrived = !was_owner;
            self.model.check(&Applied { queue, action, observed, has_arrived, now }, engine);
            if has_arrived && *observed != Observation::default() {
                engine.count(Counter::QueuesMoved);
            }
        }
    }

    /// Whether this is the first `answer` to `action`. Any later one must be the same.
    fn is_first(&mut self, action: ActionId, answer: &Answer, engine: &mut Engine<Event>) -> bool {
        let Some(first) = self.answers.insert(action, answer.clone()) else { return true };
        engine.require(Invariant::NothingTwice, first == *answer, || {
            format!("a repeated action on a queue gets {answer:?} instead of {first:?}")
        });
        false
    }
}

/// Checks that no group has a record in the slot of a queue that it does not serve.
pub(super) fn check_nothing_left(groups: &[Replica<GroupMachine>], engine: &mut Engine<Event>) {
    for (id, Replica { machine: group, .. }) in groups.iter().enumerate() {
        for slot in Queue::ALL.map(Queue::slot).into_iter().filter(|slot| !group.owns(*slot)) {
            let left = group.store().keyspace().moving_records(slot..slot + 1, None).count();
            engine.require(Invariant::NothingLeftBehind, left == 0, || {
                format!("group {id} has {left} records of slot {slot}, which it has given away")
            });
        }
    }
}
