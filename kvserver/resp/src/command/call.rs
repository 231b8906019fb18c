//! Executes one command for a Rust program. The logic is the same inside a node and in a remote
//! client.
//!
//! The caller's thread sends every attempt of a blocking command itself, as an ordinary request. A
//! node only tells the caller when to retry. So each attempt takes effect at most once, and nothing
//! is popped for a caller that has gone away.

use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{
    Arguments, Attempt, CommandError, DATA_COMMANDS, DataCommand, Finding, WaitingCall,
};
use oarlock_keyspace::{Answer, Batch, Bytes, LeaseUpdate, Level, Op, OpError, Protocol};

use super::error::Error;
use super::parse::value_of;
use super::value::Value;
use crate::resp::front_end_command_of;

/// A timeout of this length, about a century, is treated as no timeout.
const FOREVER: Duration = Duration::from_hours(100 * 365 * 24);

/// How a command reaches the store: directly inside a node, or over the network from a remote
/// client. Each command gets its own link.
pub trait Link {
    /// Fails with the reason if the store is known to lack `command`.
    fn check(&self, command: &DataCommand) -> Result<(), String>;

    /// Executes `op` at most once. `batch` tells the store how to run it, and is given only if the
    /// store's feature level supports batches.
    fn execute(&mut self, op: Op, batch: Option<Batch>) -> Result<Answer, Error>;

    /// Blocks until the next attempt of `call` is due, given the `finding` of the last attempt.
    /// Returns `None` at `deadline`.
    ///
    /// The first call registers the caller as a blocked client at a node. Dropping the link
    /// unregisters it.
    fn next_attempt(
        &mut self,
        call: &WaitingCall,
        finding: Finding,
        deadline: Option<Instant>,
    ) -> Result<Option<Attempt>, Error>;

    /// Records that the call has got its data.
    fn set_taken(&mut self);
}

/// Takes the first element of the list at `key`, and waits up to `timeout` for one.
pub fn pop(link: &mut dyn Link, key: &[u8], timeout: Duration) -> Result<Option<Vec<u8>>, Error> {
    // To `BLPOP`, 0 means for ever.
    let seconds = if timeout < FOREVER { timeout.as_secs_f64().max(0.001) } else { 0.0 };
    let reply = run(link, [b"BLPOP", key, format!("{seconds:.3}").as_bytes()])?;
    let popped: Option<(Value, Vec<u8>)> = reply.to()?;
    Ok(popped.map(|(_key, element)| element))
}

/// Executes the command that has these `words`.
pub fn run(
    link: &mut dyn Link,
    words: impl IntoIterator<Item = impl AsRef<[u8]>>,
) -> Result<Value, Error> {
    let arguments: Arguments = words.into_iter().map(|word| Bytes::from(word.as_ref())).collect();
    let command = resolve(&arguments)?;
    link.check(command).map_err(|reason| Error::unsupported(command.name, reason))?;

    let answer = if let Some(call) = WaitingCall::of(command, &arguments, 0, Protocol::Resp3) {
        wait(link, call)?
    } else {
        let planned = command.plan(arguments, 0, Protocol::Resp3);
        link.execute(planned.map_err(|error| Error::refused(&error))?.op, None)?
    };
    value_of(&answer).map_err(|error| explain(command, error))
}

/// Looks up the data command that `arguments` invoke.
fn resolve(arguments: &[Bytes]) -> Result<&'static DataCommand, Error> {
    let command = DATA_COMMANDS.resolve(arguments).map_err(|unknown| {
        let reason = "it is about a connection or a node, not about data; use a Redis client";
        let name = front_end_command_of(arguments);
        name.map_or_else(|| Error::refused(&unknown), |name| Error::unsupported(name, reason))
    })?;
    if !command.accepts(arguments.len()) {
        return Err(Error::refused(&CommandError::WrongArity(command.name)));
    }
    Ok(command)
}

/// Replaces the store's "unknown command" error with one that names the feature level that
/// `command` needs. This build knows the command, so the store's feature level must be too low for
/// it. Other errors are returned unchanged.
fn explain(command: &DataCommand, error: Error) -> Error {
    let is_unknown = matches!(&error, Error::Reply { message, .. }
        if message.starts_with("unknown command") || message.starts_with("unknown subcommand"));
    if !is_unknown || command.level <= Level::OLDEST_SERVED {
        return error;
    }
    let reason = format!(
        "it needs level {}, which the store has not reached; `oarlock status` shows why",
        command.level
    );
    Error::unsupported(command.name, reason)
}

