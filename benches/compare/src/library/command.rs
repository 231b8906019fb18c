//! The commands and the state machine that all systems replicate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of a small value in a key-value store.
pub const COMMAND_BYTES: usize = 256;

/// The answer to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The number of the command.
    pub number: u64,
    /// How many commands have been applied, including this one.
    pub count: u64,
}

/// A command: its number, padded to [`COMMAND_BYTES`].
pub fn command(number: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(COMMAND_BYTES);
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.resize(COMMAND_BYTES, 7);
    bytes
}

/// The state: the count of applied commands, and a digest of their numbers in order.
pub struct Tally {
    count: u64,
    digest: u64,
    applied: Arc<Applied>,
}

/// A copy of the state for other threads. It is exact while no command is being applied.
#[derive(Debug, Default)]
pub struct Applied {
    count: AtomicU64,
    digest: AtomicU64,
}

impl Tally {
    /// An empty state that publishes itself to `applied`.
    pub fn new(applied: Arc<Applied>) -> Self {
        Self { count: 0, digest: 0, applied }
    }

    /// Applies a command.
    pub fn apply(&mut self, command: &[u8]) -> Answer {
        assert_eq!(command.len(), COMMAND_BYTES, "a command arrives whole");
        let number = command.first_chunk().expect("a command begins with its number");
        let number = u64::from_le_bytes(*number);
        self.count += 1;
        self.digest = (self.digest ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(17);
        self.applied.digest.store(self.digest, Ordering::Relaxed);
        self.applied.count.store(self.count, Ordering::Release);
        Answer { number, count: self.count }
    }

    /// The state as bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        [self.count.to_le_bytes(), self.digest.to_le_bytes()].concat()
    }

    /// Restores the state from [`Self::to_bytes`]. Returns `false` if the bytes have another length.
    pub fn restore(&mut self, bytes: &[u8]) -> bool {
        let (numbers, rest) = bytes.as_chunks();
        let &[count, digest] = numbers else { return false };
        self.count = u64::from_le_bytes(count);
        self.digest = u64::from_le_bytes(digest);
        self.applied.digest.store(self.digest, Ordering::Relaxed);
        self.applied.count.store(self.count, Ordering::Release);
        rest.is_empty()
    }
}

impl Applied {
    /// How many commands were applied.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// A digest of the applied commands, which depends on their order.
    pub fn digest(&self) -> u64 {
        self.digest.load(Ordering::Relaxed)
    }
}
