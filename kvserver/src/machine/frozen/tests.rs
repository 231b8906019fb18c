//! Tests in which a real Raft peer compacts its snapshot files while it takes more snapshots, and is killed in the
//! middle of that.

use std::path::Path;
use std::time::{Duration, Instant};

use oarlock_raft::{
    EntryId, Frozen, PeerId, Peers, Replicated, ReplicatedOptions, Room, Snapshot, SnapshotMeta,
    StateMachine,
};
use oarlock_storage::{Batch, DiskOptions, DiskPersister, MemoryPersister, Persister};

use crate::{ClientId, KvMachine, Level, Op, Request};

const LONG: Duration = Duration::from_secs(60);

/// Opens a peer that takes snapshots only on request. Each snapshot reuses all earlier files, and writes only the
/// changes.
fn open(dir: &Path) -> Replicated<KvMachine> {
    let mut machine = KvMachine::default();
    machine.set_keep(|files, _, _| files.len());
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

/// Runs random writes and deletions at feature `level`, with 60 snapshots and a few crashes. Returns the names of the
/// files that remain at the end.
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

#[virtual_time::test]
fn snapshot_files_are_compacted_in_the_background_from_level_three_on() {
    for level in [Level::TWO, Level::THREE] {
        let files = files_after_many_snapshots(level);
        let has_compacted = files.iter().any(|name| name.matches('-').count() == 3);
        assert_eq!(has_compacted, level == Level::THREE, "{files:?}");
        assert!(files.len() <= 20, "{files:?}");
    }
}

/// A machine with `count` values of 4 MB, all of which are in the snapshot that the persister holds.
fn large_state(count: u8) -> (KvMachine, MemoryPersister, Snapshot) {
    let mut machine = KvMachine::default();
    machine.apply_at(1, Request::raise_level(Level::THREE)).unwrap();
    for nth in 0..count {
        let put = Op::Put { key: [nth].as_slice().into(), value: vec![nth; 4_000_000].into() };
        machine.execute_at(2, &[put]);
    }
    let mut persister = MemoryPersister::new();
    persister.load();
    let snapshot = save(&mut persister, 2, &*machine.freeze(None, Room::Enough).unwrap());
    machine.published(&snapshot);
    (machine, persister, snapshot)
}

fn save(persister: &mut MemoryPersister, index: u64, frozen: &dyn Frozen) -> Snapshot {
    let meta = SnapshotMeta { last_included: EntryId::new(index, 1), ..SnapshotMeta::default() };
    let mut content = Vec::new();
    frozen.write_to(&mut content).unwrap();
    let mut writer = persister.snapshot_stage().begin(meta, frozen.below()).unwrap();
    writer.write(&content).unwrap();
    persister.save_state_and_snapshot(&Batch::default(), writer.finish().unwrap()).unwrap()
}

fn delete_first(count: u8, machine: &mut KvMachine) {
    machine.execute_at(
        3,
        &[Op::Del { keys: (0..count).map(|nth| [nth].as_slice().into()).collect() }],
    );
}

#[virtual_time::test]
fn a_large_state_is_rewritten_at_once_only_after_half_of_it_is_deleted() {
    let (mut machine, _, snapshot) = large_state(45);

    // None of these snapshots is published, as if each had failed.
    for (deleted, kept_files) in [(20, 1), (25, 0), (25, 0)] {
        delete_first(deleted, &mut machine);
        let frozen = machine.freeze(Some(&snapshot), Room::Enough).unwrap();
        assert_eq!(frozen.below().len(), kept_files, "{deleted} are deleted");
    }
}

#[virtual_time::test]
fn compaction_drops_the_deleted_records_after_a_full_rewrite_has_yielded_to_writers() {
    let (mut machine, mut persister, snapshot) = large_state(60);
    delete_first(42, &mut machine);
    assert!(machine.freeze(Some(&snapshot), Room::Enough).unwrap().try_yield());

    let deletions = machine.freeze(Some(&snapshot), Room::Enough).unwrap();
    assert_eq!((deletions.below().len(), deletions.try_yield()), (1, false));
    let snapshot = save(&mut persister, 3, &*deletions);
    machine.published(&snapshot);

    let next = machine.freeze(Some(&snapshot), Room::Enough).unwrap();
    let (place, mut compaction) = next.next_compaction(next.below(), &[]).unwrap();
    let mut compacted = Vec::new();
    assert!(compaction.advance(u64::MAX, &mut compacted).unwrap());
    assert_eq!((place.start, compacted.len() / 4_000_000), (0, 18));
}
