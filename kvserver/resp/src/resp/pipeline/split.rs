//! Splits a multi-key read, delete or `MSET` into one *part* for each hash slot, and merges the parts' replies.
//!
//! A transaction of cache commands can be split too. Its parts are those of its commands, and the parts of each slot
//! form a transaction of their own. Otherwise an `EXPIRE` could extend an old value whose replacement was refused.
//!
//! The parts join the client's pipeline as ordinary commands. The router therefore sends them in parallel, with one
//! request to each group, and the nodes need not know that they belong together.
//!
//! The split cannot be left to the router, because a group may postpone one part while another group executes its own.
//! Only the pipeline can then resend just the postponed part, in order with the client's other commands. Resending the
//! whole command would delete some keys twice, and could undo a later write of the same client.

use std::collections::{BTreeMap, VecDeque};

use oarlock_keyspace::commands::{CommandError, CommandId};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Answer, Bytes, Op, OpError, Protocol, SizeLimits, key_slot, keys_of};

/// The commands that can be split, and how their replies are merged.
const SPLITTABLE: [(&str, Merge); 6] = [
    ("mget", Merge::Values),
    ("exists", Merge::Sum),
    ("touch", Merge::Sum),
    ("del", Merge::Sum),
    ("unlink", Merge::Sum),
    ("mset", Merge::First),
];

/// The single-key commands that a split transaction may contain, besides those above. They are what a cache needs. A
/// queue's transactions depend on their atomicity, and contain other commands, so they are never split.
const CACHE_COMMANDS: [&str; 6] = ["get", "set", "setex", "psetex", "expire", "pexpire"];

/// The start of the error that says that a write may have been executed.
const UNKNOWN_RESULT: &[u8] = b"-UNKNOWNRESULT ";

#[derive(Clone, Copy, Debug)]
enum Merge {
    /// Each reply is an array with one item for each key.
    Values,
    /// Each reply is a number.
    Sum,
    /// All replies are the same, or there is only one.
    First,
}

/// How the keys of one command are distributed over its parts.
#[derive(Debug)]
struct Layout {
    merge: Merge,
    /// For each key of the command, the index of its part.
    part_of_key: Vec<usize>,
    part_count: usize,
}

/// What was split.
#[derive(Debug)]
enum Shape {
    Command(Layout),
    /// There is one layout for each command, and one origin for each part.
    Transaction {
        layouts: Vec<Layout>,
        origins: Vec<Origin>,
    },
}

/// Where a part of a transaction comes from.
#[derive(Debug)]
struct Origin {
    slot: u16,
    /// The position of the part before the parts were sorted by slot.
    index: usize,
}

/// A command or a transaction that was split, and the replies that its parts have got so far.
#[derive(Debug)]
pub(in crate::resp) struct SplitCommand {
    /// The command that gets the merged reply. For a transaction, that is `EXEC`.
    id: CommandId,
    shape: Shape,
    writes: bool,
    /// Whether a part may have changed keys. `replies` cannot tell, because a reply that is too long is replaced by an
    /// error.
    may_have_written: bool,
    part_count: usize,
    /// The encoded replies to the first parts, and their total size.
    replies: Vec<Bytes>,
    gathered_bytes: usize,
    gathered_bytes_max: usize,
}

/// The operations that are executed in place of a [`SplitCommand`], each with the command that it is a part of.
pub(in crate::resp) type Parts = Vec<(CommandId, Op)>;

/// The split commands of a pipeline that have no reply yet, in order.
#[derive(Debug, Default)]
pub(super) struct SplitCommands(VecDeque<SplitCommand>);

/// Whether the command with this name can be split.
pub(in crate::resp) fn is_splittable(name: &str) -> bool {
    merge_of(name).is_some()
}

/// Whether a transaction that contains the command with this name can be split.
pub(in crate::resp) fn is_splittable_in_transaction(name: &str) -> bool {
    is_splittable(name) || CACHE_COMMANDS.contains(&name)
}

/// Whether the command is an `MSET` whose last key has no value. `arguments` begins with the command's name.
pub(in crate::resp) fn lacks_last_value(name: &str, arguments: &[Bytes]) -> bool {
    name == "mset" && arguments.len().is_multiple_of(2)
}

fn merge_of(name: &str) -> Option<Merge> {
    SPLITTABLE.iter().find(|(it, _)| *it == name).map(|(_, merge)| *merge)
}

