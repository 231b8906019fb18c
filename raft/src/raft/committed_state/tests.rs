//! The committed state that a backup gets from a running peer.

use crossbeam_channel::unbounded;
use oarlock_storage::MemoryPersister;

use super::*;
use crate::options::Options;
use crate::raft::ApplyMsg;
use crate::types::{EntryKind, PeerId};

#[test]
fn committed_state_is_the_snapshot_and_all_committed_entries_after_it() {
    let (apply_ch, applied) = unbounded();
    let persister = Box::new(MemoryPersister::default());
    let options = Options::default();
    let peer = Raft::make_with(PeerId(1), [].into(), persister, apply_ch, options).unwrap();
    let commands = |committed_state: CommittedState| {
        let is_command = |entry: &Entry| entry.tag == EntryKind::Command.tag();
        let commands = committed_state.entries.into_iter().filter(is_command);
        commands.map(|entry| entry.data.to_vec()).collect::<Vec<_>>()
    };

    // More entries than are cloned under one lock.
    let count = 2 * ENTRIES_PER_LOCK as u64 + 1;
    let mut indexes = Vec::new();
    while (indexes.len() as u64) < count {
        let number = indexes.len() as u64;
        let start = peer.start(number.to_le_bytes().to_vec());
        if start.is_leader {
            indexes.push(start.index);
        }
    }

    let half = indexes[indexes.len() / 2];
    let last = *indexes.last().unwrap();
    while !matches!(applied.recv().unwrap(), ApplyMsg::Command { index, .. } if index == last) {}
    assert!(peer.committed_state(last + 1).unwrap().is_none(), "it has no such entry");
    let all = peer.committed_state(last).unwrap().unwrap();
    assert!(all.snapshot.is_none() && all.current_term >= 1);
    let numbers = |from: u64| (from..count).map(|n| n.to_le_bytes().to_vec());
    assert!(commands(all).into_iter().eq(numbers(0)));

    peer.snapshot(half, b"half").unwrap();
    let rest = peer.committed_state(last).unwrap().unwrap();
    let snapshot = rest.snapshot.as_ref().unwrap();
    assert_eq!((snapshot.meta.last_included.index, &*snapshot.bytes()), (half, &b"half"[..]));
    assert!(commands(rest).into_iter().eq(numbers(count / 2 + 1)));
    peer.kill();
    assert_eq!(peer.committed_state(0).unwrap_err(), Stopped::killed());
}
