//! `MULTI`, `EXEC` and `WATCH`.
//!
//! The commands between `MULTI` and `EXEC` are queued, and then sent to the store as one request,
//! which is one entry of the log. If the client watches keys, the request begins with an operation
//! that checks them, and the store skips the rest if one has changed. A transaction that has only
//! data commands and watches no key may instead share a request with the client's other pipelined
//! commands (`processor::pipelining`).

use std::time::Duration;
use std::{iter, mem};

use oarlock_keyspace::ClientFlags;
use oarlock_keyspace::commands::KeyFlag::Ro;
use oarlock_keyspace::commands::{Arguments, Keys, database};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, Answer, Bytes, Op, Watched};

use super::context::{ClientState, Handler, Queued, Transaction, Watching, may_add_data};
use super::prelude::*;
use super::server::scripting_unsupported;
use super::{config, pubsub};
use crate::listeners::invalidations::Invalidation;
use crate::resp::parse::memory_bytes;
use crate::resp::pipeline::positions::Positions;
use crate::resp::pipeline::transactions::{discarded, refusal_of};
use crate::resp::pipeline::{BYTES_MAX, Sharing, StoreRequest, error_code_of, write_answer};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::subscriptions::COUNTING_WORK_MAX;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "multi",
        summary: "Begins a transaction",
        since: "1.2.0",
        group: Group::Transactions,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, Fast, AllowBusy],
        handler: Unqueued(multi),
        ..DEFAULTS
    },
    Command {
        name: "exec",
        summary: "Executes the commands since MULTI as one",
        since: "1.2.0",
        group: Group::Transactions,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, SkipSlowlog],
        handler: Handler::Exec,
        ..DEFAULTS
    },
    Command {
        name: "discard",
        summary: "Forgets the commands since MULTI",
        since: "2.0.0",
        group: Group::Transactions,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, Fast, AllowBusy],
        handler: Unqueued(discard),
        ..DEFAULTS
    },
    Command {
        name: "watch",
        summary: "Lets the next transaction fail if one of the keys changes",
        since: "2.2.0",
        group: Group::Transactions,
        arity: AtLeast(2),
        flags: &[NoScript, Loading, Stale, Fast, AllowBusy],
        keys: Keys::ALL,
        key_flags: &[Ro],
        handler: Handler::Watch,
        ..DEFAULTS
    },
    Command {
        name: "unwatch",
        summary: "Forgets the watched keys",
        since: "2.2.0",
        group: Group::Transactions,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, Fast, AllowBusy],
        handler: Local(unwatch),
        ..DEFAULTS
    },
];

/// The most bytes of keys that a client may watch. They are part of its next transaction's request.
const WATCHED_BYTES_MAX: usize = 1 << 20;

/// The size limit of the replies to one transaction's *local* commands, which the front end
/// executes itself.
///
/// The store limits the size of its own results, but does not see these replies, and they are all
/// buffered at once.
const LOCAL_REPLY_BYTES_MAX: usize = 4 << 20;

/// An argument takes at most this many bytes in a request besides its content.
const ARGUMENT_HEADER_BYTES: usize = 6;

/// A `WATCH`, an `EXEC` or a `CONFIG GET` that is ready for the store.
pub(in crate::resp) struct TransactionStep {
    /// `None` if the reply needs no answer from the store.
    pub(in crate::resp) request: Option<StoreRequest>,
    pub(in crate::resp) sent: SentTransaction,
}

/// A `WATCH`, an `EXEC` or a `CONFIG GET` that awaits the store's answers.
pub(crate) enum SentTransaction {
    /// There is one answer for each key.
    Watch { keys: Vec<Bytes> },
    /// If the transaction is guarded, the first answer says whether the watched keys are unchanged.
    Exec { commands: Vec<Queued>, is_guarded: bool },
    /// The answer has the settings.
    ConfigGet { patterns: Vec<Bytes> },
}

