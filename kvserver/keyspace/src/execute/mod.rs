//! Executes the operations of one request, in order.
//!
//! An operation is either a Redis command with its arguments, or one of the library's `typed` operations. Both are
//! implemented by the functions in [`commands`](crate::commands).
//!
//! - `batch` isolates the clients that share a request from each other.
//! - `growth` rolls back a command that adds more data than a full store allows.
//! - `scope` tells a router which keys and groups an operation needs.

mod batch;
mod growth;
mod scope;
mod typed;

pub use scope::{keys_of, merge_rule_of, scope_of};

use std::mem;

use self::growth::GrowthCheck;
use crate::budget::credit::Amount;
use crate::bytes::Bytes;
use crate::commands::effects::Effects;
use crate::commands::waiting::row::Probe;
use crate::commands::{
    CommandError, CommandResult, Context, DATA_COMMANDS, DataCommand, Flag, Group, RunningArguments,
};
use crate::database::Database;
use crate::key::DATABASES;
use crate::leases::record::LeaseRecording;
use crate::level::UnknownLevel;
use crate::level::three::refusal::refusal;
use crate::operation::{Answer, Answers, Batch, ClientFlags, Leased, Op, OpError, Protocol};
use crate::reply::Reply;

/// Why this build cannot execute an entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unsupported {
    /// The entry has a script.
    #[error("this build lacks the feature `scripts`")]
    Scripts,
    /// The entry raises the level too high.
    #[error(transparent)]
    Level(#[from] UnknownLevel),
}

/// Checks that this build executes `ops` as every other build does.
///
/// If the check fails for a log entry, the replica must stop. Replying with an error instead would make its state
/// diverge from that of the replicas that can execute the entry.
pub fn check_supported<B: AsRef<[u8]>>(ops: &[Op<B>]) -> Result<(), Unsupported> {
    if let [Op::RaiseLevel { level, release }] = ops {
        level.check_known(release.as_ref())?;
    }
    check_features(ops)
}

/// Checks that this build has the features that the commands among `ops` need.
fn check_features<B: AsRef<[u8]>>(ops: &[Op<B>]) -> Result<(), Unsupported> {
    // A build with every feature saves the search for each command.
    if cfg!(feature = "scripts") {
        return Ok(());
    }

    for op in ops {
        if let Some(words) = op.words()
            && let Some(command) = words.first().and_then(|name| DATA_COMMANDS.find(name.as_ref()))
            && !command.is_supported()
        {
            return Err(Unsupported::Scripts);
        }
    }
    Ok(())
}

/// Executes the operations of one request, and returns one answer for each. An operation that holds a [`Batch`] only
/// describes the other operations, and gets no answer.
///
/// # Panics
///
/// If `data` is [for reading](Database::reading) and an operation writes, or if an entry of the log
/// has a command that fails [`check_supported`].
pub fn execute<B: AsRef<[u8]>>(data: Database<'_>, ops: &[Op<B>]) -> Answers {
    let (ops, batch) = Batch::split(ops);
    execute_in_batch(data, ops, batch)
}

/// Like [`execute`], but the request's `batch`, if it has one, is passed separately instead of as one of `ops`.
pub fn execute_in_batch<B: AsRef<[u8]>>(
    data: Database<'_>,
    ops: &[Op<B>],
    batch: Option<&Batch>,
) -> Answers {
    if data.index > 0
        && let Err(unsupported) = check_features(ops)
    {
        panic!("entry {}: {unsupported}", data.index);
    }

    let mut context = Context {
        data,
        commands: &DATA_COMMANDS,
        protocol: Protocol::Resp2,
        effects: None,
        full: None,
        client: ClientFlags::default(),
        is_from_front_end: false,
        takes_leases: false,
        user: None,
    };
    let answers = match batch {
        Some(batch) => batch::execute(&mut context, ops, batch),
        None => execute_all(&mut context, ops),
    };
    context.data.collect_garbage();
    answers.into()
}

fn execute_all<B: AsRef<[u8]>>(context: &mut Context<'_>, ops: &[Op<B>]) -> Vec<Answer> {
    let has_commands = ops.iter().any(|op| op.words().is_some());
    let long = has_commands.then(|| context.data.begin_long(ops));

    let mut answers = Vec::with_capacity(ops.len());
    execute_unit(context, ops, &mut answers, OverBudget::Continues);
    if let Some(long) = long {
        long.end(context.data.budget.is_out_of_steps);
    }
    answers
}

/// What a unit does after an operation has exceeded its budget.
#[derive(Clone, Copy, PartialEq)]
enum OverBudget {
    Continues,
    Stops,
}

