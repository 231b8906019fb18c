//! The session table as bytes, and back: the part of a snapshot that says which requests were answered, and how.
//!
//! ```text
//! u64  the table's horizon
//! u64  number of sessions, then for each, by client:
//!        u64 born, u64 nonce, u64 last_used, u64 floor
//!        u32 number of answers, then for each, by number:
//!          u64 seq, u32 length, the answer, encoded (length 0: only the fact is kept)
//! ```

use std::io::{self, Write};

use oarlock_rpc::codec;

use crate::sessions::table::{ClientId, Kept, Limits, Session, SessionTable, Sessions};

/// Writes the table, and returns how many bytes that took.
pub(crate) fn write<A: Kept>(
    out: &mut dyn Write,
    horizon: u64,
    sessions: &Sessions<A>,
) -> io::Result<usize> {
    let mut piece = Vec::new();
    put(&mut piece, [horizon, sessions.len() as u64]);
    let mut written = 0;
    for (client, session) in sessions {
        put(&mut piece, [client.born, client.nonce, session.last_used, session.floor]);
        piece.extend(length(session.answers.len()));
        for (seq, answers) in &session.answers {
            put(&mut piece, [*seq]);
            let answers = answers.as_ref().map(A::encode).unwrap_or_default();
            piece.extend(length(answers.len()));
            piece.extend(answers);
        }
        out.write_all(&piece)?;
        written += piece.len();
        piece.clear();
    }
    out.write_all(&piece)?;
    Ok(written + piece.len())
}

fn put<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    out.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
}

/// The bytes of a length or a count.
pub(crate) fn length(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("every length and count here is bounded").to_le_bytes()
}

/// Adds a number in LEB128: seven bits a byte, the lowest first.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// The bytes not yet read.
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    pub(crate) fn array<const N: usize>(&mut self, what: &str) -> Result<[u8; N], String> {
        let (head, rest) = self.0.split_first_chunk().ok_or_else(|| format!("no {what} left"))?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn u64(&mut self, what: &str) -> Result<u64, String> {
        self.array(what).map(u64::from_le_bytes)
    }

    /// What [`put_varint`] wrote.
    pub(crate) fn varint(&mut self, what: &str) -> Result<u64, String> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array(what)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(format!("a {what} of more than 64 bits"))
    }

    fn u32(&mut self, what: &str) -> Result<u32, String> {
        self.array(what).map(u32::from_le_bytes)
    }

    /// A length and so many bytes, at most `limit`.
    pub(crate) fn bytes(&mut self, what: &str, limit: usize) -> Result<&'a [u8], String> {
        let len = self.u32(what)? as usize;
        if len > limit {
            return Err(format!("{what} of {len} bytes, more than the {limit} allowed"));
        }
        let taken = self.0.split_at_checked(len);
        let (bytes, rest) = taken.ok_or_else(|| format!("{what} of {len} bytes is cut"))?;
        self.0 = rest;
        Ok(bytes)
    }

    /// What [`write`] wrote; whatever is behind it stays.
    pub(crate) fn session_table<A: Kept>(
        &mut self,
        limits: Limits,
    ) -> Result<SessionTable<A>, String> {
        let horizon = self.u64("the horizon")?;
        let session_count = self.u64("the number of sessions")?;
        let sessions = (0..session_count).map(|_| self.session());
        SessionTable::from_parts(limits, horizon, sessions)
    }

    fn session<A: Kept>(&mut self) -> Result<(ClientId, Session<A>), String> {
        let client = ClientId { born: self.u64("a birth")?, nonce: self.u64("a nonce")? };
        let mut session = Session::new(self.u64("a use")?, self.u64("a floor")?);
        let mut above = session.floor;
        for _ in 0..self.u32("a number of answers")? {
            let seq = self.u64("a seq")?;
            if seq < above {
                return Err(format!("seq {seq} of client {client} is out of order"));
            }
            above = seq.checked_add(1).ok_or("a seq beyond all others")?;
            let bytes = self.bytes("answers", codec::MAX_BYTES)?;
            let answers = match bytes {
                [] => None,
                bytes => Some(A::decode(bytes)?),
            };
            session.insert(seq, answers);
        }
        Ok((client, session))
    }
}
