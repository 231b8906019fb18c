//! What opening does and does not change.

use std::path::Path;

use super::workload::{Model, random_steps, run};
use super::{DIR, open, open_with, options};
use crate::disk::DiskOptions;
use crate::format::{Generation, Identity, VoteSlot};
use crate::fs::simulation::{Fault, SimFs};
use crate::fs::{Fs as _, OpenMode};
use crate::{Batch, Entry, EntryId, HardState, Persister, SnapshotMeta};

fn append(index: u64, len: usize) -> Batch {
    let entry = Entry { id: EntryId::new(index, 1), tag: 0, data: vec![5; len].into() };
    Batch { entries: vec![entry], ..Batch::default() }
}

pub(super) fn snapshot(persister: &mut dyn Persister, index: u64) {
    let meta = SnapshotMeta { last_included: EntryId::new(index, 1), ..SnapshotMeta::default() };
    let staged = persister.snapshot_stage().write_all(meta, format!("at {index}").as_bytes());
    persister.save_state_and_snapshot(&Batch::default(), staged.unwrap()).unwrap();
}

#[test]
fn opening_again_without_writing_changes_no_byte() {
    for seed in 0..20 {
        let fs = SimFs::new();
        run(&fs, &random_steps(seed, 40));
        drop(open(&fs).unwrap());
        let once = fs.contents();
        drop(open(&fs).unwrap());
        assert!(fs.contents() == once, "seed {seed}");
    }
}

#[test]
fn the_log_is_kept_from_the_previous_snapshot_on() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    let first_segment = || fs.contents().into_keys().find(|name| name.starts_with("wal-")).unwrap();
    for index in 1..=30 {
        persister.persist(&append(index, 1000)).unwrap();
    }

    let oldest = first_segment();
    snapshot(&mut persister, 28);
    assert_eq!(first_segment(), oldest, "one snapshot alone replaces nothing");
    snapshot(&mut persister, 30);
    assert!(first_segment() > oldest, "two do");
    let snapshots = fs.contents().into_keys().filter(|name| name.starts_with("snapshot-")).count();
    assert_eq!(snapshots, 2);
}

#[test]
fn only_temporary_files_are_removed_in_the_background() {
    let fs = SimFs::new();
    drop(open(&fs).unwrap());
    let leftovers = ["spare-1.tmp", "wal-00000000000000000002.log.tmp", "snapshot-1.snap.7.tmp"];
    for name in leftovers {
        let file = fs.open(&Path::new(DIR).join(name), OpenMode::Create).unwrap();
        file.write_all_at(&[7; 5000], 0).unwrap();
    }

    let mut persister = open_with(&fs, &DiskOptions { prepare_spares: true, ..options() }).unwrap();
    // New spare segments may get the same names as the leftover files.
    (1..40).for_each(|index| persister.persist(&append(index, 1000)).unwrap());
    drop(persister);
    let names: Vec<String> = fs.contents().into_keys().collect();
    assert!(!names.iter().any(|name| name.starts_with("left-")), "{names:?}");
    assert_eq!(open(&fs).unwrap().load().entries.len(), 39);
}

fn snapshot_of_20(content: &[u8]) -> Vec<u8> {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    let meta = SnapshotMeta { last_included: EntryId::new(20, 1), ..SnapshotMeta::default() };
    let staged = persister.snapshot_stage().write_all(meta, content).unwrap();
    persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
    fs.content("snapshot-00000000000000000020-00000000000000000001.snap").unwrap()
}

