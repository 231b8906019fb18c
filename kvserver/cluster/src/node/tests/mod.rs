//! Moves between two groups with their shard states, one log entry at a time and on a fake clock.

mod client_updater;
mod collections;
mod digests;
mod expiry;
mod lanes;
mod level_four;
mod level_one;
mod level_three;
mod level_two;
mod liveness;
mod nodes;
mod seeded;
pub(super) mod single_node;
mod subscribers;
mod supervisor;
mod unreadable;
mod withdrawals;

use std::collections::BTreeSet;
use std::time::Duration;

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{
    Answer, Answers, Batch, ClientId, Condition, Expiry, KvMachine, Level, NodeClock, Now, Op,
    OpError, Request, Settings, key_slot,
};
use oarlock_raft::{Entry, EntryId, EntryKind};
use oarlock_rpc::codec;

use super::merge::{Merged, Replayed};
use super::messages::{ShardCommand, ShardOutput};
use super::shard_state::GroupShardState;
use super::view::SharedView;
use crate::config::{FIRST, GroupId};
use crate::controller::cluster::GroupChange;
use crate::group::messages::{Command, Release, Step};
use crate::group::pages::PAGE_BYTES_MAX;
use crate::migrator::migration::Migration;
use crate::sessions::{Numbering, RequestId};

const SECOND: GroupId = GroupId(2);
const NOT_ROUTED: Answer = Answer::Error(OpError::NotRouted);

/// All keys of these tests have this hash tag. Its slot moves when the second group is added.
const TAG: &str = "{a}";

fn tag_slot() -> u16 {
    key_slot(TAG.as_bytes())
}

fn new_machine(group: GroupId) -> KvMachine {
    let mut machine = KvMachine::default();
    machine.set_shard_state(GroupShardState::new(group, SharedView::unwatched()));
    machine
}

/// One group: its state machine, and the entries that it has applied.
struct TestGroup {
    id: GroupId,
    machine: KvMachine,
    log: Vec<Entry>,
    /// The lengths of `log` before and after each command that may affect the slot of `TAG`. Tests replay the log up to
    /// these lengths.
    cut_points: BTreeSet<usize>,
}

impl TestGroup {
    fn new(id: GroupId) -> Self {
        Self { id, machine: new_machine(id), log: Vec::new(), cut_points: BTreeSet::new() }
    }

    /// The state of a member that has only the first `len` entries of the log.
    fn replay(&self, len: usize) -> Replayed {
        Replayed::new(self.id, None, &self.log[..len]).unwrap()
    }
}

struct TwoGroups {
    first: TestGroup,
    second: TestGroup,
    /// The index of the last entry, counted across both groups.
    index: u64,
    now: Duration,
    /// Whether a group restarts from a snapshot after each entry.
    is_restarting: bool,
}

impl TwoGroups {
    fn new() -> Self {
        let first = TestGroup::new(FIRST);
        let second = TestGroup::new(SECOND);
        Self { first, second, index: 0, now: Duration::ZERO, is_restarting: true }
    }

    fn group(&mut self, id: GroupId) -> &mut TestGroup {
        if id == FIRST { &mut self.first } else { &mut self.second }
    }

    /// Applies `ops` as one log entry, with a timestamp.
    fn apply(&mut self, group: GroupId, ops: Vec<Op>) -> Answers {
        let index = self.index + 1;
        let client = ClientId { born: 0, nonce: 1 };
        let mut request = Request { client, seq: index, acked_below: index, ops };
        request.timestamp(
            NodeClock::default().timestamp(1, Now { monotonic: self.now, wall: self.now }),
        );
        self.apply_request(group, request)
    }

    /// Raises the level of `group` to 2.
    fn raise(&mut self, group: GroupId) {
        self.apply_request(group, Request::raise_level(Level::TWO));
    }

    /// Applies `request` as one log entry. Then restarts the group from a snapshot, so that every
    /// test also shows that snapshots lose nothing.
    fn apply_request(&mut self, group: GroupId, request: Request) -> Answers {
        self.index += 1;
        let Self { index, is_restarting, .. } = *self;

        let group = self.group(group);
        group.log.push(Entry {
            id: EntryId::new(index, 1),
            tag: EntryKind::Command.tag(),
            data: codec::encode(&request).unwrap().into(),
        });
        let answers = group.machine.apply_at(index, request).unwrap();

        if is_restarting {
            let snapshot = group.machine.to_bytes();
            group.machine = new_machine(group.id);
            group.machine.replace_by(&snapshot).unwrap();
        }
        answers
    }

