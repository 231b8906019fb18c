//! `oarlock::storage`: a node's directory, and the functions that inspect it.

use std::path::Path;
use std::sync::Arc;

use oarlock::storage::inspect::{
    self, Copy, Defect, Record, Remains, Repaired, Report, SnapshotReport, Summary,
};
use oarlock::storage::{
    Batch, DiskOptions, DiskPersister, Entry, EntryId, HardState, Identity, MemoryPersister,
    MemoryRoom, Part, Payload, Persister, Recovered, Snapshot, SnapshotBytes, SnapshotMeta,
    SnapshotStage, SnapshotWriter, StagedSnapshot, StorageError,
};

use super::Outcome;

fn entry(index: u64) -> Entry {
    Entry { id: EntryId::new(index, 1), tag: 0, data: Payload::from(vec![b'x'; 10]) }
}

fn fill(persister: &mut dyn Persister) -> Result<Snapshot, StorageError> {
    let hard_state = HardState { current_term: 1, voted_for: Some(1) };
    let batch = Batch {
        hard_state: Some(hard_state),
        truncate_from: None,
        entries: (1..=5).map(entry).collect(),
    };
    assert!(!batch.is_empty() && persister.has_room());
    persister.make_room(&batch)?;
    persister.persist(&batch)?;
    let meta =
        SnapshotMeta { last_included: EntryId::new(2, 1), configuration: Arc::from(&b""[..]) };
    let stage: Arc<dyn SnapshotStage> = persister.snapshot_stage();
    drop::<StagedSnapshot>(stage.write_all(meta.clone(), b"never used")?);
    let mut writer: Box<dyn SnapshotWriter> = stage.begin(meta, &[])?;
    writer.write(b"two ")?;
    writer.write(b"pieces")?;
    assert_eq!(writer.len_bytes(), 10);
    writer.complete()?;
    let staged = writer.finish()?;
    assert_eq!(staged.meta.last_included.index, 2);
    let snapshot = persister.save_state_and_snapshot(&Batch::default(), staged)?;
    assert!(persister.raft_state_bytes() > 0);
    _ = persister.is_instant();
    Ok(snapshot)
}

