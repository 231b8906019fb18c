//! One client's pipeline: the commands on data that arrived together become one request to the store.
//!
//! The commands are executed and answered in order, and each fails alone. The limit on the size of a
//! request's answers is hidden from the client in two ways. A request that writes takes only as many
//! commands as are sure to fit. A request that only reads takes all, and is sent again from the first
//! command whose answer did not fit.

use std::mem;
use std::time::Duration;

use oarlock_keyspace::commands::{CommandError, CommandId, Planned};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{ANSWER_BYTES_MAX, Answer, Op, OpError};
use smallvec::SmallVec;

use super::server_state::Stats;

/// The operations of one client. Mostly there is one, which needs no allocation.
pub(super) type Ops = SmallVec<[Op; 1]>;

/// The most operations of a request that combines several commands.
pub(super) const COMMANDS_MAX: usize = 1024;

/// The most bytes of a request that combines several commands.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// If this many reads precede a write, they become a request of their own, and so stay out of the log.
const READS_WORTH_A_REQUEST: usize = 8;

/// One client's operations, to be executed together and in order.
#[derive(Debug)]
pub(super) struct StoreRequest {
    pub(super) ops: Ops,
    /// About how many bytes the operations have.
    pub(super) bytes: usize,
    /// The most bytes that their answers can have. It matters only if other clients share the request.
    pub(super) answer_bytes_max: usize,
    pub(super) sharing: Sharing,
    /// Whether the client relies on the operations being one atomic step.
    pub(super) is_transaction: bool,
}

/// With which other clients' operations a [`StoreRequest`] may be combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// With other reads, whatever the size of their answers. Reads that do not fit are sent again.
    Reads,
    /// With other writes, as long as all answers are sure to fit.
    Writes,
    /// With no others.
    None,
}

/// Commands that are parsed, but not yet sent to the store.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    ops: Ops,
    commands: Commands,
    bytes: usize,
    answer_bytes_max: usize,
    writes: bool,
}

type Commands = SmallVec<[AwaitedCommand; 8]>;

/// The command that an answer belongs to.
#[derive(Clone, Copy, Debug)]
struct AwaitedCommand {
    id: CommandId,
    /// Whether the client has turned the reply off.
    is_muted: bool,
}

impl Pipeline {
    /// Whether a command of about `bytes` may join the pipeline.
    pub(super) fn has_room_for(&self, planned: &Planned, bytes: usize) -> bool {
        if self.ops.is_empty() {
            return true;
        }
        let is_first_write = !self.writes && !planned.op.is_read();
        if is_first_write && self.ops.len() >= READS_WORTH_A_REQUEST {
            return false;
        }

        let only_reads = !self.writes && planned.op.is_read();
        let answer_bytes_max = self.answer_bytes_max.saturating_add(planned.answer_bytes_max);
        self.ops.len() < COMMANDS_MAX
            && self.bytes + bytes <= BYTES_MAX
            && (only_reads || answer_bytes_max <= ANSWER_BYTES_MAX)
    }

    /// Adds a command of about `bytes`.
    pub(super) fn push(&mut self, id: CommandId, planned: Planned, bytes: usize, is_muted: bool) {
        self.bytes += bytes;
        self.answer_bytes_max = self.answer_bytes_max.saturating_add(planned.answer_bytes_max);
        self.writes |= !planned.op.is_read();
        self.ops.push(planned.op);
        self.commands.push(AwaitedCommand { id, is_muted });
    }

    /// About how much memory the commands take, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Empties the pipeline. Returns the request for its commands, and the state that awaits the answers.
    pub(super) fn take_request(&mut self) -> Option<(StoreRequest, SentPipeline)> {
        let Self { ops, commands, writes, bytes, answer_bytes_max } = mem::take(self);
        if ops.is_empty() {
            return None;
        }

        let reads = if writes { Ops::new() } else { ops.clone() };
        let sharing = if writes { Sharing::Writes } else { Sharing::Reads };
        let request = StoreRequest { ops, bytes, answer_bytes_max, sharing, is_transaction: false };
        Some((request, SentPipeline { reads, commands, is_unshared: false }))
    }
}

/// Commands that the store is executing.
#[derive(Debug)]
pub(super) struct SentPipeline {
    /// A copy of the operations if all are reads, since these may have to be sent again. Otherwise empty.
    reads: Ops,
    commands: Commands,
    /// Whether the request holds no other client's operations.
    is_unshared: bool,
}

impl SentPipeline {
    /// Writes the same error as the reply to every command.
    pub(super) fn fail(
        self,
        error: &CommandError,
        took: Duration,
        stats: &Stats,
        writer: &mut Writer<'_>,
    ) {
        for command in &self.commands {
            stats.count_call(command.id, took, Some(error.code()));
            if !command.is_muted {
                writer.error(error);
            }
        }
    }

    /// Writes the replies. If the answers to some reads did not fit, returns a request for these.
    pub(super) fn answer(
        mut self,
        answers: &[Answer],
        took: Duration,
        stats: &Stats,
        writer: &mut Writer<'_>,
    ) -> Option<(StoreRequest, Self)> {
        let final_count = self.count_final(answers);
        for (answer, command) in answers.iter().zip(self.commands.drain(..final_count)) {
            stats.count_call(command.id, took, error_code_of(answer));
            if !command.is_muted {
                writer.answer(answer);
            }
        }
        if self.commands.is_empty() {
            return None;
        }

        let reads: Ops = self.reads.drain(final_count..).collect();
        let request = StoreRequest {
            ops: reads.clone(),
            bytes: 0,
            answer_bytes_max: 0,
            sharing: Sharing::None,
            is_transaction: false,
        };
        Some((request, Self { reads, commands: self.commands, is_unshared: true }))
    }

    /// How many of the answers are final.
    ///
    /// A read that did not fit may fit in a request with fewer operations in front of it. Only the
    /// first read of an unshared request has had all the room there is.
    fn count_final(&self, answers: &[Answer]) -> usize {
        if self.reads.is_empty() {
            return answers.len();
        }
        let had_all_room = usize::from(self.is_unshared);
        let did_not_fit = |answer: &Answer| *answer == Answer::Error(OpError::AnswerTooLarge);
        let first_to_resend = answers[had_all_room..].iter().position(did_not_fit);
        first_to_resend.map_or(answers.len(), |position| had_all_room + position)
    }
}

/// The code under which `INFO` counts an answer, if the answer is an error.
pub(super) fn error_code_of(answer: &Answer) -> Option<&str> {
    match answer {
        Answer::Error(_) => Some("ERR"),
        Answer::Reply(encoded) => {
            let line = str::from_utf8(encoded.strip_prefix(b"-")?.trim_ascii_end()).ok()?;
            line.split(' ').next()
        }
        _ => None,
    }
}