/// `MULTI`
fn multi(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let state = &mut *context.state;
    if state.transaction.is_some() {
        return Err(CommandError::new("MULTI calls can not be nested"));
    }
    state.transaction = Some(Transaction { db: state.db, ..Transaction::default() });
    Ok(Reply::ok())
}

/// `DISCARD`
fn discard(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    end_transaction(context.state).ok_or_else(|| CommandError::new("DISCARD without MULTI"))?;
    Ok(Reply::ok())
}

/// `UNWATCH`
fn unwatch(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    context.state.watching = Watching::default();
    Ok(Reply::ok())
}

/// `WATCH key [key …]`
pub(in crate::resp) fn watch(
    state: &mut ClientState,
    arguments: &Arguments,
) -> CommandResult<TransactionStep> {
    if state.transaction.is_some() {
        return Err(CommandError::new("WATCH inside MULTI is not allowed"));
    }
    let bytes = memory_bytes(arguments);
    if state.watching.bytes + bytes > WATCHED_BYTES_MAX {
        state.watching.has_failed = true;
        return Err(CommandError::new("the watched keys exceed 1 MiB; UNWATCH, and watch fewer"));
    }
    state.watching.bytes += bytes;

    let keys = arguments[1..].to_vec();
    let request = StoreRequest {
        ops: keys.iter().map(|key| Op::Watch { db: state.db, key: key.clone() }).collect(),
        bytes,
        answer_bytes_max: arguments.len() * ANSWER_ITEM_BYTES,
        sharing: Sharing::Writes,
        transactions: one_transaction(keys.len()),
        caller: state.caller(),
        flags: ClientFlags::default(),
    };
    Ok(TransactionStep { request: Some(request), sent: SentTransaction::Watch { keys } })
}

/// `CONFIG GET pattern [pattern …]`. Like `WATCH`, it builds its reply from the store's result.
pub(in crate::resp) fn config_get(
    front: &FrontEnd,
    state: &ClientState,
    arguments: &Arguments,
) -> TransactionStep {
    let patterns = arguments[2..].to_vec();
    let request = config::read_of_settings(front, &patterns).map(|op| StoreRequest {
        answer_bytes_max: op.answer_bytes_max(),
        ops: [op].into(),
        bytes: memory_bytes(arguments),
        sharing: Sharing::Reads,
        transactions: Positions::default(),
        caller: state.caller(),
        flags: ClientFlags::default(),
    });
    TransactionStep { request, sent: SentTransaction::ConfigGet { patterns } }
}

/// `EXEC`
pub(in crate::resp) fn exec(state: &mut ClientState) -> CommandResult<TransactionStep> {
    let Some((transaction, watching)) = end_transaction(state) else {
        return Err(CommandError::new("EXEC without MULTI"));
    };
    // If the transaction was aborted because it is too large, `EXEC` repeats that cause, because
    // some clients show only the error of `EXEC`.
    if transaction.request_bytes > state.limits.request_bytes {
        return Err(discarded(&too_long(state)));
    }
    if transaction.is_aborted || watching.has_failed {
        let message = "Transaction discarded because of previous errors.";
        return Err(CommandError::with_code("EXECABORT", message));
    }

    let mut ops = transaction.ops;
    let is_guarded = !watching.keys.is_empty();
    if is_guarded {
        ops.insert(0, Op::IfUnchanged { watched: watching.keys, ops: ops.len() as u32 });
    }
    let sent = SentTransaction::Exec { commands: transaction.commands, is_guarded };
    if ops.is_empty() {
        return Ok(TransactionStep { request: None, sent });
    }

    // A read-only transaction gets a request of its own, to keep it atomic. In a shared request,
    // other clients' results could leave no space for its results. Some of its reads would then be
    // sent again, and would see a different state.
    let bytes = transaction.argument_bytes + watching.bytes;
    let answer_bytes_max = transaction.answer_bytes_max.saturating_add(ANSWER_ITEM_BYTES);
    let is_small = bytes <= BYTES_MAX && answer_bytes_max <= ANSWER_BYTES_MAX;
    let writes = !ops.iter().all(Op::is_read);
    let sharing = if writes && is_small { Sharing::Writes } else { Sharing::None };

    let caller = state.caller();
    let transactions = one_transaction(ops.len());
    let flags = ClientFlags::default();
    let request =
        StoreRequest { ops, bytes, answer_bytes_max, sharing, transactions, caller, flags };
    Ok(TransactionStep { request: Some(request), sent })
}

