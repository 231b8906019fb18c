//! The auxiliary fields of an RDB file: pairs of a name and a value that can appear between any two records.
//!
//! Redis ignores a field that it does not know, but other servers store data in such fields. The reader therefore skips
//! only the fields that are known to be metadata, and returns all others to its caller.
//!
//! KeyDB stores the expiry time of a hash field or a set member (`EXPIREMEMBER`) in two fields that follow the key.

use std::collections::BTreeMap;
use std::io::{Read, Seek};
use std::ops::Range;

use super::opcode;
use super::window::Input;
use crate::rdb::format::{DecodeError, require};
use crate::rdb::reader::Source as _;

/// The field whose value is 1 in the base file of an append-only directory.
pub(super) const APPEND_ONLY_BASE: &[u8] = b"aof-base";

/// The field that holds one script of the script cache.
pub(super) const CACHED_SCRIPT: &[u8] = b"lua";

const EXPIRING_MEMBER: &[u8] = b"keydb-subexpire-key";
const MEMBER_EXPIRY_MILLIS: &[u8] = b"keydb-subexpire-when";

/// The fields that describe the server, its replication state or the sizes of its tables.
const METADATA: &[&[u8]] = &[
    // Redis
    b"redis-ver",
    b"redis-bits",
    b"ctime",
    b"used-mem",
    b"aof-preamble",
    b"repl-stream-db",
    b"repl-id",
    b"repl-offset",
    // Valkey
    b"valkey-ver",
    b"slot-info",
    b"cluster-slot-states",
    // KeyDB
    b"repl-masters",
    b"mvcc-tstamp",
    // Dragonfly
    b"df-ver",
    b"table-mem",
];

/// Whether the field with this `name` is known to hold no data that a client has written.
pub(super) fn is_metadata(name: &[u8]) -> bool {
    METADATA.contains(&name)
}

impl<R: Read + Seek> Input<'_, R> {
    /// Skips KeyDB's member expiry fields at the current position, and returns their location. The range is empty if
    /// there are none.
    pub(super) fn skip_member_expiries(&mut self) -> Range<u64> {
        let begin = self.window.position;
        let mut end = begin;
        while self.skip_member_expiry_field().is_ok() {
            end = self.window.position;
        }

        // The last attempt has read into the next record. If that record is corrupt or cannot be read, the error recurs
        // when the reader gets to it, and is then reported with the right offset.
        self.window.position = end;
        self.window.failure = None;
        begin..end
    }

    fn skip_member_expiry_field(&mut self) -> Result<(), DecodeError> {
        self.expect_field(&[EXPIRING_MEMBER, MEMBER_EXPIRY_MILLIS])?;
        self.skip_strings(1)
    }

    /// Reads the fields at `location`, and returns the Unix time in milliseconds at which each member expires.
    pub(super) fn member_expiries(
        &mut self,
        location: &Range<u64>,
    ) -> Result<BTreeMap<Vec<u8>, u64>, DecodeError> {
        let mut expiries = BTreeMap::new();
        self.window.position = location.start;
        while self.window.position < location.end {
            self.expect_field(&[EXPIRING_MEMBER])?;
            let member = self.string()?.into_owned();

            self.expect_field(&[MEMBER_EXPIRY_MILLIS])?;
            let text = self.string()?;
            let millis = str::from_utf8(&text).ok().and_then(|text| text.parse::<i64>().ok());
            // A time that is not positive has passed, like any other early time.
            expiries.insert(member, millis.ok_or(DecodeError::Damaged)?.max(1).unsigned_abs());
        }
        Ok(expiries)
    }

    /// Reads a record up to the field's value. Fails unless the record is a field with one of these `names`.
    fn expect_field(&mut self, names: &[&[u8]]) -> Result<(), DecodeError> {
        let [first] = self.array()?;
        require(first == opcode::PROPERTY)?;
        let name = self.string()?;
        require(names.iter().any(|known| **known == *name))
    }
}
