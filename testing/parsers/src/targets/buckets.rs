//! Fuzzes the objects that a restore reads from a bucket: a backup's manifest, or a log segment in
//! the block format of the archive. No object may cause a panic.
//!
//! The input is the object's name, a line break, and the object's uncompressed content. If the content begins with the
//! marker [`UNSEALED`], the remaining bytes are used as the log entries of one block. The target then wraps them in a
//! block with valid checksums, which the fuzzer could not guess.

use oarlock_backup::bucket::read_object;
use oarlock_rpc::codec;
use oarlock_storage::{Entry, EntryId};

const UNSEALED: &[u8] = b"!";

const MANIFEST: &str = r#"scheduled-2027-01-04T13-00-01Z
{"format":1,"groups":{"1":{"current_term":2,"snapshot":{"index":7,"term":2,"configuration":"0100"},
"content":[{"name":"ab","bytes":90,"tag":"x"}],"log":[{"name":"cd","bytes":30,"tag":"y"}],"last_index":9}}}"#;

const NAME_OF_LOG: &str = "00000000000000000009-00000000000000000008-1800000000000000-2-0000abcd\n";

pub(super) fn run(input: &[u8]) -> bool {
    let Some(end) = memchr::memchr(b'\n', input) else { return false };
    let Ok(name) = str::from_utf8(&input[..end]) else { return false };
    let content = &input[end + 1..];
    let sealed = content.strip_prefix(UNSEALED).map(|entries| block_of(entries, u64::MAX));
    read_object(name, sealed.as_deref().unwrap_or(content)).is_some()
}

/// A block with the encoded `entries`, whose header contains the index `last`.
fn block_of(entries: &[u8], last: u64) -> Vec<u8> {
    let len = (entries.len() as u32).to_le_bytes();
    let checksum = crc32fast::hash(entries).to_le_bytes();
    let head = [&b"OAL1"[..], &last.to_le_bytes(), &len, &checksum].concat();
    [&head[..], &crc32fast::hash(&head).to_le_bytes(), entries].concat()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let entry = |index| Entry { id: EntryId::new(index, 2), tag: 0, data: b"data".to_vec().into() };
    let encoded = |indexes: &[u64]| {
        let entries: Vec<_> = indexes.iter().copied().map(entry).collect();
        codec::encode_as::<Vec<u8>>(&entries).expect("the entries are short")
    };
    let name = NAME_OF_LOG.as_bytes();
    vec![
        MANIFEST.into(),
        [name, UNSEALED, &encoded(&[8, 9])].concat(),
        [name, &block_of(&encoded(&[7, 8]), 8), &block_of(&encoded(&[9]), 9)].concat(),
    ]
}