    /// Applies a command for the shard state of `group`.
    fn call(&mut self, group: GroupId, command: &ShardCommand) -> ShardOutput {
        let may_affect_tag = match command {
            ShardCommand::Step(slot_move, _) => slot_move.slots.contains(&tag_slot()),
            _ => true,
        };
        if may_affect_tag {
            let TestGroup { log, cut_points, .. } = self.group(group);
            cut_points.extend([log.len(), log.len() + 1]);
        }

        let op = Op::Sharded { writes: true, call: codec::encode(command).unwrap().into() };
        match &*self.apply(group, vec![op]) {
            [Answer::Bytes(output)] => codec::decode(output).unwrap(),
            answers => panic!("{command:?} was answered with {answers:?}"),
        }
    }

    /// Executes `op` in the tag's slot, as the router does for a Redis client.
    fn execute(&mut self, group: GroupId, op: Op) -> Answer {
        self.execute_with_id(group, op, None)
    }

    fn execute_with_id(&mut self, group: GroupId, op: Op, request_id: Option<RequestId>) -> Answer {
        match self.call(group, &ShardCommand::Ops { ops: vec![(tag_slot(), op)], request_id }) {
            ShardOutput::Answers(answers) => answers[0].clone(),
            output => panic!("expected answers, got {output:?}"),
        }
    }

    /// Adds the second group and performs all slot migrations. `before_step` runs before each step of the migration
    /// that includes the slot of `TAG`.
    fn migrate(&mut self, page_bytes: u32, mut before_step: impl FnMut(&mut Self, &Step)) {
        let members = vec!["1=".to_owned()];
        let add = ShardCommand::Change { settled: 1, change: GroupChange::Add(1), members };
        let placement = match self.call(FIRST, &add) {
            ShardOutput::Placement(placement) => placement,
            output => panic!("the second group was not added: {output:?}"),
        };

        let mut migration = Migration::all(&placement, page_bytes).remove(0);
        while let Some((group, Command::Step(slot_move, step))) = migration.call() {
            if slot_move.slots.contains(&tag_slot()) {
                before_step(self, &step);
            }
            match self.call(group, &ShardCommand::Step(slot_move, step)) {
                ShardOutput::Progress(progress) => migration.advance(progress).unwrap(),
                output => panic!("expected the progress of a move, got {output:?}"),
            }
        }
    }

    /// Adds the second group and migrates its slots. `during_copy` runs once, when the first page of records for the
    /// slot of `TAG` has been exported but not yet installed.
    fn add_second_group(&mut self, during_copy: impl FnOnce(&mut Self)) {
        let mut during_copy = Some(during_copy);
        self.migrate(PAGE_BYTES_MAX, |groups, step| {
            if let Step::Install(_) = step
                && let Some(during_copy) = during_copy.take()
            {
                during_copy(groups);
            }
        });
    }
}

fn increment(key: &str) -> Op {
    Op::IncrBy { key: key.into(), by: 1 }
}

#[test]
fn keys_that_expire_during_a_move_stay_gone_and_others_keep_their_time_to_live() {
    let set_expiring = |number, millis| Op::SetExpiring {
        key: format!("{TAG}{number}").as_str().into(),
        value: "v".into(),
        condition: Condition::Always,
        get: false,
        expiry: Expiry::AfterMillis(millis),
    };
    let mut groups = TwoGroups::new();

    // More keys expire during the copy than a single log entry sweeps.
    let mut writes: Vec<_> = (1..600).map(|number| set_expiring(number, 500)).collect();
    writes.push(set_expiring(0, 5000));
    groups.apply(FIRST, writes);

    groups.add_second_group(|groups| groups.now = Duration::from_secs(1));
    assert_eq!(groups.execute(SECOND, Op::DbSize), Answer::Integer(1));

    groups.now = Duration::from_secs(5);
    assert_eq!(groups.execute(SECOND, Op::DbSize), Answer::Integer(1), "the key expired early");

    groups.now = Duration::from_secs(7);
    assert_eq!(groups.execute(SECOND, Op::DbSize), Answer::Integer(0));
}