impl Layout {
    /// Splits `op`, which carries the command `name`, into one operation for each slot. Returns `None` if the command
    /// cannot be split.
    fn split(name: &str, op: &Op) -> Option<(Self, Vec<Op>)> {
        if CACHE_COMMANDS.contains(&name) {
            let layout = Self { merge: Merge::First, part_of_key: vec![0], part_count: 1 };
            return Some((layout, vec![op.clone()]));
        }

        let merge = merge_of(name)?;
        let &Op::Command { db: 0, protocol, writes, ref words } = op else { return None };
        let (command, arguments) = words.split_first()?;
        // Each key of `MSET` is followed by its value. In the other commands, all arguments are keys.
        let words_per_key = if name == "mset" { 2 } else { 1 };
        if arguments.is_empty() || !arguments.len().is_multiple_of(words_per_key) {
            return None;
        }

        let mut parts: Vec<Vec<Bytes>> = Vec::new();
        let mut part_of_slot = BTreeMap::new();
        let mut part_of_key = Vec::with_capacity(arguments.len() / words_per_key);
        for words in arguments.chunks(words_per_key) {
            let part = *part_of_slot.entry(key_slot(&words[0])).or_insert_with(|| {
                parts.push(vec![command.clone()]);
                parts.len() - 1
            });
            parts[part].extend_from_slice(words);
            part_of_key.push(part);
        }

        let layout = Self { merge, part_of_key, part_count: parts.len() };
        let ops = parts.into_iter().map(|words| Op::Command { db: 0, protocol, writes, words });
        Some((layout, ops.collect()))
    }

    /// Appends the command's reply to `out`, given the `replies` of its parts. Returns `None` if one is malformed.
    fn merge(&self, replies: &[Bytes], out: &mut Vec<u8>) -> Option<()> {
        match self.merge {
            Merge::Values => self.merge_values(replies, out)?,
            Merge::Sum => {
                let sum = replies.iter().map(|it| split_line(it)?.0).sum::<Option<i64>>()?;
                out.extend_from_slice(format!(":{sum}\r\n").as_bytes());
            }
            Merge::First => out.extend_from_slice(replies.first()?),
        }
        Some(())
    }

    /// Copies the encoded items of the parts' arrays into one array, in the order of the command's keys.
    fn merge_values(&self, replies: &[Bytes], out: &mut Vec<u8>) -> Option<()> {
        let mut unread: Vec<&[u8]> =
            replies.iter().map(|it| Some(split_line(it)?.1)).collect::<Option<_>>()?;

        out.extend_from_slice(format!("*{}\r\n", self.part_of_key.len()).as_bytes());
        for &part in &self.part_of_key {
            let items = unread[part];
            // A null has a negative length in RESP2, and no length in RESP3.
            let (len, after_line) = split_line(items)?;
            let body_len =
                len.and_then(|it| usize::try_from(it).ok()).map_or(0, |it| it + "\r\n".len());
            let rest = after_line.get(body_len..)?;
            out.extend_from_slice(&items[..items.len() - rest.len()]);
            unread[part] = rest;
        }
        Some(())
    }
}

impl SplitCommand {
    /// Splits `op`, which carries the command with this `id` and `name`. Returns `None` if it cannot be split.
    /// `memory_bytes_max` is the memory budget of all clients of this process.
    pub(in crate::resp) fn from_command(
        (id, name, op): (CommandId, &str, &Op),
        memory_bytes_max: usize,
    ) -> Option<(Self, Parts)> {
        let (layout, ops) = Layout::split(name, op)?;
        let parts: Parts = ops.into_iter().map(|op| (id, op)).collect();
        Some((Self::new(id, Shape::Command(layout), &parts, memory_bytes_max), parts))
    }

