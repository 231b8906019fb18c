//! Checks whether a user may send an operation. An operation that is not a Redis command, such as `Op::Get`, needs the
//! permissions of the equivalent Redis command.

use std::borrow::Cow;
use std::mem;

use super::check::Denial;
use super::user::User;
use crate::bytes::Bytes;
use crate::commands::DATA_COMMANDS;
use crate::commands::properties::Group;
use crate::commands::spec::Keys;
use crate::execute::keys_of;
use crate::level::Level;
use crate::operation::Op;

impl User {
    /// Fails unless the user may send `op`. On success, it [restricts](Self::restrict) the operation.
    pub fn authorize(&self, op: &mut Op) -> Result<(), Denial> {
        self.authorize_at(Level::HIGHEST, op)
    }

    /// Like [`authorize`](Self::authorize), with the commands of `level`.
    pub(super) fn authorize_at(&self, level: Level, op: &mut Op) -> Result<(), Denial> {
        if self.is_unrestricted() {
            return Ok(());
        }
        let words =
            op.words().map_or_else(|| equivalent_command(op).map(Cow::from), |it| Ok(it.into()))?;

        // The store refuses a command that it does not know.
        if let Ok(command) = DATA_COMMANDS.resolve_at(level, &words) {
            self.check_at(level, command, &words, &mut 0)?;
        }
        self.restrict(op);
        Ok(())
    }

    /// If `op` runs a script, attaches this user's name, so that the state machine checks the script's commands against
    /// the user's permissions.
    pub fn restrict(&self, op: &mut Op) {
        let (Op::Command { db, protocol, writes, words }
        | Op::Restricted { db, protocol, writes, words, .. }) = op
        else {
            return;
        };
        let command = words.first().and_then(|name| DATA_COMMANDS.find(name));
        let runs_script =
            command.is_some_and(|it| it.group == Group::Scripting && it.keys != Keys::None);
        if runs_script && !self.is_unrestricted() {
            let words = mem::take(words);
            let user = self.name().into();
            *op = Op::Restricted { db: *db, protocol: *protocol, writes: *writes, words, user };
        }
    }
}

/// The words of a command that needs the same permissions as the typed `op`; empty if it needs none.
fn equivalent_command(op: &Op) -> Result<Vec<Bytes>, Denial> {
    let (name, after_each_key): (&str, &[&str]) = match op {
        Op::Get { .. } => ("get", &[]),
        Op::MGet { .. } => ("mget", &[]),
        Op::StrLen { .. } => ("strlen", &[]),
        Op::Exists { .. } | Op::Watch { .. } => ("exists", &[]),
        Op::DbSize => ("dbsize", &[]),
        Op::Scan { .. } | Op::ScanKind { .. } => ("scan", &[]),
        Op::Keys { .. } => ("keys", &[]),
        Op::Set { get: true, .. } | Op::SetExpiring { get: true, .. } => ("set", &["", "get"]),
        Op::Put { .. } | Op::Set { .. } | Op::SetExpiring { .. } => ("set", &[]),
        Op::Append { .. } => ("append", &[]),
        Op::IncrBy { .. } => ("incrby", &[]),
        Op::GetDel { .. } => ("getdel", &[]),
        Op::Del { .. } | Op::DelIf { .. } => ("del", &[]),
        Op::MSet { .. } => ("mset", &[""]),
        Op::MSetNx { .. } => ("msetnx", &[""]),
        Op::Expire { .. } => ("pexpire", &[]),
        Op::TimeToLive { .. } => ("pttl", &[]),
        Op::Index | Op::IfUnchanged { .. } | Op::Batch(_) | Op::UpdateLease { .. } => {
            return Ok(Vec::new());
        }
        // The remaining operations are internal, and only nodes may send them.
        _ => return Err(Denial::of_command("internal")),
    };

    let mut words = vec![Bytes::from(name)];
    for key in keys_of(op) {
        words.push(key.into());
        words.extend(after_each_key.iter().copied().map(Bytes::from));
    }
    Ok(words)
}
