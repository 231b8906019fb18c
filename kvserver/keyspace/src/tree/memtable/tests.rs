//! The size of a memtable, and its keys that borrow from entries of the log.

use std::sync::Arc;

use oarlock_storage::Payload;

use super::*;

fn value(bytes: &[u8]) -> Value {
    Value { bytes: bytes.into(), ..Value::default() }
}

#[test]
fn size_counts_only_the_last_write_of_each_key() {
    let key = |text: &str| Key::new(0, text.as_bytes(), None);
    let mut table = MemTable::default();
    table[0].put(key("a"), Some(value(b"123")));
    table[0].put(key("bc"), None);
    assert_eq!(table.record_bytes(), 2 * RECORD_HEAD_BYTES + 4 + 2);
    table[0].put(key("a"), Some(value(b"1")));
    assert_eq!(table[0].take_bytes(&key("a")), Some(Bytes::from(b"1")));
    assert_eq!(table[0].take_bytes(&key("bc")), None);
    assert_eq!(table.record_bytes(), 2 * RECORD_HEAD_BYTES + 1 + 2);
    table[0].remove(&key("a"));
    table[0].remove(&key("a"));
    table[0].remove(&key("bc"));
    assert!(table.is_empty());
    assert_eq!(table.record_bytes(), 0);
}

#[test]
fn long_key_borrows_from_its_log_entry_until_it_is_detached() {
    let entry = Arc::new(Payload::from(&b"a key of more than twenty-two bytes"[..]));
    let mut table = MemTable::default();
    table[0].put(Key::new(0, &entry, Some(&entry)), Some(value(b"1")));
    let lies_there = |table: &MemTable| {
        let record = table[0].iter_from(0).next().unwrap();
        assert_eq!(record.key.bytes, &entry[..]);
        entry.position_of(record.key.bytes).is_some()
    };
    assert!(lies_there(&table));
    table.detach_from_log();
    assert!(!lies_there(&table));
}