/// The positions of a transaction that has all `len` operations of its request.
fn one_transaction(len: usize) -> Positions {
    iter::once(0..len).collect()
}

/// Queues a command for the `EXEC` of the client's transaction.
pub(crate) fn queue(
    state: &mut ClientState,
    command: &Command,
    arguments: Arguments,
) -> CommandResult {
    let mut transaction = state.transaction.take().expect("the client is inside MULTI");
    let queued = queue_in(&mut transaction, state, command, arguments);
    state.transaction = Some(transaction);
    queued
}

fn queue_in(
    transaction: &mut Transaction,
    state: &ClientState,
    command: &Command,
    arguments: Arguments,
) -> CommandResult {
    let encoded_lens = arguments.iter().map(|argument| argument.len() + ARGUMENT_HEADER_BYTES);
    transaction.request_bytes += encoded_lens.sum::<usize>();
    transaction.argument_bytes += memory_bytes(&arguments);
    if transaction.request_bytes > state.limits.request_bytes {
        transaction.is_aborted = true;
        drop(mem::take(&mut transaction.ops));
        drop(mem::take(&mut transaction.commands));
        return Err(CommandError::new(too_long(state)));
    }

    let queued = match command.handler {
        Handler::Data(data_command) => match state.plan(data_command, arguments, transaction.db) {
            Ok(planned) => {
                transaction.answer_bytes_max =
                    transaction.answer_bytes_max.saturating_add(planned.answer_bytes_max);
                let channel = pubsub::channel_of(command, &planned.op).cloned();
                transaction.ops.push(planned.op);
                transaction.may_add_data |= may_add_data(command, &[]);
                channel.map_or(Queued::Data(command.id), |it| Queued::Publish(command.id, it))
            }
            Err(error) => Queued::Failed(command.id, error),
        },
        // This build has no scripting, so the command is sure to fail. Reject it now and abort the
        // transaction. Otherwise `EXEC` would execute the rest of the transaction without it.
        _ if command.group == Group::Scripting && !cfg!(feature = "scripts") => {
            transaction.is_aborted = true;
            return Err(scripting_unsupported());
        }
        Handler::Select(_) => {
            transaction.db = database(&arguments[1]).unwrap_or(transaction.db);
            Queued::Local(command.id, arguments)
        }
        _ => Queued::Local(command.id, arguments),
    };
    transaction.commands.push(queued);
    Ok(Reply::status("QUEUED"))
}

/// Aborts the client's transaction, if it has one, because a command was rejected with `error`. Returns
/// the error for the client. A rejected `EXEC` also ends the transaction.
pub(crate) fn abort(state: &mut ClientState, error: CommandError, is_exec: bool) -> CommandError {
    if is_exec && end_transaction(state).is_some() {
        return discarded(&error.message());
    }
    if let Some(transaction) = &mut state.transaction {
        transaction.is_aborted = true;
    }
    error
}

/// The message for a transaction that does not fit in one request.
fn too_long(state: &ClientState) -> String {
    format!("the transaction exceeds {} bytes; split it up", state.limits.request_bytes)
}

/// Ends the client's transaction, if it has one. The client then watches no key any more.
fn end_transaction(state: &mut ClientState) -> Option<(Transaction, Watching)> {
    Some((state.transaction.take()?, mem::take(&mut state.watching)))
}