#[test]
fn a_clerks_write_takes_effect_once_across_a_move_and_misrouted_writes_have_no_effect() {
    let mut groups = TwoGroups::new();
    let id = Some(Numbering::new(7).next(1));

    groups.add_second_group(|groups| {
        // The first write bypasses the router; the second goes to a group without the slot.
        assert_eq!(groups.apply(FIRST, vec![increment(TAG)])[0], NOT_ROUTED);
        assert_eq!(groups.execute_with_id(SECOND, increment(TAG), id), NOT_ROUTED);
        assert_eq!(groups.execute_with_id(FIRST, increment(TAG), id), Answer::Integer(1));
    });

    assert_eq!(groups.execute(SECOND, increment(TAG)), Answer::Integer(2));
    // The new owner answers the duplicate from the session that moved with the slot.
    assert_eq!(groups.execute_with_id(SECOND, increment(TAG), id), Answer::Integer(1));
}

#[test]
fn a_merge_takes_the_most_recent_copy_of_a_slot_however_far_each_log_lags() {
    let set = |value: &str| Op::MSet { pairs: vec![(TAG.into(), value.into())] };
    let deleted_key = format!("{TAG}deleted");
    let mut groups = TwoGroups::new();

    // The key `TAG` has the value 1 before the migration, 2 during it, and 3 after it.
    groups.execute(FIRST, increment(&deleted_key));
    groups.execute(FIRST, set("1"));
    groups.add_second_group(|groups| {
        groups.execute(FIRST, Op::Del { keys: vec![deleted_key.as_str().into()] });
        groups.execute(FIRST, set("2"));
    });
    groups.execute(SECOND, set("3"));

    // Merge every pair of log prefixes, from the point at which both keys have been written.
    let TwoGroups { first, second, .. } = &groups;
    let mut rows = Vec::new();
    for &first_len in first.cut_points.iter().skip(2) {
        let mut row = String::new();
        for &second_len in &second.cut_points {
            let merged = first.replay(first_len).merge(vec![second.replay(second_len)]);
            row.push(value_after_merge(&merged, &deleted_key));
        }
        rows.push(row);
    }

    // One row for each prefix of the old owner's log, and one column for each of the new owner's.
    assert_eq!(rows, ["11223", "11223", "11223", "11223", "11223", "22223", "22223", "??223"]);
}

/// Returns the one-character value of the key `TAG` in `merged`, or `?` if the merge reports its slot as incomplete.
/// Also checks that `deleted_key` has not reappeared, and that the merged group executes requests without a router.
fn value_after_merge(merged: &Merged, deleted_key: &str) -> char {
    let mut store = new_machine(FIRST);
    store.replace_by_snapshot(&merged.snapshot).unwrap();
    assert_ne!(store.read(&[Op::DbSize])[0], NOT_ROUTED);

    if merged.incomplete.iter().any(|slots| slots.contains(&tag_slot())) {
        return '?';
    }
    let value = store.value(TAG.as_bytes()).map_or('-', |value| value[0].into());
    if value != '1' {
        assert!(store.value(deleted_key.as_bytes()).is_none(), "the deleted key came back");
    }
    value
}

#[test]
fn a_merge_has_the_highest_level_of_any_group() {
    let mut groups = TwoGroups::new();
    groups.add_second_group(|_| {});
    groups.raise(SECOND);

    let TwoGroups { first, second, .. } = groups;
    let merged = first.replay(first.log.len()).merge(vec![second.replay(second.log.len())]);
    let mut store = new_machine(FIRST);
    store.replace_by_snapshot(&merged.snapshot).unwrap();
    assert_eq!(store.level(), Level::TWO);
}

#[test]
fn pages_grow_until_the_migrator_keeps_up_with_a_fast_writer() {
    // A page of this size holds two keys. The test writes five times as many new keys for each page that is copied.
    const PAGE_BYTES: u32 = 100;
    const KEYS_PER_EXPORT: usize = 10;

    let mut groups = TwoGroups::new();
    let mut keys_written = 0;
    groups.migrate(PAGE_BYTES, |groups, step| {
        let Step::Export { release, .. } = step else { return };
        assert_ne!(*release, Release::Now, "the migrator gave up catching up");

        for _ in 0..KEYS_PER_EXPORT {
            keys_written += 1;
            groups.execute(FIRST, increment(&format!("{TAG}{keys_written}")));
        }
    });

    assert_eq!(groups.execute(SECOND, Op::DbSize), Answer::Integer(keys_written));
}