#[test]
fn recovery_uses_the_previous_snapshot_if_the_current_one_is_corrupt() {
    for damage in ["missing", "cut", "flipped", "older", "another"] {
        let fs = SimFs::new();
        let mut persister = open(&fs).unwrap();
        for index in 1..=30 {
            persister.persist(&append(index, 400)).unwrap();
            if index == 10 || index == 20 {
                snapshot(&mut persister, index);
            }
        }
        drop(persister);
        let mut contents = fs.contents();
        let names: Vec<String> =
            contents.keys().filter(|name| name.starts_with("snapshot-")).cloned().collect();
        let [older, newer] = &names[..] else { panic!("two snapshots: {names:?}") };
        match damage {
            "missing" => _ = contents.remove(newer),
            "cut" => contents.get_mut(newer).unwrap().truncate(4100),
            "flipped" => contents.get_mut(newer).unwrap()[4097] ^= 4,
            "older" => _ = contents.insert(newer.clone(), contents[older].clone()),
            // A valid snapshot with the same last entry and length, but not the saved one.
            _ => _ = contents.insert(newer.clone(), snapshot_of_20(b"AT 20")),
        }
        let fs = SimFs::holding(&contents);
        let mut persister = open(&fs).unwrap();
        let found = persister.load();
        assert_eq!(&*found.snapshot.unwrap().bytes(), b"at 10", "{damage}");
        assert_eq!(found.entries.len(), 20, "{damage}");
        // Later snapshots become current, whichever kind of damage it was.
        for index in [15, 22] {
            snapshot(&mut persister, index);
            let copy = fs.after_power_cut(|| false);
            let found = open(&copy).unwrap().load();
            assert_eq!(
                *found.snapshot.unwrap().bytes(),
                *format!("at {index}").as_bytes(),
                "{damage}"
            );
            assert_eq!(found.entries.len() as u64, 30 - index, "{damage}");
        }
    }
}

#[test]
fn the_whole_log_is_the_fallback_for_the_first_snapshot() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    for index in 1..=20 {
        persister.persist(&append(index, 900)).unwrap();
    }

    snapshot(&mut persister, 20);
    drop(persister);
    let mut contents = fs.contents();
    contents.retain(|name, _| !name.starts_with("snapshot-"));
    let found = open(&SimFs::holding(&contents)).unwrap().load();
    assert!(found.snapshot.is_none());
    assert_eq!(found.entries.len(), 20);
}

#[test]
fn an_installed_snapshot_has_no_fallback() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    persister.persist(&append(1, 10)).unwrap();
    snapshot(&mut persister, 50);
    drop(persister);
    let mut contents = fs.contents();
    contents.retain(|name, _| !name.starts_with("snapshot-"));
    let error = open(&SimFs::holding(&contents)).err().unwrap().to_string();
    assert!(
        error.contains("snapshot-00000000000000000050") && error.contains("missing"),
        "{error}"
    );
}

/// The last batch holds only a vote. If that batch is lost, the `VOTE` file still has the vote.
#[test]
fn a_vote_survives_the_loss_of_either_copy() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    persister.persist(&append(1, 10)).unwrap();
    let hard_state = HardState { current_term: 6, voted_for: Some(3) };
    let before = fs.contents();
    persister.persist(&Batch { hard_state: Some(hard_state), ..Batch::default() }).unwrap();
    drop(persister);
    let after = fs.contents();
    let wal = "wal-00000000000000000001.log";
    let at = before[wal].iter().zip(&after[wal]).position(|(a, b)| a != b).unwrap() / 512 * 512;
    let expected =
        Model { hard_state, ..Model::of(&open(&SimFs::holding(&before)).unwrap().load()) };

    let check = |name: &str, change: &dyn Fn(&mut Vec<u8>)| {
        let mut contents = after.clone();
        change(contents.get_mut(name).unwrap());
        let fs = SimFs::holding(&contents);
        for _ in 0..3 {
            let found = Model::of(&open(&fs).unwrap().load());
            assert_eq!(found, expected, "{name}");
        }
    };
    check(wal, &|bytes| bytes[at..at + 512].fill(0));
    check(wal, &|bytes| bytes[at + 20] ^= 1);
    check(wal, &|bytes| bytes[at + 511] ^= 1);
    for slot in [0, 4096] {
        check("VOTE", &|bytes| bytes[slot + 17] ^= 1);
        check("VOTE", &|bytes| bytes[slot..slot + 512].fill(0));
    }
    check("VOTE", &|bytes| bytes.fill(0));
    check("VOTE", &|bytes| bytes.truncate(100));
}

/// An entry in the same batch as a vote cannot be rebuilt, but the `VOTE` file reveals its loss.
#[test]
fn the_vote_file_reveals_the_loss_of_the_last_batch() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    let before = fs.contents();
    let hard_state = Some(HardState { current_term: 6, voted_for: Some(3) });
    persister.persist(&Batch { hard_state, ..append(1, 10) }).unwrap();
    drop(persister);
    let mut contents = fs.contents();
    contents.insert(
        "wal-00000000000000000001.log".to_owned(),
        before["wal-00000000000000000001.log"].clone(),
    );
    let error = open(&SimFs::holding(&contents)).err().unwrap().to_string();
    assert!(error.contains("batch 1 is gone") && error.contains("offset 4096"), "{error}");
}

