//! Stores the pieces of a request that is too large for one log entry.
//!
//! The pieces are stored as records, so a snapshot taken between two of them includes the earlier ones. A keyspace
//! holds the pieces of at most one request.

use super::Keyspace;
use crate::bytes::{Bytes, LogEntry};
use crate::key::{Key, Kind, PIECES, Value, space_begin};

impl Keyspace {
    /// Stores the `nth` piece of the request with the id `upload`. Piece 0 discards the pieces of any other request.
    ///
    /// Returns false, and stores nothing, if a later piece does not directly follow the last stored piece of the same
    /// request.
    pub fn add_piece(&mut self, upload: u64, nth: u32, bytes: &[u8], entry: LogEntry<'_>) -> bool {
        let key_of = |nth: u32| {
            Key::at(space_begin(PIECES) + u64::from(nth), (&upload.to_le_bytes()).into())
        };
        if nth == 0 {
            self.drop_pieces();
        } else if self.tree.counted()[PIECES].records != u64::from(nth)
            || self.tree.get(&key_of(nth - 1)).is_none()
        {
            return false;
        }
        let bytes = Bytes::in_entry(bytes, entry);
        self.write_internal(&key_of(nth), Some(Value::new(Kind::String, bytes, None)));
        true
    }

    /// Removes the pieces, and returns their request.
    pub fn take_pieces(&mut self) -> Vec<u8> {
        let records = self.tree.iter_from(space_begin(PIECES));
        let pieces: Vec<&[u8]> = records.filter_map(|record| Some(record.value?.bytes)).collect();
        let request = pieces.concat();
        self.drop_pieces();
        request
    }

    /// Whether pieces of an incomplete request are stored.
    pub fn has_pieces(&self) -> bool {
        self.tree.counted()[PIECES].records > 0
    }

    /// Removes the pieces, if there are any.
    pub fn drop_pieces(&mut self) {
        if self.has_pieces() {
            self.tree.clear(PIECES);
        }
    }
}
