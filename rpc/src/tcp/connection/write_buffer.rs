//! The bytes that one thread is writing to a socket: plain frames, or encrypted records.

use std::io::{self, ErrorKind};

use crate::tcp::encryption::halves::Sealer;
use crate::tcp::encryption::records::CLEAR_LEN_MAX;

/// The most bytes in one write, so that waiters see progress in between.
const WRITE_LEN_MAX: usize = 1 << 20;
/// The most plaintext that is encrypted at once: a whole number of records.
const SEALED_LEN_MAX: usize = 4 * CLEAR_LEN_MAX;
/// A buffer that has grown beyond this size is freed once it is empty.
const KEPT_LEN_MAX: usize = 1 << 20;

/// Frames on their way to the socket.
pub(super) struct WriteBuffer {
    frames: Vec<u8>,
    /// How many bytes of `frames` have been encrypted or, without encryption, sent.
    done: usize,
    sealing: Option<Sealing>,
}

struct Sealing {
    sealer: Sealer,
    records: Vec<u8>,
    /// How many bytes of the records are sent.
    sent: usize,
    /// The size of the records' plaintext.
    clear_len: usize,
}

impl WriteBuffer {
    /// An empty buffer, whose frames are sealed by `sealer`, if there is one.
    pub(super) fn new(sealer: Option<Sealer>) -> Self {
        let sealing =
            sealer.map(|sealer| Sealing { sealer, records: Vec::new(), sent: 0, clear_len: 0 });
        Self { frames: Vec::new(), done: 0, sealing }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.done == self.frames.len() && self.sealing.as_ref().is_none_or(Sealing::is_sent)
    }

    /// Takes all of `queue` if the buffer is empty. Returns whether there is anything to write.
    pub(super) fn refill(&mut self, queue: &mut Vec<u8>) -> bool {
        if self.is_empty() {
            self.frames.clear();
            if self.frames.capacity() > KEPT_LEN_MAX {
                self.frames = Vec::new();
            }
            self.done = 0;
            std::mem::swap(&mut self.frames, queue);
        }
        !self.is_empty()
    }

    /// Writes once. Returns how many more bytes of frames are now completely sent.
    pub(super) fn write_once(
        &mut self,
        write: impl FnOnce(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let write = |bytes: &[u8]| match write(&bytes[..bytes.len().min(WRITE_LEN_MAX)]) {
            Ok(0) => Err(ErrorKind::WriteZero.into()),
            sent => sent,
        };
        let Some(sealing) = &mut self.sealing else {
            let sent = write(&self.frames[self.done..])?;
            self.done += sent;
            return Ok(sent);
        };
        if sealing.is_sent() {
            let rest = &self.frames[self.done..];
            self.done += sealing.seal(&rest[..rest.len().min(SEALED_LEN_MAX)]);
        }
        sealing.sent += write(&sealing.records[sealing.sent..])?;
        Ok(if sealing.is_sent() { sealing.clear_len } else { 0 })
    }
}

impl Sealing {
    fn is_sent(&self) -> bool {
        self.sent == self.records.len()
    }

    /// Encrypts `frames` into records, and returns the length of `frames`.
    fn seal(&mut self, frames: &[u8]) -> usize {
        self.records.clear();
        self.sent = 0;
        self.clear_len = frames.len();
        frames.chunks(CLEAR_LEN_MAX).for_each(|piece| self.sealer.seal(piece, &mut self.records));
        frames.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_leave_in_the_order_they_came_however_few_a_write_takes() {
        let frames: Vec<u8> = (0..3 * WRITE_LEN_MAX).map(|at| (at % 251) as u8).collect();
        for step in [70_000, usize::MAX] {
            let mut buffer = WriteBuffer::new(None);
            let mut queue = frames.clone();
            let mut sent = Vec::new();
            while buffer.refill(&mut queue) {
                let write = |bytes: &[u8]| {
                    assert!(!bytes.is_empty() && bytes.len() <= WRITE_LEN_MAX);
                    let len = bytes.len().min(step);
                    sent.extend_from_slice(&bytes[..len]);
                    Ok(len)
                };
                buffer.write_once(write).unwrap();
            }
            assert!(queue.is_empty() && sent == frames, "step {step}");
        }

        let mut buffer = WriteBuffer::new(None);
        buffer.refill(&mut vec![1]);
        assert!(buffer.write_once(|_| Ok(0)).is_err(), "a socket that takes nothing is broken");
    }
}
