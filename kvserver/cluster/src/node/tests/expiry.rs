//! Tests expiry during a slot migration. At each step of the migration, keys expire and the lease on a popped element
//! ends. The tests count these events at the point where the store publishes them.

use std::assert_matches;

use super::*;
use crate::group::messages::{Cursor, MoveProgress};
use crate::migrator::migration::Goal;
use crate::node::stepped::GroupView;
use crate::placement::Move;

/// A page then holds one record.
const PAGE_BYTES: u32 = 1;
/// More steps than any move here has.
const STEPS_MAX: usize = 16;
/// After this time all keys have expired, and the lease is overdue.
const LATE: Duration = Duration::from_secs(60);

/// What the two groups have done by themselves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Events {
    expired: u64,
    returned: u64,
}

/// A string and a list expire, and one job returns.
const EACH_ONCE: Events = Events { expired: 2, returned: 1 };

/// A migration of the slot that holds the test's keys, between two groups with independent clocks.
struct Scene {
    groups: TwoGroups,
    slot_move: Move,
    /// The time of both groups' clocks.
    now: Duration,
    /// The groups whose clocks are ahead of that by [`LATE`].
    late: &'static [GroupId],
    /// Whether the old group stops serving the slot at the first export that allows it, even if more pages remain to be
    /// sent.
    is_hasty: bool,
    events: Events,
}

impl Scene {
    fn new(level: Level, is_hasty: bool) -> Self {
        let mut groups = TwoGroups::new();
        groups.is_restarting = false;
        // A controller with few shards makes the snapshots small.
        (_, groups.first.machine) = GroupView::with_store(FIRST, 2);
        for group in [FIRST, SECOND] {
            groups.apply_request(group, Request::raise_level(level));
        }

        let command = |line: &str| {
            let words = line.split(' ').map(Into::into).collect();
            Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
        };
        let writes =
            ["set {a} v px 5000", "rpush {a}list x", "pexpire {a}list 5000", "rpush {a}jobs x y"];
        groups.apply(FIRST, writes.map(command).into());
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.push(1, false);
        groups.apply(FIRST, vec![command("blpop {a}jobs 0"), Op::Batch(batch)]);

        let members = vec!["1=".to_owned()];
        groups.call(
            FIRST,
            &ShardCommand::Change { settled: 2, change: GroupChange::Add(1), members },
        );
        let slots = tag_slot()..tag_slot() + 1;
        let slot_move = Move { num: 3, slots, from: Some(FIRST), to: SECOND };
        Self {
            groups,
            slot_move,
            now: Duration::ZERO,
            late: &[],
            is_hasty,
            events: Events::default(),
        }
    }

    /// Applies `command` at `group`, adds up the events, and restarts the group from a snapshot.
    fn call(&mut self, group: GroupId, command: &ShardCommand) -> ShardOutput {
        self.groups.now = if self.late.contains(&group) { self.now + LATE } else { self.now };
        let output = self.groups.call(group, command);

        let machine = &mut self.groups.group(group).machine;
        self.events.expired += machine.key_counts().expired;
        self.events.returned += machine.key_counts().returned_elements;
        let snapshot = machine.to_bytes();
        *machine = new_machine(group);
        machine.replace_by(&snapshot).unwrap();
        output
    }

    fn let_time_pass(&mut self, late: &'static [GroupId]) {
        self.late = late;
        for group in [FIRST, SECOND] {
            self.call(group, &ShardCommand::Placement);
        }
    }

    fn migration(&self, goal: Goal) -> Migration {
        Migration::of(vec![self.slot_move.clone()], goal, PAGE_BYTES).remove(0)
    }

    /// Takes up to `count` steps of `migration`.
    fn run(&mut self, migration: &mut Migration, count: usize) {
        for _ in 0..count {
            let Some((group, Command::Step(slot_move, mut step))) = migration.call() else {
                return;
            };
            if let Step::Export { release: release @ Release::IfComplete, .. } = &mut step
                && self.is_hasty
            {
                *release = Release::Now;
            }
            migration.advance(self.step(group, slot_move, step)).unwrap();
        }
    }

