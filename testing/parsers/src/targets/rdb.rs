//! Fuzzes the RDB reader as `oarlock import` uses it. Everything that the store accepts must be
//! exportable again.
//!
//! The input is the file. Its checksum is verified last, so a wrong checksum does not keep the
//! fuzzer from reaching the parser.

use std::assert_matches;
use std::io::Cursor;

use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{
    Exported, FileError, KeyRecord, RdbReader, RdbWriter, Record, StreamHead, export,
};
use oarlock_kvserver::{Level, SLOTS};

use super::dump::restore;
use crate::store::{SingleReplicaStore, SlowCommands};
use crate::test_data::bytes_of;

type Reader<'a> = RdbReader<Cursor<&'a [u8]>>;

pub(super) fn run(input: &[u8]) -> bool {
    let store = SingleReplicaStore::new(Level::HIGHEST, SlowCommands::Executed);
    let result = read_keys(input, |reader, record| import(&store, reader, record));
    check_export(&store);
    result.is_ok()
}

/// Calls `visit` with each key of `file`, and then verifies the checksum.
fn read_keys(
    file: &[u8],
    mut visit: impl FnMut(&mut Reader<'_>, &KeyRecord),
) -> Result<u64, FileError> {
    let mut reader = RdbReader::open(Cursor::new(file))?;
    while let Some(record) = reader.next_record()? {
        if let Record::Key(record) = record {
            visit(&mut reader, &record);
        }
    }
    reader.verify_checksum()
}

/// Reads a value element by element, and also restores it in one piece. If `RESTORE` accepts the
/// value, reading its elements must succeed too.
fn import(store: &SingleReplicaStore, reader: &mut Reader<'_>, record: &KeyRecord) {
    let obstacle = reader.obstacle(record);
    let mut head = StreamHead::default();
    let visited = reader.visit(record, |part| {
        head.add(part);
        Ok::<(), FileError>(())
    });
    if !record.fits_restore() {
        return;
    }

    let payload = reader.payload(record).expect("the value lies within the file");
    if restore(store, &record.key, &payload).is_ok() {
        assert_matches!((&obstacle, &visited), (Ok(None), Ok(None)), "{obstacle:?}, {visited:?}");
        if record.kind() == Some(Kind::Stream) {
            restore(store, b"head", &head.payload()).expect("the groups alone can be restored");
        }
    }
}

fn check_export(store: &SingleReplicaStore) {
    let replica = store.replica.lock();
    let mut writer = RdbWriter::begin(Vec::new(), false).expect("memory takes all bytes");
    let mut exported = Exported::default();
    let all_slots = 0..SLOTS;
    let source = (replica.machine.keyspace(), std::slice::from_ref(&all_slots));
    export(source, &mut writer, &mut exported, |_| {}).expect("all keys can be exported");

    let file = writer.finish().expect("memory takes all bytes");
    let mut keys = 0;
    read_keys(&file, |_, _| keys += 1).expect("an exported file can be read");
    assert_eq!(keys, exported.keys);
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let servers = ["redis-6.2", "redis-7.2", "redis-8.8", "valkey-9.1"];
    servers.map(|server| bytes_of(&format!("tests/server/migration/files/{server}.rdb"))).into()
}
