//! One client's pipeline: the data commands that arrived together become one request to the store.
//!
//! The commands are executed and replied to in order, and each fails independently. If a request
//! runs out of space for results or of work budget, the store *postpones* its remaining commands:
//! it returns them unexecuted. The pipeline sends them again, so the client does not notice those
//! limits. Some of the commands may form transactions. A transaction has one reply, and fails or is
//! postponed as a whole.

pub(super) mod positions;
pub(super) mod split;
pub(super) mod transactions;

use std::borrow::Cow;
use std::time::Duration;
use std::{mem, slice};

use oarlock_keyspace::commands::{CommandError, CommandId, Planned};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{ANSWER_ITEM_BYTES, Answer, Caller, ClientFlags, Op, OpError, SizeLimits};
use smallvec::SmallVec;

use super::server_state::Stats;
use super::{Destination, Store};
use crate::mistake::NodeMistake;
use positions::Positions;
use split::{Parts, SplitCommand, SplitCommands};
use transactions::{Joined, Transactions, refusal_of};

/// The operations of one client. The common case of a single operation needs no allocation.
pub(super) type Ops = SmallVec<Op, 1>;

/// The most operations of a request that combines several commands.
pub(super) const COMMANDS_MAX: usize = 1024;

/// The most bytes of a request that combines several commands.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// If a write follows at least this many reads in a pipeline, the reads are sent as a separate
/// request. A request without writes is not appended to the log.
const READS_WORTH_A_REQUEST: usize = 8;

/// When the store postpones a pipeline's writes, they are resent a limited number at a time. This
/// is the lower bound of that number.
const REPEATED_MIN: usize = 16;

/// One client's operations, to be executed together and in order.
#[derive(Clone, Debug)]
pub(super) struct StoreRequest {
    pub(super) ops: Ops,
    /// About how many bytes the operations have.
    pub(super) bytes: usize,
    /// An upper bound on the size of their results. It matters only if other clients share the
    /// request.
    pub(super) answer_bytes_max: usize,
    pub(super) sharing: Sharing,
    /// The ranges of operations that must each be executed atomically.
    pub(super) transactions: Positions,
    /// The client's user when its operations were admitted; `None` for the node's own operations.
    pub(super) caller: Option<Caller>,
    /// The processor sets these as it sends the request.
    pub(super) flags: ClientFlags,
}

impl StoreRequest {
    /// Whether the request may be repeated.
    pub(super) fn only_reads(&self) -> bool {
        self.ops.iter().all(Op::is_read)
    }
}

/// With which other clients' operations a [`StoreRequest`] may be combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// With other reads, whatever the size of their answers. Reads that do not fit are sent again.
    Reads,
    /// With other writes.
    Writes,
    /// With no others.
    None,
    /// With no others. The request uses the slow-command slot, the leader's permission to run one
    /// long command at a time.
    SlowSlot,
}