impl SentTransaction {
    /// Writes the one reply to the command.
    pub(crate) fn answer(
        self,
        result: CommandResult<&[Answer]>,
        took: Duration,
        context: &mut Context<'_>,
        writer: &mut Writer<'_>,
    ) {
        let is_denied = matches!(result, Ok([Answer::Error(error), ..]) if error.is_denial());

        let limits = &context.state.limits;
        let result = result.and_then(|answers| {
            answers.first().and_then(|first| refusal_of(first, limits)).map_or(Ok(answers), Err)
        });

        match (self, result) {
            (Self::ConfigGet { patterns }, result) if !is_denied => {
                let answer = result.ok().and_then(<[Answer]>::first);
                let reply = config::parameters(context.front, &patterns, answer);
                writer.reply(&reply.unwrap_or_else(Reply::from));
            }
            (sent, Err(error)) => {
                context.state.watching.has_failed |= matches!(sent, Self::Watch { .. });
                context.front.stats.count_rejection(None, error.code());
                writer.error(error);
            }
            (Self::Watch { keys }, Ok(answers)) => {
                keep_tokens(context.state, keys, answers);
                writer.answer(&Answer::Ok);
            }
            (Self::Exec { commands, is_guarded: false }, Ok(answers))
            | (Self::Exec { commands, is_guarded: true }, Ok([Answer::Ok, answers @ ..])) => {
                write_replies(commands, answers, took, context, writer);
            }
            // A watched key has changed.
            (_, Ok(_)) => writer.reply(&Reply::NullArray),
        }
    }
}

/// Stores the version token that the store has returned for each newly watched key. The next `EXEC`
/// sends the tokens back, so that the store can check whether a key has changed.
fn keep_tokens(state: &mut ClientState, keys: Vec<Bytes>, answers: &[Answer]) {
    let watching = &mut state.watching;
    for (key, answer) in keys.into_iter().zip(answers) {
        match *answer {
            Answer::Integer(token) => watching.keys.push(Watched { db: state.db, key, token }),
            _ => watching.has_failed = true,
        }
    }
    state.client.update(|details| details.watched = watching.keys.len());
}

/// Writes the array of replies to an `EXEC`, and executes the local commands on the way.
fn write_replies(
    commands: Vec<Queued>,
    answers: &[Answer],
    took: Duration,
    context: &mut Context<'_>,
    writer: &mut Writer<'_>,
) {
    let stats = &context.front.stats;
    let mut answers = answers.iter();
    let mut local_reply_bytes = 0;
    let mut work = COUNTING_WORK_MAX;

    writer.array(commands.len());
    for queued in commands {
        match queued {
            Queued::Data(id) => {
                let answer = answers.next().expect("the store answers each operation");
                stats.count_call(id, took, error_code_of(answer));
                writer.answer(answer);
            }
            Queued::Publish(id, channel) => {
                let answer = answers.next().expect("the store answers each operation");
                let command = &context.commands.rows()[usize::from(id)];
                stats.count_call(id, took, error_code_of(answer));
                let receivers = pubsub::receivers(context.front, command, &channel, &mut work);
                write_answer(answer, receivers, writer);
            }
            Queued::Local(id, _) if local_reply_bytes > LOCAL_REPLY_BYTES_MAX => {
                let error = CommandError::new(format!(
                    "the replies about the node would exceed {LOCAL_REPLY_BYTES_MAX} bytes; \
                     ask outside MULTI"
                ));
                stats.count_call(id, Duration::ZERO, Some(error.code()));
                writer.error(error);
            }
            Queued::Local(id, arguments) => {
                let command = &context.commands.rows()[usize::from(id)];
                let (result, _) = context.run(command, &arguments);
                if let Some(tracking) = &mut context.state.tracking {
                    tracking.has_opted = false;
                    // This `CLIENT TRACKING` takes effect only now, but the store has already
                    // executed the reads that follow it in the transaction, possibly without
                    // tracking their keys. So invalidate the client's whole cache.
                    if command.name == "client|tracking" && answers.len() > 0 {
                        tracking.cache.invalidations.push(Invalidation::All);
                    }
                }
                let len_before = writer.out.len();
                writer.reply(&result.unwrap_or_else(Reply::from));
                local_reply_bytes += writer.out.len() - len_before;
            }
            Queued::Failed(id, error) => {
                stats.count_call(id, Duration::ZERO, Some(error.code()));
                writer.error(error);
            }
        }
    }
}
