//! Moves of collections that have chunks.

use std::assert_matches;
use std::collections::VecDeque;
use std::sync::Arc;

use oarlock_kvserver::VALUE_BYTES_MAX;
use oarlock_storage::inspect::Scratch;

use super::*;
use crate::group::messages::Cursor;
use crate::placement::Move;

/// A page of this size holds one chunk.
const PAGE_BYTES: u32 = 1000;

/// An element of which four fill a chunk.
fn element(number: usize) -> String {
    format!("{number:01000}")
}

impl TwoGroups {
    fn at_level_two() -> Self {
        let mut groups = Self::new();
        groups.raise(FIRST);
        groups.raise(SECOND);
        groups
    }

    /// The reply of `group` to a command, with spaces for line breaks; `None` if it is not the
    /// owner.
    fn send(&mut self, group: GroupId, line: &str) -> Option<String> {
        let words = line.split(' ').map(Into::into).collect();
        let op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
        match self.execute(group, op) {
            Answer::Reply(reply) => Some(text_of(&reply)),
            NOT_ROUTED => None,
            answer => panic!("{line} was answered with {answer:?}"),
        }
    }

    /// Gives the first group a list of `len` elements.
    fn fill(&mut self, key: &str, len: usize) {
        let elements: Vec<String> = (0..len).map(element).collect();
        self.send(FIRST, &format!("rpush {key} {}", elements.join(" "))).unwrap();
    }

    /// Checks that the second group has these `elements` at `key`. Also checks that neither group has missing or
    /// leftover chunks, the records in which a collection is stored.
    #[track_caller]
    fn check_moved(&mut self, key: &str, elements: impl IntoIterator<Item = String>) {
        let reply = self.send(SECOND, &format!("lrange {key} 0 -1")).unwrap();
        let found = reply.split(' ').skip(2).step_by(2);
        assert!(found.eq(elements), "the list has other elements");

        let first = self.first.machine.keyspace();
        assert_eq!(first.records().count(), 0, "the old group has records left");
        let second = self.second.machine.keyspace();
        assert_eq!(second.check_chunks(), Ok(()));
        assert!(!second.has_garbage());
    }
}

fn text_of(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).replace("\r\n", " ").trim_end().to_owned()
}

#[test]
fn a_list_moves_while_it_is_pushed_to_and_popped_from() {
    let mut groups = TwoGroups::at_level_two();
    groups.fill(TAG, 40);
    let mut expected: VecDeque<usize> = (0..40).collect();

    groups.migrate(PAGE_BYTES, |groups, step| {
        if let Step::Install(page) = step {
            assert!(page.records.len() < 8, "the list travels as a whole");
        }
        let next = expected.back().unwrap() + 1;
        if groups.send(FIRST, &format!("rpush {TAG} {}", element(next))).is_some() {
            groups.send(FIRST, &format!("lpop {TAG}")).unwrap();
            expected.push_back(next);
            expected.pop_front();
        }
    });

    // A new list must not reuse the internal id of the list that has migrated to this group.
    groups.send(SECOND, &format!("copy {TAG} {TAG}copy")).unwrap();
    groups.check_moved(TAG, expected.into_iter().map(element));
}

#[test]
fn a_move_of_level_one_ends_with_the_collections_written_after_the_raise() {
    let mut groups = TwoGroups::new();
    groups.execute(FIRST, increment(&format!("{TAG}1")));
    groups.execute(FIRST, increment(&format!("{TAG}2")));

    let mut installs = 0;
    groups.migrate(1, |groups, step| {
        let Step::Install(_) = step else { return };
        installs += 1;
        if installs == 1 {
            groups.raise(FIRST);
            groups.fill(TAG, 20);
        } else if installs == 2 {
            let slots = tag_slot()..tag_slot() + 1;
            let slot_move = Move { num: 2, slots, from: Some(FIRST), to: SECOND };
            let refusal = groups.call(SECOND, &ShardCommand::Step(slot_move, step.clone()));
            assert!(format!("{refusal:?}").contains("has not reached level 2"), "{refusal:?}");
            groups.raise(SECOND);
        }
    });

    groups.check_moved(TAG, (0..20).map(element));
    assert_eq!(groups.execute(SECOND, Op::DbSize), Answer::Integer(3));
}

#[test]
fn a_list_that_expires_at_the_new_group_keeps_its_chunks_if_the_old_group_keeps_it() {
    let mut groups = TwoGroups::at_level_two();
    groups.fill("{a}old", 40);
    groups.send(FIRST, "pexpire {a}old 1000");

    let mut steps = 0;
    groups.migrate(PAGE_BYTES, |groups, _| {
        steps += 1;
        if steps == 10 {
            groups.send(FIRST, "rename {a}old {a}new").unwrap();
            groups.send(FIRST, "persist {a}new").unwrap();
            groups.now = Duration::from_secs(2);
        }
        if steps == 12 {
            let count = groups.second.machine.read(&[Op::Sharded {
                writes: false,
                call: codec::encode(&ShardCommand::Broadcast(Op::DbSize)).unwrap().into(),
            }]);
            let [Answer::Bytes(output)] = &*count else { panic!("{count:?}") };
            let output: ShardOutput = codec::decode(output).unwrap();
            assert_matches!(output, ShardOutput::Broadcast { answer: Answer::Integer(0), .. });
            assert!(
                groups.second.machine.timing().next_deadline != Some(0),
                "it would tick for ever"
            );
        }
    });

    groups.check_moved("{a}new", (0..40).map(element));
}