    fn step(&mut self, group: GroupId, slot_move: Move, step: Step) -> MoveProgress {
        match self.call(group, &ShardCommand::Step(slot_move, step)) {
            ShardOutput::Progress(progress) => progress,
            output => panic!("expected the progress of a move, got {output:?}"),
        }
    }

    /// Runs a new migrator until it reaches `goal`, and then advances the clocks until everything has expired. Returns
    /// all events.
    fn end(mut self, goal: Goal) -> Events {
        let mut migration = self.migration(goal);
        self.run(&mut migration, 2 * STEPS_MAX);
        assert!(migration.call().is_none(), "the move has not ended");
        if !migration.kept().is_empty() {
            self.run(&mut self.migration(Goal::Discard), STEPS_MAX);
        }
        self.now += LATE;
        self.let_time_pass(&[FIRST, SECOND]);
        self.events
    }
}

/// Runs a migration at feature `level` once for each schedule of advancing the groups' clocks, and returns the events
/// of each run.
fn outcomes(level: Level) -> Vec<Events> {
    let mut outcomes = Vec::new();
    for goal in [Goal::Finish, Goal::Withdraw] {
        for late in [&[FIRST][..], &[SECOND], &[FIRST, SECOND]] {
            for (steps, is_hasty) in (0..STEPS_MAX).flat_map(|it| [(it, false), (it, true)]) {
                let mut scene = Scene::new(level, is_hasty);
                scene.run(&mut scene.migration(Goal::Finish), steps);
                scene.let_time_pass(late);
                outcomes.push(scene.end(goal));
            }
        }
    }
    outcomes
}

#[test]
fn key_expires_and_job_returns_at_exactly_one_group_whenever_their_time_comes() {
    for (nth, events) in outcomes(Level::THREE).into_iter().enumerate() {
        assert_eq!(events, EACH_ONCE, "way {nth}");
    }
}

/// The repeated and missing events also show that the schedules in `outcomes` reach the migration steps at which the
/// two groups could disagree about expiry.
#[test]
#[ignore = "exhaustive"]
fn level_two_replays_with_its_repeated_and_missing_events() {
    let outcomes = outcomes(Level::TWO);
    assert!(outcomes.iter().any(|events| events.expired > EACH_ONCE.expired));
    assert!(outcomes.iter().any(|events| events.expired < EACH_ONCE.expired));
    assert!(outcomes.iter().any(|events| events.returned > EACH_ONCE.returned));
}

#[test]
fn slot_is_not_released_while_keys_that_clients_have_seen_expire_are_unswept() {
    let mut scene = Scene::new(Level::THREE, true);
    let set = |number| Op::SetExpiring {
        key: format!("{TAG}more{number}").as_str().into(),
        value: "v".into(),
        condition: Condition::Always,
        get: false,
        expiry: Expiry::AfterMillis(5000),
    };
    let ops = (0..600).map(|number| (tag_slot(), set(number))).collect();
    scene.call(FIRST, &ShardCommand::Ops { ops, request_id: None });
    scene.run(&mut scene.migration(Goal::Finish), 2);

    // More keys expire than the entry of this export sweeps.
    scene.late = &[FIRST];
    let export = Step::Export { from: Cursor::default(), page_bytes: 1, release: Release::Now };
    scene.step(FIRST, scene.slot_move.clone(), export);
    assert!(scene.events.expired < 600);

    let withdrawal = scene.step(FIRST, scene.slot_move.clone(), Step::Withdraw);
    assert_matches!(withdrawal, MoveProgress::Kept);
    assert_eq!(scene.end(Goal::Withdraw).expired, EACH_ONCE.expired + 600);
}