impl Sharing {
    /// The sharing mode for resending operations, given the `answer` to the first of them and the
    /// mode `self` of their earlier request.
    pub(super) fn after(self, answer: &Answer) -> Self {
        match answer {
            Answer::Error(OpError::NeedsSlowSlot) => Self::SlowSlot,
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
    transactions: Transactions,
    splits: SplitCommands,
    bytes: usize,
    answer_bytes_max: usize,
    writes: bool,
    caller: Option<Caller>,
}

type Commands = SmallVec<AwaitedCommand, 8>;

/// The command that an answer belongs to.
#[derive(Clone, Copy, Debug)]
struct AwaitedCommand {
    id: CommandId,
    /// Whether the client has turned the reply off.
    is_muted: bool,
    /// Whether this is one part of a [`SplitCommand`].
    is_part: bool,
    /// See [`write_answer`].
    receivers: u32,
}

impl Pipeline {
    /// Whether a command of about `bytes` may join the pipeline.
    pub(super) fn has_room_for(&self, planned: &Planned, bytes: usize, store: &dyn Store) -> bool {
        if self.ops.is_empty() {
            return true;
        }
        // The pipeline ends with a reply that is being held back, such as that to `CLIENT CACHING`.
        // Only a transaction can be appended after such a reply.
        if self.transactions.open.count > 0 {
            return false;
        }
        let is_first_write = !self.writes && !planned.op.is_read();
        if is_first_write && self.ops.len() >= READS_WORTH_A_REQUEST {
            return false;
        }

        self.ops.len() < COMMANDS_MAX
            && self.bytes + bytes <= BYTES_MAX
            && (self.transactions.joined.is_empty()
                || self.is_of_same_group(slice::from_ref(&planned.op), store))
    }

    /// Whether one group executes `ops` and all commands so far. A pipeline with a transaction stays within
    /// one group, so that the transaction is executed after all commands before it, and before all later ones.
    /// A split transaction is an exception, so it has its pipeline to itself.
    pub(super) fn is_of_same_group(&self, ops: &[Op], store: &dyn Store) -> bool {
        if self.transactions.is_split() {
            return false;
        }
        let group = store.destination_of(ops);
        let compared =
            if self.transactions.joined.is_empty() { &self.ops[..] } else { &self.ops[..1] };
        group != Destination::SeveralGroups
            && (compared.is_empty() || store.destination_of(compared) == group)
    }

    /// Whether a transaction of this many operations and bytes may join the pipeline.
    pub(super) fn has_room_for_transaction(&self, ops: usize, bytes: usize) -> bool {
        self.ops.len() + ops <= COMMANDS_MAX && self.bytes + bytes <= BYTES_MAX
    }

    /// Holds back the reply to a `MULTI` or to a queued command until the earlier commands have
    /// been replied to.
    pub(super) fn hold_reply(&mut self, reply: &[u8]) {
        self.bytes += reply.len();
        self.transactions.open.bytes.extend_from_slice(reply);
        self.transactions.open.count += 1;
    }

    /// Makes one transaction of the last `ops` commands, which take `bytes` and `answer_bytes_max` together.
    pub(super) fn end_transaction(&mut self, ops: usize, bytes: usize, answer_bytes_max: usize) {
        self.bytes += bytes;
        self.answer_bytes_max = self.answer_bytes_max.saturating_add(answer_bytes_max);
        let positions = self.ops.len() - ops..self.ops.len();
        let before = Some(mem::take(&mut self.transactions.open));
        self.transactions.joined.push(Joined { positions, before });
    }

    /// Records the ACL user that the request is sent for, as it was when the pipeline's first
    /// command was checked. Later commands are checked against the same ACL or a newer one.
    pub(super) fn set_caller(&mut self, caller: Option<Caller>) {
        self.caller = caller;
    }

    /// Adds a command of about `bytes`.
    pub(super) fn push(&mut self, id: CommandId, planned: Planned, bytes: usize, is_muted: bool) {
        self.bytes += bytes;
        self.answer_bytes_max = self.answer_bytes_max.saturating_add(planned.answer_bytes_max);
        self.push_op(id, planned.op, is_muted);
    }

    /// Like [`push`](Self::push), for a command or a transaction that is executed as these `parts`.
    pub(super) fn push_split(
        &mut self,
        (split, parts): (SplitCommand, Parts),
        bytes: usize,
        answer_bytes_max: usize,
        is_muted: bool,
    ) {
        self.bytes += bytes + parts.len() * size_of::<Op>();
        self.answer_bytes_max = self.answer_bytes_max.saturating_add(answer_bytes_max);

        let mut start = self.ops.len();
        for len in split.transaction_lens() {
            self.transactions.joined.push(Joined { positions: start..start + len, before: None });
            start += len;
        }
        for (id, op) in parts {
            self.writes |= !op.is_read();
            self.ops.push(op);
            self.commands.push(AwaitedCommand { id, is_muted, is_part: true, receivers: 0 });
        }
        self.splits.push(split);
    }

    /// Adds a command whose size is counted with that of its transaction.
    pub(super) fn push_op(&mut self, id: CommandId, op: Op, is_muted: bool) {
        self.writes |= !op.is_read();
        self.ops.push(op);
        self.commands.push(AwaitedCommand { id, is_muted, is_part: false, receivers: 0 });
    }

    /// Records that the last command is a publish whose message has this many `receivers`.
    pub(super) fn set_receivers(&mut self, receivers: u32) {
        if let Some(command) = self.commands.last_mut() {
            command.receivers = receivers;
        }
    }

    /// About how much memory the commands take, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of commands that await a reply.
    pub(super) fn len(&self) -> usize {
        self.transactions.replies_for(self.commands.len()) - self.splits.extra_parts()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Empties the pipeline. Returns the request for its commands, and the state that awaits the answers.
    pub(super) fn take_request(&mut self) -> Option<(StoreRequest, SentPipeline)> {
        let Self { ops, commands, transactions, splits, writes, bytes, answer_bytes_max, caller } =
            mem::take(self);
        if ops.is_empty() {
            return None;
        }

        let again = StoreRequest {
            ops: ops.clone(),
            bytes,
            answer_bytes_max,
            sharing: if writes { Sharing::Writes } else { Sharing::Reads },
            transactions: Positions::default(),
            caller,
            flags: ClientFlags::default(),
        };
        let sharing = again.sharing;
        let sent =
            SentPipeline { commands, transactions, splits, again, early: Vec::new(), sharing };
        Some((sent.request_for(ops), sent))
    }
}

/// Commands that the store is executing.
#[derive(Debug)]
pub(super) struct SentPipeline {
    /// The commands that the client has no reply for.
    commands: Commands,
    transactions: Transactions,
    splits: SplitCommands,
    /// The first request, with a copy of the operations of `commands`, because the store may postpone any of them.
    again: StoreRequest,
    /// For each command, the result that it got in an earlier request. Empty if there is no such
    /// result.
    ///
    /// In a sharded cluster, one group may execute a command while another group postpones an
    /// earlier one. The later command's result is then kept here until the earlier one has its
    /// reply. A postponed command that is not part of the request in flight keeps its "postponed"
    /// result here.
    early: Vec<Option<Answer>>,
    /// The sharing mode of the request in flight.
    sharing: Sharing,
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
        let is_any_executed = self.early.iter().flatten().any(|answer| !answer.is_postponed())
            || self.splits.may_have_written();
        let commands =
            self.transactions.replies_for(self.commands.len()) - self.splits.extra_parts();
        Unanswered { commands, is_any_executed }
    }

    pub(super) fn only_reads(&self) -> bool {
        self.again.only_reads()
    }

    /// See [`SplitCommands::gathered_bytes`].
    pub(super) fn gathered_bytes(&self) -> usize {
        self.splits.gathered_bytes()
    }

    /// Whether a later write of this pipeline has already been executed, while an earlier command
    /// is still in flight. That can happen if the two commands belong to different Raft groups.
    pub(super) fn has_executed_later_write(&self) -> bool {
        let is_executed =
            |early: &Option<Answer>| early.as_ref().is_some_and(|it| !it.is_postponed());
        self.again
            .ops
            .iter()
            .zip(&self.early)
            .any(|(op, early)| is_executed(early) && !op.is_read())
    }

    /// Whether these `answers` to the request in flight show that it has executed a write.
    pub(super) fn executes_write(&self, answers: &[Answer]) -> bool {
        self.commands_in_flight()
            .zip(answers)
            .any(|((_, op), answer)| !answer.is_postponed() && op.is_some_and(|op| !op.is_read()))
    }

    /// The commands of the request in flight, in order, each with its operation.
    pub(super) fn commands_in_flight(&self) -> impl Iterator<Item = (CommandId, Option<&Op>)> {
        self.commands
            .iter()
            .enumerate()
            .filter(|(nth, _)| self.is_in_flight(*nth))
            .map(|(nth, command)| (command.id, self.again.ops.get(nth)))
    }

    /// The operation of the command in flight at `position`.
    pub(super) fn copy_of(&self, position: usize) -> Option<&Op> {
        let mut in_flight = self.early.iter().enumerate().filter(|(_, early)| early.is_none());
        let nth = if self.early.is_empty() { position } else { in_flight.nth(position)?.0 };
        self.again.ops.get(nth)
    }

    /// The request for the commands that have no answer, whose operations are `ops`.
    fn request_for(&self, ops: Ops) -> StoreRequest {
        let transactions = self.transactions.positions_among(|nth| self.is_in_flight(nth));
        StoreRequest { ops, transactions, caller: self.again.caller.clone(), ..self.again }
    }

    fn is_in_flight(&self, nth: usize) -> bool {
        !matches!(self.early.get(nth), Some(Some(_)))
    }

    /// Writes the same error as the reply to every command that has not been executed.
    pub(super) fn fail(mut self, error: &CommandError, replier: &mut Replier<'_>) {
        let early = mem::take(&mut self.early);
        let result_of = |nth: usize| {
            early.get(nth).and_then(Option::as_ref).filter(|it| !it.is_postponed()).ok_or(error)
        };
        self.reply_to_first(self.commands.len(), result_of, replier);
    }

    /// Writes the replies for the first `count` commands, which then leave the pipeline.
    fn reply_to_first<'a>(
        &mut self,
        count: usize,
        result_of: impl Fn(usize) -> Result<&'a Answer, &'a CommandError>,
        replier: &mut Replier<'_>,
    ) {
        let mut joined = self.transactions.take_first(count).into_iter().peekable();
        // The error and the end of the last transaction, if the store has refused it as a whole.
        let mut refused = None;
        for (nth, command) in self.commands.drain(..count).enumerate() {
            if let Some(transaction) = joined.next_if(|it| it.positions.start == nth) {
                let error = replier.begin_transaction(&transaction, result_of(nth));
                refused = error.map(|error| (error, transaction.positions.end));
            }
            let refusal = refused.as_ref().filter(|(_, end)| nth < *end).map(|(error, _)| error);

            if command.is_part {
                let result = refusal.map_or_else(|| result_of(nth), Err);
                let protocol = replier.writer.protocol;
                if let Some((id, answer)) = self.splits.record(result, protocol, replier.limits) {
                    replier.reply(AwaitedCommand { id, ..command }, Ok(&answer));
                }
            } else if refusal.is_none() {
                replier.reply(command, result_of(nth));
            }
        }
        if self.commands.is_empty() {
            replier.writer.out.extend_from_slice(&self.transactions.open.bytes);
        }
    }

    /// Writes the replies. If some commands must be sent again, returns a request for these.
    pub(super) fn answer(
        mut self,
        answers: &[Answer],
        replier: &mut Replier<'_>,
    ) -> Option<(StoreRequest, Self)> {
        let answers = with_early(answers, mem::take(&mut self.early));
        let (finals, rest) = answers.split_at(self.count_final(&answers));
        // Reserve once: a buffer that grew with each value would copy the earlier values
        // repeatedly.
        let lens = finals.iter().zip(&self.commands).map(|(answer, it)| it.value_bytes(answer));
        replier.writer.out.reserve(lens.sum());
        self.reply_to_first(finals.len(), |nth| Ok(&finals[nth]), replier);

        // If no command got a final result, keep the sharing mode that the first command has needed
        // so far.
        let earlier = if finals.is_empty() { self.sharing } else { self.again.sharing };
        let sharing = earlier.after(rest.first()?);
        self.sharing = sharing;
        let answered_copies = self.again.ops.len() - rest.len();
        self.again.ops.drain(..answered_copies);

        // In a read-only pipeline, all reads after the first postponed one are sent again, even
        // those that have a result. Otherwise a later read could see an older state than an earlier
        // one.
        let only_reads = self.again.sharing == Sharing::Reads;
        // Postponed writes are resent a limited number at a time. Otherwise all remaining writes
        // would be appended to the log again each time, although only a few of them fit.
        //
        // A slow command is sent alone, because all commands of a request share one timestamp,
        // which would be stale for those after the slow one.
        let is_long =
            sharing == Sharing::SlowSlot && !NodeMistake::SharesSlowSlotWithPipeline.is_made();
        let portion_len = if is_long { 1 } else { REPEATED_MIN.max(2 * finals.len()) };
        let portion_end = self.transactions.end_at_or_after(portion_len);
        let is_repeated =
            |nth, answer: &Answer| only_reads || (answer.is_postponed() && nth < portion_end);
        let keep = |(nth, answer)| (!is_repeated(nth, answer)).then(|| answer.clone());
        self.early = rest.iter().enumerate().map(keep).collect();

        let repeated = self.again.ops.iter().zip(&self.early).filter(|(_, early)| early.is_none());
        let ops = repeated.map(|(op, _)| op.clone()).collect();
        Some((StoreRequest { sharing, ..self.request_for(ops) }, self))
    }

    /// The number of results at the start of `answers` that are final, so that their commands need
    /// not be sent again.
    ///
    /// A read that failed with `AnswerTooLarge` may succeed in a request with fewer operations
    /// before it. So that error is final only for the first read or transaction of a request that no
    /// other client shares, because that one had all the space.
    ///
    /// A transaction's results are final only together. Reading some of them again would combine
    /// values of two different states.
    fn count_final(&self, answers: &[Answer]) -> usize {
        let may_fit_later = |nth: usize, answer: &Answer| {
            let had_all_room = || {
                matches!(self.sharing, Sharing::None | Sharing::SlowSlot)
                    && nth < self.transactions.end_at_or_after(1)
            };
            let did_not_fit = matches!(answer, Answer::Error(OpError::AnswerTooLarge));
            self.again.sharing == Sharing::Reads && did_not_fit && !had_all_room()
        };
        let is_final = |(nth, answer): &(usize, &Answer)| {
            !answer.is_postponed() && !may_fit_later(*nth, answer)
        };
        let count = answers.iter().enumerate().take_while(is_final).count();
        self.transactions.start_at_or_before(count)
    }
}

impl AwaitedCommand {
    /// About how long the reply is, if it is a value or is encoded already. Otherwise 0. A part of a
    /// split command has no reply of its own.
    fn value_bytes(self, answer: &Answer) -> usize {
        match answer {
            _ if self.is_muted || self.is_part => 0,
            Answer::Bytes(value) => value.len() + ANSWER_ITEM_BYTES,
            Answer::Reply(encoded) => encoded.len(),
            _ => 0,
        }
    }
}

/// Writes and counts the replies to one request.
pub(super) struct Replier<'a> {
    pub(super) writer: Writer<'a>,
    /// How long the request took.
    pub(super) took: Duration,
    pub(super) stats: &'a Stats,
    pub(super) limits: &'a SizeLimits,
}

