//! Derives the keyspace hits and misses of `INFO` from the replies to reads.
//!
//! The node to which the client is connected does the counting, so a read counts once, whichever nodes execute it. That
//! node sees only the reply. A null or empty reply therefore counts as a miss even if the key exists, as for a missing
//! field of a hash.

use std::sync::LazyLock;

use oarlock_keyspace::commands::{CommandId, Flag, Group, Keys};
use oarlock_keyspace::{Answer, Op};

use crate::resp::commands::context::Command;
use crate::resp::commands::table::COMMANDS;

/// How the replies of a command show a missing key.
#[derive(Clone, Copy, Debug)]
enum Miss {
    /// The command is no read of keys.
    NotCounted,
    /// The reply is null or empty.
    Nothing,
    /// The reply is this one.
    Reply(&'static [u8]),
    /// The reply has a null for each missing key.
    NullItem,
    /// The reply is the number of keys that exist.
    Count,
}

/// Indexed by [`CommandId`].
static MISSES: LazyLock<Vec<Miss>> =
    LazyLock::new(|| COMMANDS.rows().iter().map(miss_of).collect());

fn miss_of(command: &Command) -> Miss {
    let reads_keys = command.has(Flag::ReadOnly)
        && command.keys != Keys::None
        && command.group != Group::Scripting;
    match command.name {
        "mget" => Miss::NullItem,
        "exists" | "touch" => Miss::Count,
        "type" => Miss::Reply(b"+none\r\n"),
        "ttl" | "pttl" | "expiretime" | "pexpiretime" => Miss::Reply(b":-2\r\n"),
        "strlen" | "llen" | "hlen" | "scard" | "zcard" | "xlen" => Miss::Reply(b":0\r\n"),
        "getex" | "getdel" | "getset" => Miss::Nothing,
        _ if reads_keys => Miss::Nothing,
        _ => Miss::NotCounted,
    }
}

/// The hits and the misses of `command`, which has got `answer`. `op` finds its operation.
pub(super) fn hits_and_misses<'a>(
    command: CommandId,
    answer: &Answer,
    op: impl FnOnce() -> Option<&'a Op>,
) -> (u64, u64) {
    const HIT: (u64, u64) = (1, 0);
    const MISS: (u64, u64) = (0, 1);

    let miss = MISSES[usize::from(command)];
    if matches!(miss, Miss::NotCounted) {
        return (0, 0);
    }
    let reply: &[u8] = match answer {
        Answer::Bytes(_) => return HIT,
        Answer::Nil => return MISS,
        Answer::Reply(reply) if !reply.starts_with(b"-") => reply,
        _ => return (0, 0),
    };

    match miss {
        Miss::Nothing if is_nothing(reply) => MISS,
        Miss::Reply(missing) if reply == missing => MISS,
        Miss::NullItem => count_items(reply),
        Miss::Count => {
            let Some(Op::Command { words, .. }) = op() else { return (0, 0) };
            let hits = split_header(reply).and_then(|(number, _)| number).unwrap_or(0);
            (hits, (words.len() as u64 - 1).saturating_sub(hits))
        }
        _ => HIT,
    }
}

fn is_nothing(reply: &[u8]) -> bool {
    matches!(reply, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n" | b"*0\r\n" | b"%0\r\n" | b"~0\r\n")
}

/// The numbers of byte strings and of nulls in an encoded array of these.
fn count_items(reply: &[u8]) -> (u64, u64) {
    let mut rest = split_header(reply).map_or(&[][..], |(_, items)| items);
    let mut strings = 0;
    let mut nulls = 0;
    while let Some((len, after)) = split_header(rest) {
        rest = after;
        if let Some(len) = len {
            strings += 1;
            rest = rest.get(len as usize + "\r\n".len()..).unwrap_or_default();
        } else {
            nulls += 1;
        }
    }
    (strings, nulls)
}

/// The number in the first line of an encoded value, unless the value is null, and the bytes after
/// that line.
fn split_header(encoded: &[u8]) -> Option<(Option<u64>, &[u8])> {
    let end = encoded.iter().position(|byte| *byte == b'\r')?;
    let number = str::from_utf8(encoded.get(1..end)?).ok()?.parse().ok();
    Some((number, encoded.get(end + "\r\n".len()..)?))
}
