//! What `MONITOR` shows only once a transaction is executed.

use oarlock_keyspace::Bytes;

/// The lines for monitors of a transaction that has not been executed.
#[derive(Default)]
pub(super) struct UnshownLines {
    pub(super) lines: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl UnshownLines {
    pub(super) fn add(&mut self, line: Option<Bytes>) {
        self.bytes += line.as_ref().map_or(0, |line| line.len());
        self.lines.extend(line);
    }
}
