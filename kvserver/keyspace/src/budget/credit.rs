//! The extra budget (*credit*) that a slow command earns by processing data that existed before it began.
//!
//! A fixed budget cannot tell a command that works through a large backlog from an endless loop. The difference is that
//! the command keeps reaching existing data that it has not seen yet, and the loop does not. So each record earns
//! credit once, when the command first reads it. A record that the command has written earns none. The command's own
//! arguments earn credit too. The feature level fixes how much credit each element and each byte earns.
#![expect(clippy::disallowed_types, reason = "the hash table is only searched, never gone through")]

use std::collections::HashSet;

use crate::level::costs::Cost;

/// The credit that one element earns, such as a key or an element of a list. It is enough for a script to call about
/// eight commands, and to write four records.
const PER_ELEMENT: Cost = Cost { steps: 2000, bytes: 1024 };

/// The credit that one byte of data earns. It is enough for a script to parse the byte, and to copy and store it a few
/// times.
const PER_BYTE: Cost = Cost { steps: 3, bytes: 4 };

/// The most memory that the table takes for one record.
const SEEN_BYTES: usize = 32;

/// An amount of data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    pub(crate) elements: usize,
    pub(crate) bytes: usize,
}

impl Amount {
    pub(crate) const NOTHING: Self = Self { elements: 0, bytes: 0 };

    /// A key, of whose value `bytes` are read.
    pub(crate) fn key(bytes: usize) -> Self {
        Self { elements: 1, bytes }
    }

    pub(super) fn worth(self) -> Cost {
        Cost {
            steps: self.elements * PER_ELEMENT.steps + self.bytes * PER_BYTE.steps,
            bytes: self.elements * PER_ELEMENT.bytes + self.bytes * PER_BYTE.bytes,
        }
    }
}

/// The positions of the records that a command has read or written.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen(HashSet<u64>);

impl Seen {
    /// Adds a record, and returns whether it is new. Once the set has reached `bytes_max`, no record counts as new.
    pub(super) fn insert(&mut self, position: u64, bytes_max: usize) -> bool {
        self.0.len() < bytes_max / SEEN_BYTES && self.0.insert(position)
    }
}
