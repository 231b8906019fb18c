//! A real peer merges the parts of its snapshot while it takes further ones, and is killed meanwhile.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::{
    PeerId, Peers, Replicated, ReplicatedOptions, Room, Snapshot, SnapshotMeta, StateMachine,
};
use oarlock_storage::{DiskOptions, DiskPersister};

use crate::{ClientId, KvMachine, Level, Op, Request};

const LONG: Duration = Duration::from_secs(60);

/// A peer that takes a snapshot when it is asked, and then writes only the changes.
fn open(dir: &Path) -> Replicated<KvMachine> {
    let mut machine = KvMachine::default();
    machine.set_keep(|parts, _, _| parts.len());
    let disk =
        DiskPersister::open(dir, DiskOptions { segment_bytes: 1 << 20, ..DiskOptions::new(0) })
            .unwrap();
    let options = ReplicatedOptions {
        snapshot_log_bytes: None,
        timeout: LONG,
        ..ReplicatedOptions::default()
    };
    let peer = Replicated::open(PeerId(0), Peers::new(), Box::new(disk), machine, options).unwrap();
    peer.wait_for_leader((0, None), Instant::now() + LONG);
    peer
}

/// Writes and deletes at `level`, with 60 snapshots and a few kills. Returns the names of the last files.
fn files_after_many_snapshots(level: Level) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let mut peer = open(dir.path());
    peer.submit(&Request::raise_level(level)).unwrap().unwrap();
    let mut random = fastrand::Rng::with_seed(7);
    let mut expected = [None; 256];
    for round in 1..=60 {
        let mut change = |_| {
            let nth = random.u8(..);
            let key = [nth].as_slice().into();
            let fill = (random.u8(..4) > 0).then_some(round);
            expected[usize::from(nth)] = fill;
            match fill {
                Some(fill) => Op::Put { key, value: vec![fill; 10_000].into() },
                None => Op::Del { keys: vec![key] },
            }
        };
        let ops = (0..20).map(&mut change).collect();
        let client = ClientId { born: 0, nonce: 1 };
        peer.submit(&Request { client, seq: round.into(), acked_below: round.into(), ops })
            .unwrap()
            .unwrap();
        peer.take_snapshot(LONG).unwrap();
        if round % 11 == 0 {
            peer.kill();
            peer = open(dir.path());
        }

        let fills = |store: &KvMachine| {
            std::array::from_fn(|nth| store.value(&[nth as u8]).map(|it| it[9999]))
        };
        assert_eq!(peer.read(fills), Ok(expected), "round {round}");
    }
    peer.kill();
    let names = std::fs::read_dir(dir.path())
        .unwrap()
        .map(|it| it.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("snapshot-")).collect()
}

#[test]
fn parts_are_merged_in_the_background_from_level_three_on() {
    for level in [Level::TWO, Level::THREE] {
        let files = files_after_many_snapshots(level);
        let has_merged = files.iter().any(|name| name.matches('-').count() == 3);
        assert_eq!(has_merged, level == Level::THREE, "{files:?}");
        assert!(files.len() <= 20, "{files:?}");
    }
}

#[test]
fn a_large_state_is_rewritten_at_once_only_after_half_of_it_is_deleted() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, Request::raise_level(Level::THREE)).unwrap();
    let key = |nth: u8| [nth].as_slice().into();
    for nth in 0..45 {
        machine.execute_at(2, &[Op::Put { key: key(nth), value: vec![nth; 4_000_000].into() }]);
    }
    let mut content = Vec::new();
    machine.freeze(None, Room::Enough).unwrap().write_to(&mut content).unwrap();
    let snapshot = Snapshot::new(SnapshotMeta::default(), Arc::new(content));
    machine.published(&snapshot);

    // None of these snapshots is published, as if each had failed.
    for (deleted, kept_parts) in [(20, 1), (25, 0), (25, 0)] {
        machine.execute_at(3, &[Op::Del { keys: (0..deleted).map(key).collect() }]);
        let frozen = machine.freeze(Some(&snapshot), Room::Enough).unwrap();
        assert_eq!(frozen.below().len(), kept_parts, "{deleted} are deleted");
    }
}