/// Creates two groups at the highest feature level. `maxmemory` is set to `bytes` in group 1, and the setting is copied
/// to the second group.
fn groups_with_maxmemory(bytes: usize) -> TwoGroups {
    let mut groups = TwoGroups::new();
    groups.raise(FIRST);
    groups.raise(SECOND);
    let settings = set_maxmemory(&mut groups, bytes);
    groups.call(SECOND, &ShardCommand::AdoptSettings(settings));
    groups
}

/// Changes the setting at the first group, and returns the settings to pass on.
fn set_maxmemory(groups: &mut TwoGroups, bytes: usize) -> Settings {
    let words = ["config", "set", "maxmemory", &bytes.to_string()].map(Into::into).into();
    let op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    match groups.call(FIRST, &ShardCommand::Broadcast(op)) {
        ShardOutput::Configured { settings, .. } => settings,
        output => panic!("expected the new settings, got {output:?}"),
    }
}

#[test]
fn a_group_ignores_settings_that_arrive_after_newer_ones() {
    let mut groups = groups_with_maxmemory(1);
    let older = set_maxmemory(&mut groups, 2);
    let newer = set_maxmemory(&mut groups, 3);
    for settings in [newer, older] {
        groups.call(SECOND, &ShardCommand::AdoptSettings(settings));
    }
    assert_eq!(groups.second.machine.settings().maxmemory(), 3);
}

#[test]
fn a_move_loses_no_key_to_maxmemory_and_the_new_group_has_its_share_of_it() {
    let put = |number: u32| Op::Put {
        key: format!("{TAG}{number}").as_str().into(),
        value: vec![0; 96].into(),
    };
    let mut groups = groups_with_maxmemory(1000);
    assert_eq!(*groups.apply(FIRST, (0..8).map(put).collect()), [const { Answer::Ok }; 8]);

    // Migrate one key per page, so that the later keys arrive when the second group already exceeds its share of
    // `maxmemory`.
    groups.migrate(1, |_, _| {});
    assert_eq!(groups.execute(SECOND, Op::DbSize), Answer::Integer(8));
    assert_eq!(groups.execute(SECOND, put(9)), Answer::Error(OpError::OutOfMemory));

    let keys = (0..3).map(|number| format!("{TAG}{number}").as_str().into()).collect();
    assert_eq!(groups.execute(SECOND, Op::Del { keys }), Answer::Integer(3));
    assert_eq!(groups.execute(SECOND, put(9)), Answer::Ok, "half of the limit is not exceeded");
}

#[test]
fn a_clerks_request_that_exceeds_its_fast_attempt_is_executed_afterwards() {
    let mut machine = new_machine(FIRST);
    machine.apply_at(1, Request::raise_level(Level::HIGHEST)).unwrap();

    // Parsing these patterns takes more steps than a fast attempt allows.
    let mut ops = vec![(0, increment("n"))];
    ops.extend(vec![(0, Op::Keys { pattern: vec![b'x'; 1000].into() }); 110]);
    let command = ShardCommand::Ops { ops, request_id: Some(Numbering::new(7).next(1)) };
    let call = Op::Sharded { writes: true, call: codec::encode(&command).unwrap().into() };
    let client = ClientId { born: 0, nonce: 1 };
    let request = |ops| Request { client, seq: 1, acked_below: 1, ops };
    let fast_attempt = || request(vec![call.clone(), Op::Batch(Batch::fast_attempt())]);

    assert_eq!(
        *machine.apply_at(2, fast_attempt()).unwrap(),
        [Answer::Error(OpError::NeedsSlowSlot)]
    );
    assert_eq!(machine.value(b"n"), None);
    let answers = machine.apply_at(3, request(vec![call.clone()])).unwrap();
    assert_eq!(machine.apply_at(4, fast_attempt()).unwrap(), answers, "a retry is a duplicate");
    assert_eq!(machine.value(b"n"), Some(&b"1"[..]));
}