/// Executes `unit`, a command or a transaction, and appends its `answers`. Returns false if it has stopped early.
fn execute_unit<B: AsRef<[u8]>>(
    context: &mut Context<'_>,
    unit: &[Op<B>],
    answers: &mut Vec<Answer>,
    over_budget: OverBudget,
) -> bool {
    let first = answers.len();
    let checks_growth_afterwards = context.data.rules().checks_growth_afterwards;
    let growth_check =
        checks_growth_afterwards.then(|| GrowthCheck::begin(context, unit)).flatten();
    let mut error = (!checks_growth_afterwards).then(|| refusal(context, unit)).flatten();

    let is_whole = error.is_some() || execute_in_order(context, unit, answers, over_budget);
    if let Some(growth_check) = growth_check {
        error = growth_check.end(context, unit).filter(|_| is_whole);
    }
    if let Some(error) = error {
        answers.truncate(first);
        answers.resize(first + unit.len(), Answer::Error(error));
    } else if context.client.wants_taken_answers
        && context.effects.as_ref().is_some_and(Effects::acts_as_consumer)
    {
        mark_as_taken(&mut answers[first..]);
    }
    context.data.note_charges();
    is_whole
}

/// Executes `ops`, and appends their `answers`. Returns false if it has stopped early.
fn execute_in_order<B: AsRef<[u8]>>(
    context: &mut Context<'_>,
    ops: &[Op<B>],
    answers: &mut Vec<Answer>,
    over_budget: OverBudget,
) -> bool {
    // How many of the next operations belong to a transaction whose watched keys have changed.
    let mut to_skip = 0;
    for op in ops {
        let answer = if to_skip > 0 {
            to_skip -= 1;
            Answer::Nil
        } else {
            let answer = execute_one(context, op).unwrap_or_else(Answer::Error);
            if let Op::IfUnchanged { ops: dependent, .. } = op
                && answer != Answer::Ok
            {
                to_skip = *dependent;
            }
            answer
        };

        let is_over_budget = context.data.budget.is_out_of_steps
            || matches!(answer, Answer::Error(error) if error.is_over_budget());
        answers.push(answer);
        if is_over_budget && over_budget == OverBudget::Stops {
            return false;
        }
    }
    true
}

/// Changes the first successful reply among a unit's `answers` to `Answer::Taken`. That tells the front end that the
/// client is a queue consumer, whose later writes may exceed the size limit of a full store.
fn mark_as_taken(answers: &mut [Answer]) {
    for answer in answers {
        if let Answer::Reply(reply) = answer
            && !reply.starts_with(b"-")
        {
            *answer = Answer::Taken(mem::take(reply));
            return;
        }
    }
}

fn execute_one<B: AsRef<[u8]>>(context: &mut Context<'_>, op: &Op<B>) -> Result<Answer, OpError> {
    context.data.budget.earn(|| amount_of(op));
    let (Op::Command { db, protocol, writes, words }
    | Op::Restricted { db, protocol, writes, words, .. }) = op
    else {
        if let Some(effects) = context.effects.as_mut().filter(|_| op.may_add_data()) {
            effects.has_added_non_elements = true;
            effects.note_addition(context.data.keyspace(), op.added_keys());
        }
        return typed::execute(&mut context.data, op);
    };
    if *db >= DATABASES {
        return Err(OpError::NoSuchDatabase);
    }

    if let Op::Restricted { user, .. } = op {
        context.user = context.data.keyspace().settings().users().get(user.as_ref()).cloned();
        if context.user.is_none() {
            let error = CommandError::with_code("NOPERM", "the script's user has been deleted");
            return Ok(Answer::Reply(Reply::from(error).encode(*protocol).into()));
        }
    }

    let entry = context.data.entry;
    let arguments: RunningArguments =
        words.iter().map(|argument| Bytes::in_entry(argument.as_ref(), entry)).collect();
    context.protocol = *protocol;
    context.data.db = *db;
    let answer = answer_command(context, &arguments, *writes);
    context.data.db = 0;
    context.user = None;

    match (answer, mem::take(&mut context.data.lease_recording)) {
        (Ok(Answer::Reply(reply)), LeaseRecording::Done(receipt)) => {
            Ok(Answer::Leased(Box::new(Leased { reply, receipt })))
        }
        (answer, _) => answer,
    }
}

