//! Two groups behind their gates, step by step and with clocks that the test sets.

use std::collections::BTreeSet;
use std::time::Duration;

use oarlock_kvserver::{
    Answer, Answers, ClientId, Condition, Expiry, KvMachine, NodeClock, Now, Op, OpError, Request,
    key_slot,
};
use oarlock_raft::{Entry, EntryId, EntryKind};
use oarlock_rpc::codec;

use super::merge::Replayed;
use super::messages::{GroupChange, ShardCommand, ShardOutput};
use super::shard_state::GroupShardState;
use super::view::SharedView;
use crate::config::GroupId;
use crate::group::messages::{Command, Release, Step};
use crate::migrator::migration::Migration;
use crate::sessions::{Numbering, RequestId};

/// Its slot goes to the second group.
const TAG: &str = "{a}";

struct Groups {
    machines: [KvMachine; 2],
    logs: [Vec<Entry>; 2],
    /// The lengths of each log around the entries that concern the tag's slot.
    cuts: [BTreeSet<usize>; 2],
    index: u64,
    now: Duration,
}

fn machine(group: u64) -> KvMachine {
    let mut machine = KvMachine::default();
    machine.set_gate(GroupShardState::new(GroupId(group), SharedView::unwatched()));
    machine
}

impl Groups {
    fn new() -> Self {
        let (logs, cuts) = Default::default();
        Self { machines: [1, 2].map(machine), logs, cuts, index: 0, now: Duration::ZERO }
    }

    /// Applies an entry, and starts the group again from a snapshot.
    fn apply(&mut self, group: u64, ops: Vec<Op>) -> Answers {
        self.index += 1;
        let mut request = Request {
            client: ClientId { born: 0, nonce: 1 },
            seq: self.index,
            acked_below: self.index,
            ops,
        };
        request.stamp(NodeClock::default().stamp(1, Now { monotonic: self.now, wall: self.now }));
        let (id, data) = (EntryId::new(self.index, 1), codec::encode(&request).unwrap().into());
        self.logs[group as usize - 1].push(Entry { id, tag: EntryKind::Command.tag(), data });
        let running = &mut self.machines[group as usize - 1];
        let answers = running.apply_at(self.index, request).unwrap();
        let snapshot = std::mem::replace(running, machine(group)).to_bytes();
        running.replace_by(&snapshot).unwrap();
        answers
    }

    fn call(&mut self, group: u64, call: &ShardCommand) -> ShardOutput {
        if !matches!(call, ShardCommand::Step(of, _) if !of.slots.contains(&key_slot(TAG.as_bytes())))
        {
            let len = self.logs[group as usize - 1].len();
            self.cuts[group as usize - 1].extend([len, len + 1]);
        }
        let op = Op::Sharded { writes: true, call: codec::encode(call).unwrap().into() };
        let [Answer::Bytes(bytes)] = &*self.apply(group, vec![op]) else { panic!("{call:?}") };
        codec::decode(bytes).unwrap()
    }

    fn execute(&mut self, group: u64, op: Op, id: Option<RequestId>) -> Answer {
        let outcome =
            self.call(group, &ShardCommand::Ops(vec![(key_slot(TAG.as_bytes()), op)], id));
        let ShardOutput::Answers(answers) = outcome else { panic!("{outcome:?}") };
        answers[0].clone()
    }

    /// Adds the second group. `meanwhile` runs while the first page of the tag's slot is on its way.
    fn add(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let ShardOutput::Placement(placement) =
            self.call(1, &ShardCommand::Change(1, GroupChange::Add(1), vec!["1=".to_owned()]))
        else {
            panic!()
        };
        let (mut migration, mut meanwhile) =
            (Migration::all(&placement, 1 << 20).remove(0), Some(meanwhile));
        while let Some((group, Command::Step(of, step))) = migration.call() {
            let is_due =
                matches!(step, Step::Install(_)) && of.slots.contains(&key_slot(TAG.as_bytes()));
            if let Some(meanwhile) = meanwhile.take_if(|_| is_due) {
                meanwhile(self);
            }
            let ShardOutput::Progress(progress) = self.call(group.0, &ShardCommand::Step(of, step))
            else {
                panic!()
            };
            migration.advance(progress).unwrap();
        }
    }
}