struct Text(&'static [u8]);

impl SnapshotBytes for Text {
    fn bytes(&self) -> &[u8] {
        self.0
    }
}

pub(crate) fn run(dir: &Path) -> Outcome {
    let node = dir.join("node");
    assert!(DiskPersister::read_identity(&node)?.is_none());
    let mut options = DiskOptions::new(1);
    options.cluster_id = Some(77);
    options.segment_bytes = 256 << 10;
    options.map_files = true;
    options.prepare_spares = false;
    assert_eq!(options.node_id, 1);
    let mut persister = DiskPersister::open(&node, options.clone())?;
    assert_eq!(
        (persister.identity(), persister.cluster_id()),
        (Identity { cluster_id: 77, node_id: 1 }, 77)
    );
    persister.load();
    let snapshot = fill(&mut persister)?;
    assert_eq!(
        (&*snapshot.bytes(), snapshot.len(), snapshot.is_empty()),
        (&b"two pieces"[..], 10, false)
    );
    assert_eq!((snapshot.copy(4, 3), snapshot.len_of_longest_part()), (b"pie".to_vec(), 10));
    snapshot.check(0, 10)?;
    let part: &Part = &snapshot.parts()[0];
    part.check(0..10)?;
    assert!(part.is(part) && part.last_included.index == 2 && part.len() == 10);
    let in_use = DiskPersister::open(&node, options.clone()).err();
    assert!(matches!(in_use, Some(StorageError::InUse { path: _, owner: _ })));
    drop(persister);
    let foreign =
        DiskPersister::open(&node, DiskOptions { cluster_id: Some(78), ..options.clone() }).err();
    assert!(matches!(foreign, Some(StorageError::Foreign { path: _, what: _ })), "{foreign:?}");
    assert_eq!(DiskPersister::read_identity(&node)?.map(|identity| identity.node_id), Some(1));

    let Recovered { hard_state, snapshot, entries } = DiskPersister::open(&node, options)?.load();
    assert_eq!((hard_state.current_term, hard_state.voted_for, entries.len()), (1, Some(1), 3));
    let meta = snapshot.expect("it was saved").meta;
    assert_eq!(entries[0].logical_bytes(), entry(3).logical_bytes());
    look(dir, &node, meta, &entries)?;

    let mut memory = MemoryPersister::new();
    fill(&mut memory)?;
    assert!(memory.copy().snapshot().is_some() && memory.snapshot_bytes() == 10);
    memory.set_room(MemoryRoom::NoEntries);
    assert!(!memory.has_room());

    let text = Arc::new(Text(b"a text"));
    let first = Snapshot::new(SnapshotMeta::default(), text.clone());
    let second = Snapshot::on(first.parts(), SnapshotMeta::default(), text);
    assert_eq!((second.len(), second.parts().len()), (12, 2));
    drop(Part::new(EntryId::default(), Arc::new(Text(b""))));

    let whole = Arc::new(b"one two".to_vec());
    let payload = Payload::within(&whole, &whole[4..]);
    assert_eq!(
        (payload.len(), payload.position_of(&payload[1..]), payload.is_empty()),
        (3, Some(1), false)
    );
    assert_eq!(
        Payload::within_one_copy(&whole, [&whole[..3]]).next(),
        Some(Payload::from(&b"one"[..]))
    );
    assert_eq!(&*Arc::<[u8]>::from(payload), b"two");
    Ok(())
}

fn look(dir: &Path, node: &Path, meta: SnapshotMeta, entries: &[Entry]) -> Outcome {
    let report: Report = inspect::verify(node)?;
    assert!(
        report.is_clean() && report.refusal.is_none() && report.defects.is_empty(),
        "{report:?}"
    );
    drop::<Vec<String>>(report.notes);
    let Summary { hard_state: _, snapshot, entry_count, last, segment_count: _, .. } =
        report.summary.expect("it is whole");
    assert_eq!(
        (snapshot, entry_count, last),
        (Some((EntryId::new(2, 1), 10)), 3, EntryId::new(5, 1))
    );
    let mut records = Vec::new();
    inspect::dump(node, &mut |record: &Record| records.push(record.clone()))?;
    assert!(records.iter().any(|record| matches!(
        record,
        Record::Entry { id: EntryId { index: 5, .. }, tag: 0, .. }
    )));
    assert!(
        records
            .iter()
            .any(|record| matches!(record, Record::Identity { cluster_id: 77, node_id: 1 }))
    );
    assert!(records[0].to_string().len() > 5);
    let files = std::fs::read_dir(node)?.filter_map(|file| Some(file.ok()?.path()));
    let file = files
        .into_iter()
        .find(|path| path.extension().is_some_and(|end| end == "snap"))
        .expect("one");
    let found: SnapshotReport = inspect::inspect_snapshot(&file)?;
    assert_eq!((found.cluster_id, found.content_bytes, found.below), (Some(77), Some(10), None));
    assert_eq!(
        (found.last_included, found.configuration_bytes),
        (Some(EntryId::new(2, 1)), Some(0))
    );
    assert!(found.checksum.is_some());
    drop::<Vec<Defect>>(found.defects);

    let copy = dir.join("copy");
    let mut copying = Copy::begin(&copy, Identity { cluster_id: 77, node_id: 1 }, 1)?;
    let mut writer = copying.snapshot(meta)?;
    writer.write(b"two pieces")?;
    copying.keep(writer)?;
    copying.append(entries)?;
    drop(copying);
    assert!(inspect::verify(&copy)?.is_clean());
    let remains = Remains::read(&copy)?;
    assert_eq!(
        (remains.last(), remains.current_term, remains.entries.len()),
        (EntryId::new(5, 1), 1, 3)
    );
    assert!(
        remains.snapshot.is_some() && remains.given_up.is_empty() && remains.identity.node_id == 1
    );
    let Repaired { evidence, identity, snapshot, entries, given_up } =
        remains.put_in_place(Identity { cluster_id: 78, node_id: 2 })?;
    assert!(evidence.exists() && snapshot.is_some() && entries.is_some() && given_up.is_empty());
    assert_eq!(identity, Identity { cluster_id: 78, node_id: 2 });
    assert!(inspect::repair(&copy, 3).is_err(), "nothing is damaged");
    // One byte of the first entry.
    let files = std::fs::read_dir(&copy)?.filter_map(|file| Some(file.ok()?.path()));
    let log = files
        .into_iter()
        .find(|path| path.extension().is_some_and(|end| end == "log"))
        .expect("one");
    let mut bytes = std::fs::read(&log)?;
    let at = bytes.windows(10).position(|ten| ten == b"xxxxxxxxxx").expect("an entry");
    bytes[at] = b'y';
    std::fs::write(&log, bytes)?;
    assert!(!inspect::verify(&copy)?.is_clean());
    assert_eq!(inspect::repair(&copy, 3)?.identity, Identity { cluster_id: 78, node_id: 3 });
    Ok(())
}