    /// Like [`from_command`](Self::from_command), for the `commands` of a transaction. `id` is that of `EXEC`. The
    /// parts are sorted by slot, and keep their order within each slot.
    pub(in crate::resp) fn from_transaction<'a>(
        id: CommandId,
        commands: impl Iterator<Item = (CommandId, &'a str, &'a Op)>,
        memory_bytes_max: usize,
    ) -> Option<(Self, Parts)> {
        let mut layouts = Vec::new();
        let mut parts = Vec::new();
        for (id, name, op) in commands {
            let (layout, ops) = Layout::split(name, op)?;
            layouts.push(layout);
            for op in ops {
                let origin = Origin { slot: key_slot(keys_of(&op).first()?), index: parts.len() };
                parts.push((origin, (id, op)));
            }
        }
        parts.sort_by_key(|(origin, _)| origin.slot);

        let (origins, parts): (_, Parts) = parts.into_iter().unzip();
        Some((
            Self::new(id, Shape::Transaction { layouts, origins }, &parts, memory_bytes_max),
            parts,
        ))
    }

    fn new(id: CommandId, shape: Shape, parts: &Parts, memory_bytes_max: usize) -> Self {
        Self {
            id,
            shape,
            writes: parts.iter().any(|(_, op)| !op.is_read()),
            may_have_written: false,
            part_count: parts.len(),
            replies: Vec::new(),
            gathered_bytes: 0,
            // The parts' replies and the merged reply are in memory at the same time. With a higher
            // limit, the client would be disconnected for its memory before it reaches that limit.
            gathered_bytes_max: memory_bytes_max / 2,
        }
    }

    /// The number of parts in each of the transactions that the parts form. It is empty for a single command.
    pub(super) fn transaction_lens(&self) -> Vec<usize> {
        let Shape::Transaction { origins, .. } = &self.shape else { return Vec::new() };
        origins.chunk_by(|a, b| a.slot == b.slot).map(<[_]>::len).collect()
    }

    /// Records the result of the next part. The parts together are held to the size limits of one reply, because each
    /// group can check only its own share.
    fn record(
        &mut self,
        result: Result<&Answer, &CommandError>,
        protocol: Protocol,
        limits: &SizeLimits,
    ) {
        let reply = match result {
            Ok(Answer::Reply(reply) | Answer::Taken(reply)) => reply.clone(),
            Ok(answer) => encode(protocol, |writer| writer.answer(answer)),
            Err(error) => encode(protocol, |writer| writer.error(error)),
        };
        let is_refused = reply.starts_with(b"-") && !reply.starts_with(UNKNOWN_RESULT);
        self.may_have_written |= self.writes && !is_refused;

        let total_bytes = self.gathered_bytes + reply.len();
        let kept = if total_bytes > limits.reply_bytes {
            encode(protocol, |writer| {
                writer.error(CommandError::at_limit(OpError::AnswerTooLarge, limits));
            })
        } else if total_bytes > self.gathered_bytes_max {
            let message = format!(
                "the reply of a command across slots would exceed {} bytes (half of this gateway's memory for \
                 clients); ask for fewer keys",
                self.gathered_bytes_max
            );
            encode(protocol, |writer| writer.error(CommandError::new(message)))
        } else {
            reply
        };
        self.gathered_bytes += kept.len();
        self.replies.push(kept);
    }

    /// The reply to the whole command, once all parts have theirs.
    fn merged_reply(&self) -> Bytes {
        self.error_reply()
            .or_else(|| self.merge())
            .unwrap_or_else(|| b"-ERR a group has sent a malformed reply\r\n".into())
    }

    fn merge(&self) -> Option<Bytes> {
        let mut merged = Vec::with_capacity(self.gathered_bytes);
        match &self.shape {
            Shape::Command(layout) => layout.merge(&self.replies, &mut merged)?,
            Shape::Transaction { layouts, origins } => {
                let mut replies = self.replies.clone();
                for (origin, reply) in origins.iter().zip(&self.replies) {
                    replies[origin.index] = reply.clone();
                }

                merged.extend_from_slice(format!("*{}\r\n", layouts.len()).as_bytes());
                let mut unread = &replies[..];
                for layout in layouts {
                    layout.merge(unread.split_off(..layout.part_count)?, &mut merged)?;
                }
            }
        }
        Some(merged.into())
    }

    /// The error of the first part that has failed. Most errors tell the client that nothing was executed, so the
    /// reply is `UNKNOWNRESULT` instead if another part may have changed keys.
    fn error_reply(&self) -> Option<Bytes> {
        let error = self.replies.iter().find(|it| it.starts_with(b"-"))?;
        if !self.may_have_written {
            return Some(error.clone());
        }
        let cause = error.strip_prefix(UNKNOWN_RESULT).unwrap_or(&error[1..]);
        let summary = b"some of the keys may have been changed: ";
        Some([UNKNOWN_RESULT, summary, cause].concat().into())
    }
}

impl SplitCommands {
    pub(super) fn push(&mut self, command: SplitCommand) {
        self.0.push_back(command);
    }

    /// By how much the number of parts without a result exceeds the number of their commands.
    pub(super) fn extra_parts(&self) -> usize {
        self.0.iter().map(|it| it.part_count - it.replies.len() - 1).sum()
    }

    /// The size of the parts' replies that are kept until their command is complete. Only the first command has any.
    pub(super) fn gathered_bytes(&self) -> usize {
        self.0.front().map_or(0, |it| it.gathered_bytes)
    }

    /// Whether a command without a reply may already have changed keys.
    pub(super) fn may_have_written(&self) -> bool {
        self.0.front().is_some_and(|it| it.may_have_written)
    }

    /// Records the result of the next part. If that is the last part of its command, returns that command with its answer.
    pub(super) fn record(
        &mut self,
        result: Result<&Answer, &CommandError>,
        protocol: Protocol,
        limits: &SizeLimits,
    ) -> Option<(CommandId, Answer)> {
        let command = self.0.front_mut().expect("every part belongs to a command");
        command.record(result, protocol, limits);
        if command.replies.len() < command.part_count {
            return None;
        }
        self.0.pop_front().map(|it| (it.id, Answer::Reply(it.merged_reply())))
    }
}