#[test]
fn keys_that_expire_during_the_copy_do_not_come_back_and_others_are_not_early() {
    let mut groups = Groups::new();
    let set = |i, millis| {
        let (key, expiry) = (format!("{TAG}{i}").as_str().into(), Expiry::AfterMillis(millis));
        Op::SetExpiring { key, value: "v".into(), condition: Condition::Always, get: false, expiry }
    };
    // More than one entry sweeps.
    groups.apply(1, (1..600).map(|i| set(i, 500)).chain([set(0, 5000)]).collect());
    groups.add(|groups| groups.now = Duration::from_secs(1));
    assert_eq!(groups.execute(2, Op::DbSize, None), Answer::Integer(1));
    for (secs, keys) in [(5, 1), (7, 0)] {
        groups.now = Duration::from_secs(secs);
        assert_eq!(groups.execute(2, Op::DbSize, None), Answer::Integer(keys));
    }
}

#[test]
fn a_clerks_write_counts_once_and_an_unrouted_one_not_at_all() {
    let (mut groups, id) = (Groups::new(), Some(Numbering::new(7).next(1)));
    let count = || Op::IncrBy { key: TAG.into(), by: 1 };
    groups.add(|groups| {
        assert_eq!(groups.apply(1, vec![count()])[0], Answer::Error(OpError::NotRouted));
        assert_eq!(groups.execute(2, count(), id), Answer::Error(OpError::NotRouted));
        assert_eq!(groups.execute(1, count(), id), Answer::Integer(1));
    });
    assert_eq!(groups.execute(2, count(), None), Answer::Integer(2));
    assert_eq!(groups.execute(2, count(), id), Answer::Integer(1));
}

#[test]
fn merged_groups_have_the_latest_copy_of_a_slot_however_far_each_log_lags() {
    let mut groups = Groups::new();
    let set = |value: &str| Op::MSet { pairs: vec![(TAG.into(), value.into())] };
    let (gone, slot) = (format!("{TAG}gone"), key_slot(TAG.as_bytes()));
    groups.execute(1, Op::IncrBy { key: gone.as_str().into(), by: 1 }, None);
    groups.execute(1, set("1"), None);
    groups.add(|groups| {
        groups.execute(1, Op::Del { keys: vec![gone.as_str().into()] }, None);
        groups.execute(1, set("2"), None);
    });
    groups.execute(2, set("3"), None);

    let mut table = String::new();
    for &first in groups.cuts[0].iter().skip(2) {
        for &second in &groups.cuts[1] {
            let replay = |group: usize, len| {
                Replayed::new(GroupId(group as u64), None, &groups.logs[group - 1][..len]).unwrap()
            };
            let merged = replay(1, first).merge(vec![replay(2, second)]);
            let mut store = machine(1);
            store.replace_by_snapshot(&merged.snapshot).unwrap();
            let value = store.value(TAG.as_bytes()).map_or('-', |value| value[0].into());
            if merged.incomplete.iter().any(|slots| slots.contains(&slot)) {
                table.push('?');
            } else {
                assert!(value == '1' || store.value(gone.as_bytes()).is_none(), "it came back");
                table.push(value);
            }
            assert_ne!(store.read(&[Op::DbSize])[0], Answer::Error(OpError::NotRouted));
        }
        table.push(' ');
    }
    // A word for each length of the old group's log, and in it a letter for each of the new group's.
    assert_eq!(table, "11223 11223 11223 11223 11223 22223 22223 ??223 ");
}

#[test]
fn pages_grow_until_the_mover_keeps_up_with_a_fast_writer() {
    let mut groups = Groups::new();
    let slot = key_slot(TAG.as_bytes());
    let add = ShardCommand::Change(1, GroupChange::Add(1), vec!["1=".to_owned()]);
    let ShardOutput::Placement(placement) = groups.call(1, &add) else { panic!() };
    let (mut migration, mut written) = (Migration::all(&placement, 100).remove(0), 0);
    while let Some((group, Command::Step(of, step))) = migration.call() {
        if let Step::Export { release, .. } = &step
            && of.slots.contains(&slot)
        {
            assert_ne!(*release, Release::Now, "the writer waits for a backlog");
            // Five times what the first page holds.
            for _ in 0..10 {
                written += 1;
                let key = format!("{TAG}{written}").as_str().into();
                groups.execute(1, Op::IncrBy { key, by: 1 }, None);
            }
        }
        let ShardOutput::Progress(progress) = groups.call(group.0, &ShardCommand::Step(of, step))
        else {
            panic!()
        };
        migration.advance(progress).unwrap();
    }
    assert_eq!(groups.execute(2, Op::DbSize, None), Answer::Integer(written));
}
