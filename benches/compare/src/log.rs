//! The interface of the logs that are compared.

/// A durable log.
pub trait Log: Send {
    /// Appends a batch of `count` entries. The batch is on stable storage when this returns.
    fn append(&mut self, count: u64);
    /// Drops everything written so far. This is not timed.
    fn compact(&mut self);
}

/// The value of every entry. It has no zeros and no runs, which a disk could store more cheaply.
pub fn value(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at * 31 % 251) as u8 + 1).collect()
}