fn encode(protocol: Protocol, write: impl FnOnce(&mut Writer<'_>)) -> Bytes {
    let mut out = Vec::new();
    write(&mut Writer { out: &mut out, protocol });
    out.into()
}

/// The number in the first line of an encoded value, if it has one, and the bytes after that line.
fn split_line(encoded: &[u8]) -> Option<(Option<i64>, &[u8])> {
    let end = encoded.iter().position(|byte| *byte == b'\r')?;
    let number = str::from_utf8(encoded.get(1..end)?).ok()?.parse().ok();
    Some((number, encoded.get(end + "\r\n".len()..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY_BYTES: usize = 200;

    /// The reply to the command in `line`, if its parts get these `replies`.
    fn merge(line: &str, replies: &[&str], limits: &SizeLimits) -> String {
        let words = line.split(' ').map(Bytes::from).collect();
        let name = line.split(' ').next().unwrap();
        let writes = matches!(name, "del" | "mset");
        let op = Op::Command { db: 0, protocol: Protocol::Resp3, writes, words };
        let (mut command, parts) =
            SplitCommand::from_command((0, name, &op), MEMORY_BYTES).unwrap();
        assert_eq!(parts.len(), replies.len());

        for reply in replies {
            command.record(Ok(&Answer::Reply(Bytes::from(*reply))), Protocol::Resp3, limits);
        }
        String::from_utf8(command.merged_reply().to_vec()).unwrap()
    }

    #[test]
    fn values_are_merged_in_the_order_of_the_keys_up_to_the_size_limits_of_one_reply() {
        let replies = ["*2\r\n$2\r\n\r\n\r\n$0\r\n\r\n", "*1\r\n_\r\n"];
        let mut limits = SizeLimits::FLOOR;
        let merged = merge("mget a b {a}2", &replies, &limits);
        assert_eq!(merged, "*3\r\n$2\r\n\r\n\r\n_\r\n$0\r\n\r\n");

        let long = format!("*1\r\n$60\r\n{}\r\n", "v".repeat(60));
        assert!(merge("mget a b", &[&long, &long], &limits).contains("gateway's memory"));

        limits.reply_bytes = replies[0].len();
        assert!(merge("mget a b {a}2", &replies, &limits).starts_with("-ERR "));
    }

    #[test]
    fn a_write_whose_replies_are_all_too_long_never_claims_that_nothing_was_executed() {
        let long = format!("${MEMORY_BYTES}\r\n{}\r\n", "v".repeat(MEMORY_BYTES));
        let reply = merge("mset a 1 b 2", &[&long, &long], &SizeLimits::FLOOR);
        assert!(reply.starts_with("-UNKNOWNRESULT ") && reply.contains("would exceed"), "{reply}");
    }

    #[test]
    fn the_replies_of_parts_count_as_memory_until_their_command_is_complete() {
        let words = ["mget", "a", "b"].into_iter().map(Bytes::from).collect();
        let op = Op::Command { db: 0, protocol: Protocol::Resp3, writes: false, words };
        let mut commands = SplitCommands::default();
        commands.push(SplitCommand::from_command((0, "mget", &op), MEMORY_BYTES).unwrap().0);

        let reply = "*1\r\n$5\r\nvalue\r\n";
        for expected_bytes in [reply.len(), 0] {
            commands.record(Ok(&Answer::Reply(reply.into())), Protocol::Resp3, &SizeLimits::FLOOR);
            assert_eq!(commands.gathered_bytes(), expected_bytes);
        }
    }

    #[test]
    fn a_write_that_has_failed_in_part_never_claims_that_nothing_was_executed() {
        let (down, unknown) = ("-CLUSTERDOWN no leader\r\n", "-UNKNOWNRESULT no reply\r\n");
        for (line, replies, code) in [
            ("del a b", [down, down], "-CLUSTERDOWN "),
            ("del a b", [":1\r\n", down], "-UNKNOWNRESULT "),
            ("del a b", [down, unknown], "-UNKNOWNRESULT "),
            (
                "del a b",
                [":1\r\n", unknown],
                "-UNKNOWNRESULT some of the keys may have been changed",
            ),
            ("mset a 1 b 2", ["+OK\r\n", down], "-UNKNOWNRESULT "),
            ("exists a b", [":1\r\n", down], "-CLUSTERDOWN "),
        ] {
            let reply = merge(line, &replies, &SizeLimits::FLOOR);
            assert!(reply.starts_with(code), "{line}, {replies:?}: {reply}");
        }
    }
}
