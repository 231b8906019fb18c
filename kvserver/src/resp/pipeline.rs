//! One client's pipeline: the commands on data that arrived together become one request to the store.
//!
//! The commands are executed and answered in order, and each fails alone. The limits of a request are
//! hidden from the client: commands that the store has postponed are sent again.
//!
//! A store at level 1 postpones nothing. So a request that writes also takes only as many commands as
//! are sure to fit, and a request that only reads is sent again from the first answer that did not fit.

use std::borrow::Cow;
use std::mem;
use std::time::Duration;

use oarlock_keyspace::commands::{CommandError, CommandId, Planned};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, Answer, Caller, Op, OpError};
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
#[derive(Clone, Debug)]
pub(super) struct StoreRequest {
    pub(super) ops: Ops,
    /// About how many bytes the operations have.
    pub(super) bytes: usize,
    /// The most bytes that their answers can have. It matters only if other clients share the request.
    pub(super) answer_bytes_max: usize,
    pub(super) sharing: Sharing,
    /// Whether the client relies on the operations being one atomic step.
    pub(super) is_transaction: bool,
    /// The client's user when its operations were admitted; `None` for the node's own operations.
    pub(super) caller: Option<Caller>,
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
    /// With no others, in a batch that may work for long.
    Turn,
}

impl Sharing {
    /// How to send operations again whose first one has got `answer`. Their first request had `self`.
    pub(super) fn after(self, answer: &Answer) -> Self {
        match answer {
            Answer::Error(OpError::NeedsTurn) => Self::Turn,
            Answer::Error(OpError::Deferred) => self,
            _ => Self::None,
        }
    }
}

/// Commands that are parsed, but not yet sent to the store.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    ops: Ops,
    commands: Commands,
    bytes: usize,
    answer_bytes_max: usize,
    writes: bool,
    caller: Option<Caller>,
}

type Commands = SmallVec<[AwaitedCommand; 8]>;

/// The command that an answer belongs to.
#[derive(Clone, Copy, Debug)]
struct AwaitedCommand {
    id: CommandId,
    /// Whether the client has turned the reply off.
    is_muted: bool,
    /// See [`write_answer`].
    receivers: u32,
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

    /// Notes the user that the first command was admitted for. Later commands go by the same users, or by newer ones.
    pub(super) fn set_caller(&mut self, caller: Option<Caller>) {
        self.caller = caller;
    }

    /// Adds a command of about `bytes`.
    pub(super) fn push(&mut self, id: CommandId, planned: Planned, bytes: usize, is_muted: bool) {
        self.bytes += bytes;
        self.answer_bytes_max = self.answer_bytes_max.saturating_add(planned.answer_bytes_max);
        self.writes |= !planned.op.is_read();
        self.ops.push(planned.op);
        self.commands.push(AwaitedCommand { id, is_muted, receivers: 0 });
    }

    /// Notes that the last command publishes a message, which has so many receivers.
    pub(super) fn set_receivers(&mut self, receivers: u32) {
        if let Some(command) = self.commands.last_mut() {
            command.receivers = receivers;
        }
    }

    /// About how much memory the commands take, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of commands.
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Empties the pipeline. Returns the request for its commands, and the state that awaits the answers.
    pub(super) fn take_request(&mut self) -> Option<(StoreRequest, SentPipeline)> {
        let Self { ops, commands, writes, bytes, answer_bytes_max, caller } = mem::take(self);
        if ops.is_empty() {
            return None;
        }

        let first_copied = ops.iter().position(Op::can_be_postponed).unwrap_or(ops.len());
        let copies = ops[first_copied..].into();
        let sharing = if writes { Sharing::Writes } else { Sharing::Reads };
        let request =
            StoreRequest { ops, bytes, answer_bytes_max, sharing, is_transaction: false, caller };
        let again = StoreRequest { ops: copies, caller: request.caller.clone(), ..request };
        Some((request, SentPipeline { commands, again, early: Vec::new(), is_unshared: false }))
    }
}

/// Commands that the store is executing.
#[derive(Debug)]
pub(super) struct SentPipeline {
    /// The commands that the client has no reply for.
    commands: Commands,
    /// The first request, with a copy of the last commands' operations: all that may be sent again.
    again: StoreRequest,
    /// For each command, the answer that it got in an earlier request. Empty unless there is one: with
    /// several groups, one group may execute a command while another postpones an earlier one.
    early: Vec<Option<Answer>>,
    /// Whether the request holds no other client's operations.
    is_unshared: bool,
}

/// The commands of a request that have no reply yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unanswered {
    pub(super) commands: usize,
    pub(super) is_any_executed: bool,
}

impl SentPipeline {
    /// The commands that have no reply, after [`answer`](Self::answer) has returned a request.
    pub(super) fn unanswered(&self) -> Unanswered {
        let is_any_executed = self.early.iter().any(Option::is_some);
        Unanswered { commands: self.commands.len(), is_any_executed }
    }

    /// The commands of the request in flight, in the order of its operations.
    pub(super) fn commands_in_flight(&self) -> impl Iterator<Item = CommandId> {
        let is_in_flight = |nth: usize| !matches!(self.early.get(nth), Some(Some(_)));
        self.commands
            .iter()
            .enumerate()
            .filter(move |(nth, _)| is_in_flight(*nth))
            .map(|it| it.1.id)
    }

