//! The digest of a state: a 128-bit hash that is equal at all peers that have the same state.
//!
//! The hash function is SipHash-1-3. It detects accidental differences, and is no defence against a
//! malicious peer. Peers of different releases compare their digests, so the way in which a digest
//! is computed must never change.

use std::fmt;
use std::hash::Hasher as _;
use std::io::{self, Write};

use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128 as _, SipHasher13};

/// The number of bytes that are hashed between two opportunities to pause.
const STEP_BYTES: u64 = 256 << 10;

/// Each call of [`Digester::pace`] counts as this many bytes, to account for the overhead of small
/// records.
const BYTES_PER_CALL: u64 = 32;

/// A read-only view of the state of a [`StateMachine`](crate::StateMachine) at one moment. Another thread computes the
/// digest of the view while the state machine goes on applying commands.
pub trait StateView: Send + 'static {
    /// Feeds the whole state to `digester`. Equal states must feed it the same data, even if one of the states was
    /// restored from a snapshot. This must also hold across all builds of the program that run in one cluster.
    ///
    /// An error from `digester` must be returned. An error of the kind
    /// [`io::ErrorKind::InvalidData`] means that the state is damaged.
    fn digest(self: Box<Self>, digester: &mut Digester<'_>) -> io::Result<()>;
}

/// A state that is already serialised in memory.
impl StateView for Vec<u8> {
    fn digest(self: Box<Self>, digester: &mut Digester<'_>) -> io::Result<()> {
        self.chunks(STEP_BYTES as usize).try_for_each(|piece| {
            digester.write_all(piece)?;
            digester.pace()
        })
    }
}

/// The digest of a state. It is shown as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Digest([u8; 16]);

impl Digest {
    /// Digests `view` on this thread, without a pause. Use it to test that a restored state has the
    /// digest of the original.
    pub fn of(view: Box<dyn StateView>) -> io::Result<Self> {
        Self::paced(view, &mut |_| true)
    }

    /// Like [`of`](Self::of), but periodically calls `goes_on` with the number of bytes since the
    /// last call. The callback may sleep, and returns false to cancel the digest.
    pub(crate) fn paced(
        view: Box<dyn StateView>,
        goes_on: &mut dyn FnMut(u64) -> bool,
    ) -> io::Result<Self> {
        let mut digester = Digester { ordered: SipHasher13::new(), sum: 0, step_bytes: 0, goes_on };
        view.digest(&mut digester)?;

        digester.ordered.write(&digester.sum.to_le_bytes());
        Ok(Self(digester.ordered.finish128().as_u128().to_be_bytes()))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// Computes a [`Digest`] from two kinds of input: a stream of bytes that is [written](Write) to it, whose order
/// matters, and records that are [added](Self::add) to it, whose order does not.
pub struct Digester<'a> {
    ordered: SipHasher13,
    /// The sum of the records' hashes.
    sum: u128,
    /// The bytes since the last chance to pause.
    step_bytes: u64,
    goes_on: &'a mut dyn FnMut(u64) -> bool,
}

impl Digester<'_> {
    /// Adds one record, which consists of these `pieces` without anything between them. The order of
    /// the records does not matter, so they may come from a hash map.
    pub fn add(&mut self, pieces: &[&[u8]]) {
        let mut hasher = SipHasher13::new();
        for piece in pieces {
            hasher.write(piece);
            self.step_bytes += piece.len() as u64;
        }
        self.sum = self.sum.wrapping_add(hasher.finish128().as_u128());
    }

    /// Throttles the computation of the digest by sleeping now and then, so that most of the CPU remains available for
    /// clients. Call it after each record of a large state. Returns an error if the digest has been cancelled.
    pub fn pace(&mut self) -> io::Result<()> {
        self.step_bytes += BYTES_PER_CALL;
        if self.step_bytes < STEP_BYTES || (self.goes_on)(std::mem::take(&mut self.step_bytes)) {
            return Ok(());
        }
        Err(io::Error::other("this digest is no longer wanted"))
    }
}

impl Write for Digester<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.ordered.write(bytes);
        self.step_bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