/// The amount of data in the arguments of `op`. A slow command earns extra budget (credit) in proportion to it.
fn amount_of<B: AsRef<[u8]>>(op: &Op<B>) -> Amount {
    /// For a script, at most this many arguments count as elements. Further arguments earn extra budget only for their
    /// bytes. Otherwise a client could raise the script's step limit by passing empty arguments.
    const SCRIPT_WORDS_MAX: usize = 32;

    let len = |bytes: &B| bytes.as_ref().len();
    match op {
        Op::Command { words, .. } | Op::Restricted { words, .. } => {
            let command = words.first().and_then(|name| DATA_COMMANDS.find(name.as_ref()));
            let is_script = command.is_some_and(|command| command.group == Group::Scripting);
            let elements = if is_script { words.len().min(SCRIPT_WORDS_MAX) } else { words.len() };
            Amount { elements, bytes: words.iter().map(len).sum() }
        }
        Op::Put { value, .. } | Op::Set { value, .. } | Op::SetExpiring { value, .. } => {
            Amount::key(len(value))
        }
        Op::MSet { pairs } | Op::MSetNx { pairs } => {
            Amount { elements: pairs.len(), bytes: pairs.iter().map(|(_, value)| len(value)).sum() }
        }
        _ => Amount::key(0),
    }
}

/// Runs a command, encodes its reply, and charges the reply to the request's budget.
fn answer_command(
    context: &mut Context<'_>,
    arguments: &[Bytes],
    may_write: bool,
) -> Result<Answer, OpError> {
    let room_before = context.data.budget.answer_bytes_left.get();
    context.data.budget.charge_operation()?;

    let result = match run_command(context, arguments, may_write) {
        Ok(Outcome::Probe(probe)) => return Ok(probe.into()),
        Ok(Outcome::Reply(reply)) => Ok(reply),
        Err(error) => Err(error),
    };
    let reply = match result {
        // This is a script's reply. The script checked that it fits into the budget before committing its writes.
        Ok(Reply::Encoded(encoded)) => {
            context.data.budget.charge_answer(encoded.len())?;
            return Ok(Answer::Reply(encoded.into()));
        }
        Ok(reply) => reply,
        // Errors for an exceeded budget are returned as an `OpError` instead of an encoded reply, so that a batch can
        // recognise them and postpone the command. The front end also uses them to retry a read for whose reply the
        // other results left no space.
        Err(CommandError::Store(error)) if error.is_over_budget() => return Err(error),
        Err(error) => error.reworded_for(context.data.rules(), &context.data.budget.limits).into(),
    };
    let encoded = reply.encode(context.protocol);

    // Only the final reply is charged, not the values that the command read in order to build it.
    let budget = &context.data.budget;
    budget.answer_bytes_left.set(room_before);
    match budget.charge_answer(encoded.len()) {
        Ok(()) => {}
        // The write has taken effect, so it must be answered. The operations after it are refused.
        Err(_) if may_write => budget.answer_bytes_left.set(0),
        Err(too_large) => return Err(too_large),
    }
    Ok(Answer::Reply(encoded.into()))
}

/// The outcome of a command that has not failed.
enum Outcome {
    Reply(Reply),
    Probe(Probe),
}

fn run_command(
    context: &mut Context<'_>,
    arguments: &[Bytes],
    may_write: bool,
) -> CommandResult<Outcome> {
    let command = context.commands.resolve_at(context.data.level(), arguments)?;
    if !may_write
        && let Some((waiting, wait)) = command.waiting.zip(command.wait_of(arguments))
        && (!wait.claims || context.data.rules().has_stream_options_of_redis_8)
    {
        let reply = if command.writes() { Reply::Null } else { context.run(command, arguments)? };
        return match reply {
            Reply::Null | Reply::NullArray => {
                waiting.probe(&context.data, arguments, wait).map(Outcome::Probe)
            }
            reply => Ok(Outcome::Reply(reply)),
        };
    }

    if command.writes() && !may_write {
        let name = command.name;
        return Err(CommandError::new(format!("'{name}' may write, but was sent as a read")));
    }
    if context.takes_leases && is_redelivered(&context.data, command) {
        context.data.lease_recording = LeaseRecording::Wanted;
    }
    let result = context.run(command, arguments);
    if let Err(CommandError::Store(OpError::TooManyLeases)) = result
        && let Some(wait) = command.wait_of(arguments)
    {
        context.data.await_lease_capacity(&arguments[wait.keys]);
        if context.data.rules().reports_no_lease_capacity {
            return Ok(Outcome::Probe(Probe::NoRoom));
        }
        return Ok(Outcome::Reply(Reply::NullArray));
    }
    result.map(Outcome::Reply)
}

/// Whether the settings require a lease on the elements that `command` pops, so that they are redelivered if the client
/// does not receive them. Pops within a script never have a lease.
fn is_redelivered(data: &Database<'_>, command: &DataCommand) -> bool {
    matches!(command.group, Group::List | Group::SortedSet)
        && data.keyspace().settings().redelivers(command.has(Flag::Blocking))
}