    /// The operation of the command in flight at `position`, if there is a copy of it.
    pub(super) fn copy_of(&self, position: usize) -> Option<&Op> {
        let uncopied = self.commands.len() - self.again.ops.len();
        let mut in_flight = self.early.iter().enumerate().filter(|(_, early)| early.is_none());
        let nth = if self.early.is_empty() { position } else { in_flight.nth(position)?.0 };
        self.again.ops.get(nth.checked_sub(uncopied)?)
    }

    /// Writes the same error as the reply to every command that has not been executed.
    pub(super) fn fail(
        self,
        error: &CommandError,
        took: Duration,
        stats: &Stats,
        writer: &mut Writer<'_>,
    ) {
        for (nth, command) in self.commands.iter().enumerate() {
            if let Some(Some(answer)) = self.early.get(nth) {
                command.reply(answer, took, stats, writer);
                continue;
            }
            stats.count_call(command.id, took, Some(error.code()));
            if !command.is_muted {
                writer.error(error);
            }
        }
    }

    /// Writes the replies. If some commands must be sent again, returns a request for these.
    pub(super) fn answer(
        mut self,
        answers: &[Answer],
        took: Duration,
        stats: &Stats,
        writer: &mut Writer<'_>,
    ) -> Option<(StoreRequest, Self)> {
        let answers = with_early(answers, mem::take(&mut self.early));
        let (finals, rest) = answers.split_at(self.count_final(&answers));
        // A buffer that grew with each value would copy the earlier ones again and again.
        let lens = finals.iter().zip(&self.commands).map(|(answer, it)| it.value_bytes(answer));
        writer.out.reserve(lens.sum());
        for (answer, command) in finals.iter().zip(self.commands.drain(..finals.len())) {
            command.reply(answer, took, stats, writer);
        }

        let sharing = self.again.sharing.after(rest.first()?);
        self.is_unshared = matches!(sharing, Sharing::None | Sharing::Turn);
        let answered_copies = self.again.ops.len() - rest.len();
        self.again.ops.drain(..answered_copies);

        // All later reads are sent again, so that none sees an older state than an earlier one.
        let only_reads = self.again.sharing == Sharing::Reads;
        let is_repeated = |answer: &Answer| only_reads || answer.is_postponed();
        self.early =
            rest.iter().map(|answer| (!is_repeated(answer)).then(|| answer.clone())).collect();

        let repeated = self.again.ops.iter().zip(rest).filter(|(_, answer)| is_repeated(answer));
        let ops = repeated.map(|(op, _)| op.clone()).collect();
        let caller = self.again.caller.clone();
        Some((StoreRequest { ops, sharing, caller, ..self.again }, self))
    }

    /// How many of the answers are final.
    ///
    /// A read that did not fit may fit in a request with fewer operations in front of it. Only the
    /// first read of an unshared request has had all the room there is.
    fn count_final(&self, answers: &[Answer]) -> usize {
        let may_fit_later = |nth: usize, answer: &Answer| {
            let had_all_room = self.is_unshared && nth == 0;
            let did_not_fit = matches!(answer, Answer::Error(OpError::AnswerTooLarge));
            self.again.sharing == Sharing::Reads && did_not_fit && !had_all_room
        };
        let is_final = |(nth, answer): &(usize, &Answer)| {
            !answer.is_postponed() && !may_fit_later(*nth, answer)
        };
        answers.iter().enumerate().take_while(is_final).count()
    }
}

impl AwaitedCommand {
    /// About how long the reply is, if it is a value or is encoded already. Otherwise 0.
    fn value_bytes(self, answer: &Answer) -> usize {
        match answer {
            _ if self.is_muted => 0,
            Answer::Bytes(value) => value.len() + ANSWER_ITEM_BYTES,
            Answer::Reply(encoded) => encoded.len(),
            _ => 0,
        }
    }

    fn reply(self, answer: &Answer, took: Duration, stats: &Stats, writer: &mut Writer<'_>) {
        stats.count_call(self.id, took, error_code_of(answer));
        if !self.is_muted {
            write_answer(answer, self.receivers, writer);
        }
    }
}

/// Writes an answer. If its command has published a message to `receivers`, that number is the reply.
pub(super) fn write_answer(answer: &Answer, receivers: u32, writer: &mut Writer<'_>) {
    if receivers > 0 && error_code_of(answer).is_none() {
        writer.integer(receivers.into());
    } else {
        writer.answer(answer);
    }
}

/// One answer for each command: its `early` one, or else the next of `answers`.
fn with_early(answers: &[Answer], early: Vec<Option<Answer>>) -> Cow<'_, [Answer]> {
    if early.is_empty() {
        return answers.into();
    }
    let mut answers = answers.iter().cloned();
    early.into_iter().filter_map(|early| early.or_else(|| answers.next())).collect()
}

/// The code under which `INFO` counts an answer, if the answer is an error.
pub(super) fn error_code_of(answer: &Answer) -> Option<&str> {
    match answer {
        Answer::Error(error) => Some(error.code()),
        Answer::Reply(encoded) => {
            let line = str::from_utf8(encoded.strip_prefix(b"-")?.trim_ascii_end()).ok()?;
            line.split(' ').next()
        }
        _ => None,
    }
}
