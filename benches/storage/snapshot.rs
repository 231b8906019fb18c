//! Writing a snapshot and opening a directory that has one, compared with writing and reading the
//! same bytes as a plain file.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::time::Instant;

use oarlock_storage::{Batch, DiskOptions, DiskPersister, EntryId, Persister, SnapshotMeta};

use crate::document::median;
use crate::plan::{Plan, directory, seconds};

const PIECE_BYTES: usize = 64 * 1024;

pub(crate) fn run(plan: &Plan) -> String {
    let mib = if plan.is_test { 1 } else { 256 };
    let content: Vec<u8> = (0..mib << 20).map(|at: usize| (at / 7 % 251) as u8).collect();
    let dir = directory();
    let log_dir = dir.path().join("log");
    let options = DiskOptions::new(1);
    let mut persister = DiskPersister::open(&log_dir, options.clone()).expect("a new directory");
    persister.load();

    let [mut raw_writes, mut writes, mut raw_reads, mut opens]: [Vec<f64>; 4] = Default::default();
    for round in 1..=plan.rounds() as u64 {
        raw_writes.push(seconds(|| raw_write(dir.path(), &content)));
        let meta =
            SnapshotMeta { last_included: EntryId::new(round, 1), ..SnapshotMeta::default() };
        writes.push(seconds(|| {
            let stage = persister.snapshot_stage();
            let staged = stage.write_all(meta, &content).expect("room for a snapshot");
            let batch = Batch::default();
            persister.save_state_and_snapshot(&batch, staged).expect("a disk that works");
        }));

        raw_reads.push(seconds(|| raw_read(dir.path())));
        drop(persister);
        let began = Instant::now();
        persister = DiskPersister::open(&log_dir, options.clone()).expect("no damage");
        let found = persister.load().snapshot.expect("the snapshot was saved");
        opens.push(began.elapsed().as_secs_f64());
        assert_eq!(found.len(), content.len(), "the whole snapshot is mapped");
    }

    let [raw_write, write, raw_read, map] =
        [raw_writes, writes, raw_reads, opens].map(|times| median(times) * 1e3);
    let writing = raw_write / write;
    let reading = raw_read / map;
    format!(
        "| {mib} MiB | baseline | Oarlock | ratio |\n\
         |---|---|---|---|\n\
         | write and publish | {raw_write:.0} ms | {write:.0} ms | {writing:.2} |\n\
         | open a directory, verify and map | {raw_read:.0} ms | {map:.0} ms | {reading:.2} |\n"
    )
}

/// Writes a temporary file in pieces, syncs it, renames it, and syncs the directory.
fn raw_write(dir: &Path, content: &[u8]) {
    let temporary = dir.join("raw.tmp");
    let mut file = File::create(&temporary).expect("a file");
    for piece in content.chunks(PIECE_BYTES) {
        file.write_all(piece).expect("the disk has room");
    }
    file.sync_data().expect("a disk that syncs");
    std::fs::rename(temporary, dir.join("raw")).expect("the file can be renamed");
    File::open(dir).and_then(|dir| dir.sync_all()).expect("a directory that syncs");
}

/// Reads the file and computes one checksum over it.
fn raw_read(dir: &Path) {
    let mut file = File::open(dir.join("raw")).expect("the file was written");
    let mut buffer = vec![0; PIECE_BYTES];
    let mut hasher = crc32fast::Hasher::new();
    while let Ok(len @ 1..) = file.read(&mut buffer) {
        hasher.update(&buffer[..len]);
    }
    std::hint::black_box(hasher.finalize());
}