#[test]
fn a_list_that_expires_just_before_it_arrives_leaves_no_chunk() {
    let mut groups = TwoGroups::at_level_two();
    groups.fill(TAG, 20);
    groups.send(FIRST, &format!("pexpire {TAG} 1000"));

    groups.migrate(PAGE_BYTES, |groups, step| {
        if matches!(step, Step::Install(page) if page.is_last) {
            groups.now = Duration::from_secs(2);
        }
    });

    groups.check_moved(TAG, []);
    assert_eq!(groups.second.machine.keyspace().records().count(), 0);
}

#[test]
fn the_chunks_of_a_list_that_is_deleted_during_the_move_are_freed_at_both_groups() {
    let mut groups = TwoGroups::at_level_two();
    groups.fill(TAG, 20);

    let mut steps = 0;
    groups.migrate(PAGE_BYTES, |groups, _| {
        steps += 1;
        if steps == 8 {
            groups.send(FIRST, &format!("del {TAG}")).unwrap();
            groups.fill(TAG, 9);
        }
    });

    groups.check_moved(TAG, (0..9).map(element));
}

#[test]
fn garbage_that_the_old_group_has_not_freed_yet_is_freed_by_the_new_group() {
    // Each element has a chunk, and an entry frees about 512 chunks.
    let mut groups = TwoGroups { is_restarting: false, ..TwoGroups::at_level_two() };
    let elements = vec!["x".repeat(2100); 1200];
    groups.send(FIRST, &format!("rpush {TAG} {}", elements.join(" "))).unwrap();

    let mut has_moved_garbage = false;
    groups.migrate(PAGE_BYTES_MAX, |groups, step| match step {
        Step::Install(page) if page.is_last => {
            has_moved_garbage = groups.first.machine.keyspace().has_garbage();
        }
        Step::Install(page) if page.to.keys_version == 0 && page.from != Cursor::default() => {
            groups.send(FIRST, &format!("del {TAG}")).unwrap();
        }
        _ => {}
    });

    assert!(has_moved_garbage);
    groups.check_moved(TAG, []);
}

#[test]
fn a_chunk_longer_than_a_piece_moves_even_if_it_changes_between_its_pieces() {
    let long = |letter: &str| letter.repeat(VALUE_BYTES_MAX);
    let mut groups = TwoGroups { is_restarting: false, ..TwoGroups::at_level_two() };
    groups.send(FIRST, &format!("rpush {TAG} first {} last", long("a")));

    let mut unfinished = 0;
    groups.migrate(PAGE_BYTES, |groups, step| {
        if matches!(step, Step::Install(page) if page.to.unfinished.is_some()) {
            unfinished += 1;
            if unfinished == 1 {
                groups.send(FIRST, &format!("lset {TAG} 1 {}", long("b"))).unwrap();
            }
        }
    });

    assert_eq!(unfinished, 2);
    groups.check_moved(TAG, ["first".to_owned(), long("b"), "last".to_owned()]);
}

#[test]
fn a_merge_on_the_disk_gives_the_same_state_and_leaves_no_file() {
    let mut groups = TwoGroups::at_level_two();
    groups.fill(TAG, 9);
    groups.migrate(5 * PAGE_BYTES, |_, _| {});
    let TwoGroups { first, second, .. } = &groups;

    let dir = tempfile::tempdir().unwrap();
    let scratch = Arc::new(Scratch::beside(&dir.path().join("node"), 0));
    let state_of = |merged: Merged| {
        let mut store = new_machine(FIRST);
        store.replace_by(&merged.snapshot.bytes()).unwrap();
        (store.to_bytes(), merged.incomplete)
    };

    // Try three lengths of the second group's log, at which it has none of the list, a part of it, and all of it.
    for second_len in [0, second.log.len() / 2, second.log.len()] {
        let replay = |group: &TestGroup, len| {
            Replayed::on_disk(group.id, None, &group.log[..len], &scratch).unwrap()
        };
        let others = vec![replay(second, second_len)];
        let on_disk = replay(first, first.log.len()).merge_on_disk(others, &scratch).unwrap();
        let in_memory = first.replay(first.log.len()).merge(vec![second.replay(second_len)]);
        assert!(state_of(on_disk) == state_of(in_memory), "with {second_len} entries");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);

    dir.close().unwrap();
    let error = Replayed::on_disk(FIRST, None, &first.log, &scratch).err().unwrap();
    assert!(error.contains("cannot write a temporary file"), "{error}");
}

#[test]
fn a_merge_has_a_list_with_all_its_chunks_or_not_at_all() {
    let mut groups = TwoGroups::at_level_two();
    groups.fill(TAG, 9);
    let filled = groups.first.log.len();
    groups.migrate(5 * PAGE_BYTES, |_, _| {});

    let TwoGroups { first, second, .. } = &groups;
    let mut lengths = BTreeSet::new();
    for &first_len in first.cut_points.range(filled..) {
        for &second_len in second.cut_points.iter().step_by(2).chain(second.cut_points.last()) {
            let merged = first.replay(first_len).merge(vec![second.replay(second_len)]);
            let mut store = new_machine(FIRST);
            store.replace_by_snapshot(&merged.snapshot).unwrap();
            assert_eq!(store.keyspace().check_chunks(), Ok(()));

            let words = vec!["llen".into(), TAG.into()];
            let length = Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words };
            let [Answer::Reply(reply)] = &*store.read(&[length]) else { panic!("no reply") };
            let is_complete = !merged.incomplete.iter().any(|slots| slots.contains(&tag_slot()));
            lengths.insert((is_complete, text_of(reply)));
        }
    }
    assert_eq!(lengths, [(false, ":0".to_owned()), (true, ":9".to_owned())].into());
}
