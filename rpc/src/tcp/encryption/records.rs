//! Encrypted, authenticated records. A record is a two-byte length and that many bytes, of which
//! the last 16 are the authentication tag.
//!
//! Both sides count the records and use the count as the nonce, so no record can be dropped,
//! repeated or reordered unnoticed.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use snow::StatelessTransportState;

const TAG_LEN: usize = 16;
const LENGTH_LEN: usize = 2;
/// The most plaintext in one record.
pub(crate) const CLEAR_LEN_MAX: usize = u16::MAX as usize - TAG_LEN;
/// Room for two of the longest records, so that one read may bring several.
const BUFFER_LEN: usize = 2 * (LENGTH_LEN + u16::MAX as usize);

/// Encrypts the bytes that one side sends.
pub(crate) struct Sealer {
    keys: Arc<StatelessTransportState>,
    /// The number of the next record.
    next: u64,
}

impl Sealer {
    pub(crate) fn new(keys: Arc<StatelessTransportState>) -> Self {
        Self { keys, next: 0 }
    }

    /// Encrypts `clear`, at most [`CLEAR_LEN_MAX`] bytes, and appends the record to `records`.
    pub(crate) fn seal(&mut self, clear: &[u8], records: &mut Vec<u8>) {
        let len = u16::try_from(clear.len() + TAG_LEN).expect("it fits into one record");
        records.extend(len.to_le_bytes());
        let begin = records.len();
        records.resize(begin + usize::from(len), 0);
        let sealed = self.keys.write_message(self.next, clear, &mut records[begin..]);
        assert_eq!(sealed.ok(), Some(usize::from(len)), "there is room, and numbers enough");
        self.next += 1;
    }
}

/// Decrypts the records of the other side.
pub(crate) struct Opener {
    keys: Arc<StatelessTransportState>,
    next: u64,
    /// The received records. Those before `start` have been decrypted.
    sealed: Vec<u8>,
    start: usize,
    end: usize,
}

impl Opener {
    pub(crate) fn new(keys: Arc<StatelessTransportState>) -> Self {
        Self { keys, next: 0, sealed: vec![0; BUFFER_LEN], start: 0, end: 0 }
    }

    /// Reads and verifies the first record from the connecting side, which is empty. It proves that
    /// this side has the connection's keys, and is not replaying a recorded handshake.
    pub(crate) fn read_proof(&mut self, source: &mut impl Read) -> io::Result<()> {
        let mut record = [0; LENGTH_LEN + TAG_LEN];
        source.read_exact(&mut record)?;
        let len = self.keys.read_message(self.next, &record[LENGTH_LEN..], &mut []);
        self.next += 1;
        if len == Ok(0) { Ok(()) } else { Err(tampered()) }
    }

    /// Reads records from `source` and decrypts them into `into`, which must have room for the
    /// longest record. Returns 0 at the end of the stream.
    pub(crate) fn read(&mut self, source: &mut impl Read, into: &mut [u8]) -> io::Result<usize> {
        assert!(into.len() >= CLEAR_LEN_MAX, "{} bytes are no room for a record", into.len());
        loop {
            let opened = self.open_records(into)?;
            if opened > 0 {
                return Ok(opened);
            }
            self.sealed.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            match source.read(&mut self.sealed[self.end..])? {
                0 if self.end == 0 => return Ok(0),
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                len => self.end += len,
            }
        }
    }

    /// Decrypts the complete records, as many as fit in `into`.
    fn open_records(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut opened = 0;
        while let Some((length, records)) =
            self.sealed[self.start..self.end].split_first_chunk::<LENGTH_LEN>()
        {
            let len = usize::from(u16::from_le_bytes(*length));
            let Some(record) = records.get(..len) else { break };
            let clear_len = len.checked_sub(TAG_LEN).ok_or_else(tampered)?;
            let Some(clear) = into[opened..].get_mut(..clear_len) else { break };
            self.keys.read_message(self.next, record, clear).map_err(|_| tampered())?;
            opened += clear_len;
            self.next += 1;
            self.start += LENGTH_LEN + len;
        }
        Ok(opened)
    }
}

fn tampered() -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        "an encrypted record failed its integrity check: it was changed in transit, or never encrypted",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tcp::encryption::Keys;

    /// A source that gives at most so many bytes at a time.
    struct Dribble<'a>(&'a [u8], usize);

    impl Read for Dribble<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            let len = into.len().min(self.1);
            self.0.read(&mut into[..len])
        }
    }

    fn open(opener: &mut Opener, sealed: &[u8], step: usize, room: usize) -> io::Result<Vec<u8>> {
        let (mut source, mut clear, mut into) = (Dribble(sealed, step), Vec::new(), vec![0; room]);
        loop {
            match opener.read(&mut source, &mut into)? {
                0 => return Ok(clear),
                len => clear.extend_from_slice(&into[..len]),
            }
        }
    }

    #[test]
    fn sealed_bytes_are_opened_in_whatever_pieces_they_come() {
        for (step, room) in [(100, 70_000), (1 << 20, CLEAR_LEN_MAX), (70_000, 1 << 20)] {
            let (mut near, mut far) = Keys::pair();
            let mut records = Vec::new();
            let mut said = Vec::new();
            for len in [1, 0, 500, 17, CLEAR_LEN_MAX, 3, 40_000] {
                let clear: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
                near.sealer.seal(&clear, &mut records);
                said.extend(clear);
            }
            assert!(open(&mut far.opener, &records, step, room).unwrap() == said, "{step} {room}");
        }
    }

    #[test]
    fn records_that_are_changed_cut_off_left_out_or_repeated_are_noticed() {
        let damages: [fn(&mut Vec<Vec<u8>>); 6] = [
            |records| records[1][5] ^= 1,
            |records| records[1][0] ^= 1,
            |records| _ = records[1].pop(),
            |records| _ = records.remove(0),
            |records| records.swap(0, 1),
            |records| records[1] = records[0].clone(),
        ];
        for (nth, damage) in damages.iter().enumerate() {
            let (mut near, mut far) = Keys::pair();
            let mut records = vec![Vec::new(); 2];
            near.sealer.seal(b"one", &mut records[0]);
            near.sealer.seal(b"two", &mut records[1]);
            damage(&mut records);
            assert!(
                open(&mut far.opener, &records.concat(), 1000, 70_000).is_err(),
                "damage {nth}"
            );
        }
    }
}
