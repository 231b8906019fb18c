//! The session table in a snapshot. All numbers are little-endian.
//!
//! ```text
//! u64  the table's horizon
//! u64  the number of sessions, followed by each session, in the order of the client ids:
//!        u64 born, u64 nonce, u64 last_used, u64 floor
//!        u32 the number of answers, followed by each answer, in the order of `seq`:
//!          u64 seq, u32 length, the encoded answer (length 0: the answer is not kept)
//! ```

use std::io::{self, Write};

use oarlock_rpc::codec;
use oarlock_rpc::codec::fields::{Input, length};

use crate::table::{CachedAnswer, ClientId, Limits, Session, SessionTable, Sessions};

/// Writes the table with one write for each session, and returns the number of bytes written.
pub fn write<A: CachedAnswer>(
    out: &mut dyn Write,
    horizon: u64,
    sessions: &Sessions<A>,
) -> io::Result<usize> {
    let mut piece = Vec::new();
    put_u64s(&mut piece, [horizon, sessions.len() as u64]);

    let mut written = 0;
    for (client, session) in sessions {
        put_u64s(&mut piece, [client.born, client.nonce, session.last_used, session.floor]);
        piece.extend(length(session.answers.len()));
        for (seq, answers) in &session.answers {
            put_u64s(&mut piece, [*seq]);
            let answers = answers.as_ref().map_or_default(A::encode);
            piece.extend(length(answers.len()));
            piece.extend(answers);
        }

        out.write_all(&piece)?;
        written += piece.len();
        piece.clear();
    }

    // Without any session, the table's header has not been written yet.
    out.write_all(&piece)?;
    Ok(written + piece.len())
}

fn put_u64s<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    out.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
}

/// Reads a table that [`write()`] wrote, and leaves the bytes after it in `input`.
pub fn read<A: CachedAnswer>(
    input: &mut Input<'_>,
    limits: Limits,
) -> Result<SessionTable<A>, String> {
    let horizon = input.u64("the horizon")?;
    let session_count = input.u64("the number of sessions")?;
    let sessions = (0..session_count).map(|_| read_session(input));
    SessionTable::from_parts(limits, horizon, sessions)
}

fn read_session<A: CachedAnswer>(input: &mut Input<'_>) -> Result<(ClientId, Session<A>), String> {
    let born = input.u64("a birth")?;
    let nonce = input.u64("a nonce")?;
    let last_used = input.u64("a use")?;
    let floor = input.u64("a floor")?;
    let client = ClientId { born, nonce };
    let mut session = Session::new(last_used, floor);

    let mut seq_min = floor;
    for _ in 0..input.u32("a number of answers")? {
        let seq = input.u64("a seq")?;
        if seq < seq_min {
            return Err(format!("seq {seq} of client {client} is out of order"));
        }
        seq_min = seq.checked_add(1).ok_or("a seq beyond all others")?;

        let bytes = input.bytes("answers", codec::MAX_BYTES)?;
        let answers = match bytes {
            [] => None,
            bytes => Some(A::decode(bytes)?),
        };
        session.insert(seq, answers);
    }
    Ok((client, session))
}