/// Makes attempts until one finds data, or the call's time is up.
fn wait(link: &mut dyn Link, mut call: WaitingCall) -> Result<Answer, Error> {
    let deadline = call.timeout().and_then(|timeout| Instant::now().checked_add(timeout));

    // The first attempt is a probe: a plain read that checks whether there is data.
    let mut attempt = Attempt::Probe;
    let mut has_waited = false;
    loop {
        let op = call.plan(attempt).op;
        let answer = if op.is_read() { link.execute(op, None)? } else { take(link, &op)? };
        let is_late = deadline.is_some_and(|deadline| deadline <= Instant::now());

        attempt = match call.on_answer(&answer) {
            Finding::Reply => {
                confirm(link, &answer);
                return Ok(answer);
            }
            Finding::Nothing if is_late => {
                return Ok(call.error_at_time_out().map_or(Answer::Nil, Answer::Error));
            }
            Finding::Ready if is_late || !has_waited => Attempt::Take,
            Finding::Due => Attempt::Take,
            finding => {
                has_waited = true;
                sleep(link, &mut call, finding, deadline)?
            }
        };
    }
}

/// Blocks until the next attempt of `call` is due: when a write wakes it, when its probe delay has passed, or at
/// `deadline`.
fn sleep(
    link: &mut dyn Link,
    call: &mut WaitingCall,
    finding: Finding,
    deadline: Option<Instant>,
) -> Result<Attempt, Error> {
    let delay = call.take_probe_delay();
    if delay == Some(Duration::ZERO) {
        return Ok(Attempt::Probe);
    }

    let probes_at = delay
        .and_then(|delay| Instant::now().checked_add(delay))
        .filter(|at| deadline.is_none_or(|deadline| *at < deadline));
    Ok(match link.next_attempt(call, finding, probes_at.or(deadline))? {
        Some(attempt) => attempt,
        None if probes_at.is_some() => Attempt::Probe,
        None => call.attempt_at_time_out(finding),
    })
}

/// Executes the pop `op` under a lease: the store keeps the popped elements until the caller
/// acknowledges them.
fn take(link: &mut dyn Link, op: &Op) -> Result<Answer, Error> {
    let mut batch = batch_of_one();
    batch.takes_leases = true;
    execute_in_batch(op, batch, |op, batch| link.execute(op, Some(batch)))
}

/// Acknowledges the elements that a blocking command has popped, now that its final `answer` has
/// arrived. Without the acknowledgement, the store would deliver them again.
fn confirm(link: &mut dyn Link, answer: &Answer) {
    match answer {
        Answer::Error(_) => {}
        Answer::Reply(reply) if reply.starts_with(b"-") => {}
        _ => link.set_taken(),
    }

    // A failed confirmation may still take effect, so the caller must get the elements in any case.
    if let Answer::Leased(leased) = answer {
        let op = Op::UpdateLease { receipt: leased.receipt, update: LeaseUpdate::Ack };
        if let Err(error) = link.execute(op, None) {
            log::warn!(target: "CLNT", "cannot acknowledge a pop, so its elements may be delivered again: {error}");
        }
    }
}

/// The batch of a single command.
pub(super) fn batch_of_one() -> Batch {
    let mut batch = Batch::default();
    batch.push(1, false);
    batch
}

/// Sends `op` by calling `send`, and resends it for as long as the store *postpones* it, that is,
/// returns it unexecuted. If the store says that the command is slow, the next attempt asks for
/// permission to run a long command.
pub(super) fn execute_in_batch(
    op: &Op,
    mut batch: Batch,
    mut send: impl FnMut(Op, Batch) -> Result<Answer, Error>,
) -> Result<Answer, Error> {
    loop {
        match send(op.clone(), batch.clone())? {
            Answer::Error(OpError::NeedsSlowSlot) => batch.takes_slow_slot = true,
            Answer::Error(OpError::Deferred) => {}
            answer => return Ok(answer),
        }
    }
}
