//! Fuzzes recovery with data directories that have arbitrary blocks but valid checksums. Recovery
//! must either reject the directory without changing it, or open it. If it opens, it must accept a
//! new entry and then reopen with the same content.
//!
//! The first byte of the input selects a valid reference directory, which provides the names and lengths of the files.
//! The rest is split at separators into pieces. Each piece is the content of one sector of those files, without its
//! trailing zeros. The target then computes valid checksums. The file layouts are described in
//! `docs/internals/wal-format.md` and `docs/internals/snapshot-format.md`.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::sync::LazyLock;

use oarlock_storage::inspect::verify_simulated;
use oarlock_storage::{
    Batch, DiskOptions, DiskPersister, Entry, EntryId, Persister as _, Recovered, SimFs,
};

use crate::input::{choose, joined, pieces};
use crate::test_data::path_of;

const SECTOR_BYTES: usize = 512;
const HEAD_BYTES: usize = 4096;
const FOOTER_BYTES: usize = 64;
const BATCH_HEADER_BYTES: usize = 144;
const TRAILER_BYTES: usize = 8;

/// No block has a field beyond this offset.
const FIELDS_END: usize = 192;

/// The content of each file, by its name.
type Directory = BTreeMap<String, Vec<u8>>;

static REFERENCES: LazyLock<[Directory; 4]> = LazyLock::new(|| [1, 2, 3, 4].map(read_reference));

fn read_reference(format: u8) -> Directory {
    let files = fs::read_dir(path_of(&format!("storage/testdata/golden-v{format}")));
    let read = |file: fs::DirEntry| {
        (file.file_name().to_string_lossy().into_owned(), fs::read(file.path()).expect("a file"))
    };
    files.expect("a directory").map(|file| read(file.expect("an entry"))).collect()
}

pub(super) fn run(input: &[u8]) -> bool {
    let [choice, rest @ ..] = input else { return false };
    let mut directory = choose(&*REFERENCES, *choice).clone();
    let mut pieces = pieces(rest).into_iter();
    for sector in directory.values_mut().flat_map(|file| file.chunks_mut(SECTOR_BYTES)) {
        let piece = pieces.next().unwrap_or_default();
        let len = piece.len().min(sector.len());
        sector[..len].copy_from_slice(&piece[..len]);
        sector[len..].fill(0);
    }
    // Recompute the checksums in the order of the file names. A file refers only to checksums in files that sort before
    // it, so those are already final.
    let mut sealer = Sealer::default();
    for file in directory.values_mut() {
        sealer.seal_file(file);
    }

    let disk = SimFs::holding(&directory);
    let report = verify_simulated(&disk);
    let Some(mut persister) = open(&disk) else {
        let after = disk.contents();
        assert!(
            directory.iter().all(|(name, file)| after.get(name) == Some(file)),
            "the rejected directory was modified"
        );
        return false;
    };
    assert!(report.as_ref().is_ok_and(|report| report.refusal.is_none()), "{report:?}");

    let mut expected = persister.load();
    let last = check_entries(&expected);
    if let Some(index) = last.index.checked_add(1).filter(|index| *index < u64::MAX) {
        let entry = Entry { id: EntryId::new(index, last.term), tag: 0, data: vec![1].into() };
        let batch = Batch { entries: vec![entry.clone()], ..Batch::default() };
        persister.persist(&batch).expect("the disk has room");
        expected.entries.push(entry);
    }
    drop(persister);

    let found = open(&disk).expect("the directory opens again").load();
    assert_eq!((found.hard_state, &found.entries), (expected.hard_state, &expected.entries));
    let content_of = |recovered: Recovered| recovered.snapshot.map(|it| it.bytes().to_vec());
    assert_eq!(content_of(found), content_of(expected));
    true
}

fn open(disk: &SimFs) -> Option<DiskPersister> {
    let options = DiskOptions { segment_bytes: 8192, prepare_spares: false, ..DiskOptions::new(3) };
    DiskPersister::open_simulated(disk, &options).ok()
}

/// Checks that the entries are consecutive and begin right after the snapshot, as Raft assumes.
/// Returns the last one.
fn check_entries(recovered: &Recovered) -> EntryId {
    let base = recovered.snapshot.as_ref().map(|snapshot| snapshot.meta.last_included);
    recovered.entries.iter().fold(base.unwrap_or_default(), |last, Entry { id, .. }| {
        assert!(id.index - 1 == last.index && id.term >= last.term, "{id} follows {last}");
        *id
    })
}