impl Replier<'_> {
    fn reply(&mut self, command: AwaitedCommand, result: Result<&Answer, &CommandError>) {
        let error_code = result.map_or_else(|error| Some(error.code()), error_code_of);
        self.stats.count_call(command.id, self.took, error_code);
        match result {
            _ if command.is_muted => {}
            Ok(answer) => write_answer(answer, command.receivers, &mut self.writer),
            Err(error) => self.writer.error(error),
        }
    }

    /// Writes the start of a transaction's replies: those to `MULTI` and the queued commands, and
    /// then the array header of the `EXEC` reply. `result` is the result of the first command. If
    /// it shows that the whole transaction has failed, writes an error instead of the header, and
    /// returns that error. Nothing is written for a share of a split transaction.
    fn begin_transaction(
        &mut self,
        transaction: &Joined,
        result: Result<&Answer, &CommandError>,
    ) -> Option<CommandError> {
        let error =
            result.map_or_else(|error| Some(error.clone()), |it| refusal_of(it, self.limits));
        if let Some(before) = &transaction.before {
            self.writer.out.extend_from_slice(&before.bytes);
            if let Some(error) = &error {
                self.stats.count_rejection(None, error.code());
                self.writer.error(error);
            } else {
                self.writer.array(transaction.positions.len());
            }
        }
        error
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
