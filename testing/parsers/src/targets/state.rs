//! Fuzzes the content of a snapshot. It must either be rejected, or yield a state whose keys can be
//! listed and that can be written to a snapshot again.
//!
//! The input is split at separators into three pieces: the header, the records and the index of one section of a
//! snapshot. The target adds the section's trailer, which holds the lengths of those pieces. If the input has a
//! different number of pieces, it is used unchanged as the snapshot's content.

use std::sync::Arc;

use oarlock_keyspace::tree::section::Layout;
use oarlock_kvserver::{KvMachine, Level, Op};
use oarlock_raft::{Digest, Snapshot, SnapshotMeta, StateMachine as _};

use crate::input::{joined, pieces};
use crate::store::{Replica, op_of};
use crate::test_data::data_dialogues;

const TRAILER_NUMBERS: usize = 4;
const INDEX_ENTRY_BYTES: usize = 16;

/// Only one in this many recorded command sequences (dialogues) becomes a seed, because they produce very similar
/// snapshots.
const DIALOGUE_STRIDE: usize = 16;

/// These commands change the data that is stored in a section's header.
const HEAD_COMMANDS: [&str; 3] =
    ["CONFIG SET maxmemory 1gb", "ACL SETUSER u on ~a (+get)", "SCRIPT LOAD return"];

pub(super) fn run(input: &[u8]) -> bool {
    let content = match pieces(input)[..] {
        [head, records, index] => section(head, records, index),
        _ => input.to_vec(),
    };

    let mut machine = KvMachine::default();
    if machine.replace_by(&content).is_err() {
        return false;
    }

    // `replace_by_snapshot` relies on storage's checksums and assumes well-formed records, so it gets only validated
    // content. `replace_by` has already run its parsers of the headers and trailers on the arbitrary input.
    let snapshot = Snapshot::new(SnapshotMeta::default(), Arc::new(content));
    assert_eq!(KvMachine::default().replace_by_snapshot(&snapshot), Ok(()));

    let mut restored = KvMachine::default();
    assert_eq!(restored.replace_by(&machine.to_bytes()), Ok(()));
    assert_eq!(digest_of(&mut restored), digest_of(&mut machine));

    let listing = [Op::DbSize, Op::Keys { pattern: "*".into() }];
    assert_eq!(restored.read(&listing), machine.read(&listing));
    true
}

fn section(head: &[u8], records: &[u8], index: &[u8]) -> Vec<u8> {
    let mut section = [head, records, index].concat();
    let len = section.len() + TRAILER_NUMBERS * size_of::<u64>();
    for number in [index.len() / INDEX_ENTRY_BYTES, head.len(), len, 0] {
        section.extend((number as u64).to_le_bytes());
    }
    section
}

fn digest_of(machine: &mut KvMachine) -> Digest {
    Digest::of(machine.view().expect("the store has a view")).expect("the state can be read")
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    // The pause is stored in a record that a replica reads as soon as it opens the snapshot.
    let mut paused = Replica::new(KvMachine::default(), Level::HIGHEST);
    paused.pause_expiry();

    let mut seeds = vec![paused.machine.to_bytes()];
    for lines in data_dialogues().iter().step_by(DIALOGUE_STRIDE) {
        for level in [Level::ONE, Level::TWO, Level::HIGHEST] {
            let mut replica = Replica::new(KvMachine::default(), level);
            for line in lines.iter().map(String::as_str).chain(HEAD_COMMANDS) {
                let watch = Op::Watch { db: 0, key: "t1".into() };
                replica.write(vec![op_of(line), watch]).expect("the request is short");
            }

            let content = replica.machine.to_bytes();
            let records = Layout::of_last(&content, TRAILER_NUMBERS).expect("a section").records;
            let index = records.end..content.len() - TRAILER_NUMBERS * size_of::<u64>();
            if !level.rules().writes_blocks {
                seeds.push(joined(&[], &[0..records.start, records, index].map(|at| &content[at])));
            }
            seeds.push(content);
        }
    }
    seeds
}