/// Recomputes checksums. Blocks refer to earlier blocks by checksum, so it also updates those
/// references.
#[derive(Default)]
struct Sealer {
    new_by_old: BTreeMap<[u8; 4], [u8; 4]>,
}

impl Sealer {
    fn seal_file(&mut self, file: &mut [u8]) {
        for at in (0..file.len()).step_by(SECTOR_BYTES) {
            let rest = &mut file[at..];
            match rest.first_chunk() {
                Some(b"OARLKSEG" | b"OARLKSNP") if at == 0 => self.seal_block(rest, HEAD_BYTES),
                Some(b"OARLKIDN" | b"OARLKVOT") => self.seal_block(rest, SECTOR_BYTES),
                Some([b'O', b'B', b'A', b'T', ..]) => self.seal_batch(rest),
                _ => {}
            }
        }
        if file.starts_with(b"OARLKSNP") && file.len() >= HEAD_BYTES + FOOTER_BYTES {
            self.seal_footer(file);
        }
    }

    /// Recomputes the checksum of the block in the first `len` bytes of `rest`.
    fn seal_block(&mut self, rest: &mut [u8], len: usize) {
        let Some(block) = rest.get_mut(..len) else { return };
        self.rename(&mut block[16..FIELDS_END.min(len)]);
        let crc = crc_of(block, [0..8, 12..len]);
        self.replace(&mut block[8..12], crc);
    }

    fn seal_batch(&mut self, rest: &mut [u8]) {
        if rest.len() < SECTOR_BYTES {
            return;
        }
        self.rename(&mut rest[60..BATCH_HEADER_BYTES]);

        let payload_bytes = number_at(rest, 52) as u32 as usize;
        let len =
            (BATCH_HEADER_BYTES + payload_bytes + TRAILER_BYTES).next_multiple_of(SECTOR_BYTES);
        if len <= rest.len() {
            let mut trailer = (number_at(rest, 8) ^ number_at(rest, 16)).to_le_bytes();
            trailer[TRAILER_BYTES - 1] = 0xa5;
            rest[len - TRAILER_BYTES..len].copy_from_slice(&trailer);
            let payload_crc = crc32fast::hash(&rest[BATCH_HEADER_BYTES..len - TRAILER_BYTES]);
            rest[56..60].copy_from_slice(&payload_crc.to_le_bytes());
        }
        let crc = crc32fast::hash(&rest[8..BATCH_HEADER_BYTES]);
        self.replace(&mut rest[4..8], crc);
    }

    fn seal_footer(&mut self, file: &mut [u8]) {
        let footer_at = file.len() - FOOTER_BYTES;
        let content_bytes = number_at(file, footer_at + 32) as usize;
        let table = HEAD_BYTES.saturating_add(content_bytes).min(footer_at)..footer_at;
        let reference_below = if number_at(file, 40) == 0 { 0..0 } else { 40..72 };
        let table_crc = crc_of(file, [reference_below, table]);

        let footer = &mut file[footer_at..];
        footer[44..48].copy_from_slice(&table_crc.to_le_bytes());
        self.seal_block(footer, FOOTER_BYTES);
    }

    fn rename(&self, fields: &mut [u8]) {
        for word in fields.as_chunks_mut().0 {
            *word = self.new_by_old.get(word).copied().unwrap_or(*word);
        }
    }

    fn replace(&mut self, field: &mut [u8], crc: u32) {
        let old: [u8; 4] = field.try_into().expect("a checksum has four bytes");
        if old != [0; 4] {
            self.new_by_old.insert(old, crc.to_le_bytes());
        }
        field.copy_from_slice(&crc.to_le_bytes());
    }
}

fn crc_of(bytes: &[u8], ranges: [Range<usize>; 2]) -> u32 {
    crc32fast::hash(&ranges.map(|range| &bytes[range]).concat())
}

fn number_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the field lies within its block"))
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    fn piece_of(sector: &[u8]) -> &[u8] {
        let is_whole_batch = sector.starts_with(b"OBAT") && sector.ends_with(&[0xa5]);
        let kept = &sector[..sector.len() - if is_whole_batch { TRAILER_BYTES } else { 0 }];
        &kept[..kept.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
    }

    let seed_of = |(choice, directory): (u8, &Directory)| {
        let sectors = directory.values().flat_map(|file| file.chunks(SECTOR_BYTES));
        joined(&[choice], &sectors.map(piece_of).collect::<Vec<_>>())
    };
    (0..).zip(&*REFERENCES).map(seed_of).collect()
}
