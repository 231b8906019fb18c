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

use oarlock_keyspace::encoding::{Input, length};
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

/// What [`write`] wrote; whatever is behind it stays.
pub(crate) fn read<A: Kept>(
    input: &mut Input<'_>,
    limits: Limits,
) -> Result<SessionTable<A>, String> {
    let horizon = input.u64("the horizon")?;
    let session_count = input.u64("the number of sessions")?;
    let sessions = (0..session_count).map(|_| read_session(input));
    SessionTable::from_parts(limits, horizon, sessions)
}

fn read_session<A: Kept>(input: &mut Input<'_>) -> Result<(ClientId, Session<A>), String> {
    let client = ClientId { born: input.u64("a birth")?, nonce: input.u64("a nonce")? };
    let mut session = Session::new(input.u64("a use")?, input.u64("a floor")?);
    let mut above = session.floor;
    for _ in 0..input.u32("a number of answers")? {
        let seq = input.u64("a seq")?;
        if seq < above {
            return Err(format!("seq {seq} of client {client} is out of order"));
        }
        above = seq.checked_add(1).ok_or("a seq beyond all others")?;
        let bytes = input.bytes("answers", codec::MAX_BYTES)?;
        let answers = match bytes {
            [] => None,
            bytes => Some(A::decode(bytes)?),
        };
        session.insert(seq, answers);
    }
    Ok((client, session))
}
