//! The Redis commands on data, from their words to their replies. Pure and deterministic, like the store below them.
//!
//! `table` lists them, as `spec` describes a command. Those that are an operation of the store are in `plan`: for database
//! 0 the front end sends that operation. All others travel as their words, and the state machine runs them (`call`).
#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, and some may fail")]

mod bitfield;
mod bits;
pub mod call;
mod dump;
mod expiry;
mod float;
mod keys;
pub mod plan;
pub mod scope;
#[cfg(feature = "scripts")]
mod scripts;
pub mod spec;
mod strings;
pub mod table;

use crate::bytes::Bytes;
use crate::database::Database;
use crate::execute::CURSORS_PER_SLOT;
use crate::key::{DATABASES, SLOTS};
use crate::operation::{Answer, Answers, Op, OpError};
use crate::reply::{Protocol, Reply, Writer};
use call::Call;
use scope::Scope;
use spec::Words;
use table::DATA_COMMANDS;

pub const NEEDS_SCRIPTS: &str = "this build lacks the feature `scripts`";

/// Whether this build can apply `ops` as every other build does. If not, the peer must stop: an error for an answer would let
/// its state differ from that of the others.
pub fn is_executable<B: AsRef<[u8]>>(ops: &[Op<B>]) -> bool {
    let names = ["eval", "eval_ro", "evalsha", "evalsha_ro", "script"];
    let is_script =
        |word: &B| names.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(word.as_ref()));
    cfg!(feature = "scripts")
        || !ops.iter().any(
            |op| matches!(op, Op::Command { words, .. } if words.first().is_some_and(is_script)),
        )
}

/// Executes the operations of one request.
pub fn execute<B: AsRef<[u8]>>(data: Database<'_>, ops: &[Op<B>]) -> Answers {
    assert!(data.index == 0 || is_executable(ops), "entry {}: {NEEDS_SCRIPTS}", data.index);
    let mut call = Call {
        data,
        commands: &DATA_COMMANDS,
        protocol: Protocol::Resp2,
        #[cfg(feature = "scripts")]
        script_steps: 0,
    };
    let mut skipped = 0;
    let answer = |op: &Op<B>| match op {
        _ if skipped > 0 => {
            skipped -= 1;
            Answer::Nil
        }
        Op::Command { db: DATABASES.., .. } => Answer::Error(OpError::NoSuchDatabase),
        Op::Command { db, protocol, writes, words } => {
            (call.data.db, call.protocol) = (*db, *protocol);
            let word = |word: &B| Bytes::in_entry(word.as_ref(), call.data.entry);
            let words: Words = words.iter().map(word).collect();
            let answer = command(&mut call, &words, *writes).unwrap_or_else(Answer::Error);
            call.data.db = 0;
            answer
        }
        Op::Sharded { .. } => Answer::Nil,
        Op::IfUnchanged { ops, .. } => {
            let answer = call.data.execute(op);
            skipped = if answer == Answer::Ok { 0 } else { *ops };
            answer
        }
        _ => call.data.execute(op),
    };
    Answers(ops.iter().map(answer).collect())
}

fn command(call: &mut Call<'_>, words: &[Bytes], writes: bool) -> Result<Answer, OpError> {
    let (room, protocol) = (call.data.budget.bytes, call.protocol);
    call.data.budget.spend(0)?;
    let reply = match call.commands.resolve(words) {
        Ok(spec) if spec.writes() && !writes => {
            Reply::error(format_args!("'{}' may write, but was sent as a read", spec.name))
        }
        #[cfg(feature = "scripts")]
        Ok(spec @ spec::Spec { handler: call::Run::Eval(eval), .. }) if spec.takes(words.len()) => {
            match eval(call, words, spec.writes()) {
                Ok(out) => {
                    return call.data.budget.spend(out.len()).map(|()| Answer::Reply(out.into()));
                }
                Err(refusal) => Reply::Error(refusal),
            }
        }
        Ok(spec) => call.run(spec, words),
        Err(unknown) => Reply::Error(unknown),
    };
    // The front end asks again for a read that did not fit beside others.
    if reply.error_text().is_some_and(|text| text == String::from(OpError::AnswerTooLarge)) {
        return Err(OpError::AnswerTooLarge);
    }
    let mut out = Vec::new();
    Writer { out: &mut out, protocol }.reply(&reply);
    // Only the reply counts, not the values that the command has looked at.
    call.data.budget.bytes = room;
    if let Err(error) = call.data.budget.spend(out.len()) {
        if !writes {
            return Err(error);
        }
        // The write has taken effect, so it is answered. The operations behind it are refused.
        call.data.budget.bytes = 0;
    }
    Ok(Answer::Reply(out.into()))
}

/// The keys that an operation names. One that is about a whole database names none.
pub fn keys_of(op: &Op) -> Vec<&[u8]> {
    match op {
        Op::Get { key }
        | Op::StrLen { key }
        | Op::Put { key, .. }
        | Op::Set { key, .. }
        | Op::Append { key, .. }
        | Op::IncrBy { key, .. }
        | Op::GetDel { key }
        | Op::DelIf { key, .. }
        | Op::SetExpiring { key, .. }
        | Op::Expire { key, .. }
        | Op::TimeToLive { key }
        | Op::Watch { key, .. } => vec![key],
        Op::MGet { keys } | Op::Exists { keys } | Op::Del { keys } => {
            keys.iter().map(AsRef::as_ref).collect()
        }
        Op::MSet { pairs } | Op::MSetNx { pairs } => pairs.iter().map(|(key, _)| &**key).collect(),
        Op::IfUnchanged { watched, .. } => watched.iter().map(|watched| &*watched.key).collect(),
        Op::Command { words, .. } => {
            let spec = DATA_COMMANDS.resolve(words).into_iter();
            spec.flat_map(|spec| spec.keys_in(words)).map(AsRef::as_ref).collect()
        }
        Op::DbSize
        | Op::Scan { .. }
        | Op::Keys { .. }
        | Op::Index
        | Op::Stamp(_)
        | Op::Sharded { .. } => Vec::new(),
    }
}

/// Which groups of a sharded store `op` needs; an error if none can execute it.
pub fn scope_of(op: &Op) -> Result<Scope, OpError> {
    match op {
        Op::DbSize | Op::Keys { .. } => Ok(Scope::AllKeys),
        Op::Scan { cursor, .. } => {
            Ok(Scope::Slot((cursor / CURSORS_PER_SLOT).min(u64::from(SLOTS - 1)) as u16))
        }
        Op::Watch { db: 1.., .. } | Op::Sharded { .. } => Err(OpError::NeedsOneGroup),
        Op::Command { db, words, .. } => match DATA_COMMANDS.resolve(words) {
            // These travel as operations, whose answers can be merged.
            Ok(spec) if matches!(spec.name, "dbsize" | "keys" | "scan") => {
                Err(OpError::NeedsOneGroup)
            }
            Ok(spec) => Scope::of_command(*db, spec, words),
            Err(_) => Ok(Scope::Any),
        },
        _ => Scope::of_keys(keys_of(op)),
    }
}