#[test]
fn damage_to_born_batches_is_never_taken_for_a_torn_write() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    persister.persist(&append(1, 10)).unwrap();
    persister.persist(&append(2, 10)).unwrap();
    drop(persister);

    // Opening copies the batches into a new file and syncs it, so none of them can be a torn write.
    drop(open(&fs).unwrap());
    let name = "wal-00000000000000000001.log";
    for range in [4096..4608, 4608..5120] {
        let mut contents = fs.contents();
        contents.get_mut(name).unwrap()[range.clone()].fill(0);
        let error = open(&SimFs::holding(&contents)).err().unwrap().to_string();
        assert!(error.contains(&format!("damaged at offset {}", range.start)), "{error}");
    }
}

#[test]
fn a_copied_segment_has_a_salt_of_its_own() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    persister.persist(&append(1, 10)).unwrap();
    drop(persister);
    let salt = || fs.content("wal-00000000000000000001.log").unwrap()[40..48].to_vec();
    let before = salt();
    drop(open(&fs).unwrap());
    assert_ne!(salt(), before, "bytes of the old file cannot pass for the new one's");
}

#[test]
fn recovery_makes_the_second_copy_of_a_vote_durable() {
    // The process dies between the write of the slot and its sync, or before either.
    for operation in [2, 3] {
        let fs = SimFs::new();
        let mut persister = open(&fs).unwrap();
        fs.plan(operation, Fault::Crash);
        let hard_state = HardState { current_term: 6, voted_for: Some(3) };
        persister.persist(&Batch { hard_state: Some(hard_state), ..Batch::default() }).unwrap_err();
        let restarted = fs.after_kill();
        assert_eq!(open(&restarted).unwrap().load().hard_state, hard_state);
        let slot =
            restarted.after_power_cut(|| false).content("VOTE").unwrap()[4096..4608].to_vec();
        let slot = VoteSlot::decode(&slot).unwrap();
        assert_eq!(slot.hard_state, hard_state, "crash at operation {operation}");
    }
}

#[test]
fn equal_snapshots_of_two_peers_are_equal_files() {
    let file = |node_id: u64, restarts: bool| {
        let fs = SimFs::new();
        let options = DiskOptions { node_id, ..options() };
        let mut persister = open_with(&fs, &options).unwrap();
        for index in 1..=9 {
            persister.persist(&append(index, 400)).unwrap();
            if restarts {
                drop(persister);
                persister = open_with(&fs, &options).unwrap();
            }
        }
        snapshot(&mut persister, 7);
        fs.content("snapshot-00000000000000000007-00000000000000000001.snap").unwrap()
    };
    assert_eq!(file(1, false), file(2, true));
}

#[test]
fn a_slot_that_contradicts_the_log_is_refused() {
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    let hard_state = HardState { current_term: 6, voted_for: Some(3) };
    persister.persist(&Batch { hard_state: Some(hard_state), ..append(1, 10) }).unwrap();
    persister.persist(&append(2, 10)).unwrap();
    drop(persister);
    let contents = fs.contents();
    let slot = VoteSlot::decode(&contents["VOTE"][4096..4608]).unwrap();
    let another_vote = HardState { voted_for: Some(4), ..hard_state };
    let another_node = Identity { node_id: 9, ..slot.identity };
    for (wrong, what) in [
        (VoteSlot { hard_state: another_vote, ..slot }, "contradicts the log"),
        (VoteSlot { generation: Generation(3), ..slot }, "contradicts the log"),
        (VoteSlot { identity: another_node, ..slot }, "another node's"),
    ] {
        let mut contents = contents.clone();
        contents.get_mut("VOTE").unwrap()[4096..4608].copy_from_slice(&wrong.encode());
        let error = open(&SimFs::holding(&contents)).err().unwrap().to_string();
        assert!(error.contains(what) && error.contains("VOTE"), "{error}");
    }
}
