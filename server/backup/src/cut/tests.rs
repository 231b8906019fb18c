//! One attempt at a cut, against two groups that do what a test lets them.

use std::sync::Arc;

use oarlock_rpc::codec;
use oarlock_rpc::{Completion, End, Method};
use oarlock_storage::EntryId;
use parking_lot::Mutex;

use super::*;
use crate::message::{BEGIN_PART, COMMITS, SnapshotHead, encode};

const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

/// A group that commits an entry before each call, unless it is held.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each test sets the switches that it needs")]
struct BusyGroup {
    commit_index: u64,
    is_held: bool,
    ignores_holds: bool,
    has_no_leader: bool,
    snapshots_each_entry: bool,
    holds: usize,
}

#[derive(Default)]
struct Groups(Mutex<[BusyGroup; 2]>);

impl End for Groups {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let mut groups = self.0.lock();
        for group in groups.iter_mut().filter(|group| !group.is_held) {
            group.commit_index += 1;
        }

        if method == COMMITS {
            let call: CommitsCall = codec::decode(&args).unwrap();
            let group = &mut groups[usize::from(call.group == GROUPS[1])];
            group.is_held = call.step == CommitsStep::Hold && !group.ignores_holds;
            group.holds += usize::from(call.step == CommitsStep::Hold);
            done.complete((!group.has_no_leader).then(|| encode(&CommitIndex(group.commit_index))));
        } else if method == BEGIN_PART {
            let begin: BeginPart = codec::decode(&args).unwrap();
            let group = &groups[usize::from(begin.group == GROUPS[1])];
            let contents = contents(group.commit_index, group.snapshots_each_entry);
            done.reply(encode(&BeginReply::Ready(contents)));
        }
    }
}

fn contents(last_index: u64, is_snapshot: bool) -> Contents {
    let last_included = EntryId::new(last_index, 1);
    let head = SnapshotHead { last_included, configuration: Vec::new().into(), bytes: 1 };
    let snapshot = is_snapshot.then_some(head);
    Contents { number: last_index, cluster_id: 7, current_term: 1, snapshot, last_index }
}

/// Makes one attempt at a cut. Returns the last index of each group's pinned state, and how often the first group was
/// told to freeze its commit index.
fn attempt(second: BusyGroup, pinning: Pinning) -> (Result<Vec<u64>, NoCut>, usize) {
    let groups = Arc::new(Groups(Mutex::new([BusyGroup::default(), second])));
    let source = Source::new(Arc::clone(&groups) as _, Duration::from_secs(60), &|_| {});
    let pin = Pin { donor: None, number: 0 };
    let parts = GROUPS.map(|group| Part { group, pin, contents: contents(0, false) }).into();
    let mut cut = Cut { source: &source, backup: 9, donors: Vec::new(), parts };

    let aligned = cut.align(pinning).unwrap();
    let groups = groups.0.lock();
    assert!(groups.iter().all(|group| !group.is_held), "a hold stays");
    let indexes = cut.parts.iter().map(|part| part.contents.last_index).collect();
    (aligned.map(|()| indexes), groups[0].holds)
}

#[test]
fn the_parts_end_where_the_groups_were_held_and_not_where_they_were_pinned() {
    assert_eq!(attempt(BusyGroup::default(), Pinning::AfterHold), (Ok(vec![3, 4]), 1));
}

#[test]
fn the_attempt_fails_if_a_group_commits_during_the_hold() {
    let second = BusyGroup { ignores_holds: true, ..BusyGroup::default() };
    assert_eq!(attempt(second, Pinning::AfterHold).0, Err(NoCut::WentOn(GROUPS[1])));
}

#[test]
fn no_group_is_held_while_another_has_no_leader() {
    let second = BusyGroup { has_no_leader: true, ..BusyGroup::default() };
    assert_eq!(attempt(second, Pinning::AfterHold), (Err(NoCut::NoLeader(GROUPS[1])), 0));
}

#[test]
fn a_snapshot_passes_the_moment_only_if_the_state_is_pinned_after_the_hold() {
    let second = || BusyGroup { snapshots_each_entry: true, ..BusyGroup::default() };
    assert_eq!(attempt(second(), Pinning::AfterHold).0, Err(NoCut::Overtaken(GROUPS[1])));
    assert_eq!(attempt(second(), Pinning::DuringHold).0, Ok(vec![3, 4]));
}

#[test]
fn a_donor_that_reaches_no_leader_is_suspected() {
    // These groups answer no call that is relayed to a donor.
    let groups = Arc::new(Groups::default());
    let source = Source::new(groups, Duration::from_secs(60), &|_| {});
    let part = |group: GroupId, donor: Option<u64>| Part {
        group,
        pin: Pin { donor, number: 0 },
        contents: contents(0, false),
    };
    let parts = vec![part(GROUPS[0], None), part(GROUPS[1], Some(5))];
    let mut cut = Cut { source: &source, backup: 9, donors: Vec::new(), parts };

    let miss = cut.align(Pinning::AfterHold).unwrap().unwrap_err();
    assert_eq!(miss, NoCut::NoLeader(GROUPS[1]));
    assert_eq!(cut.suspects(miss), [Some(5)]);
    assert!(cut.suspects(NoCut::WentOn(GROUPS[1])).is_empty());
}
