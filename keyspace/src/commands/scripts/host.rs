//! Executes the commands of `redis.call`, and prices them by numbers that are the same at every peer.

use oarlock_lua as lua;

use super::replies;
use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied, Run};
use crate::commands::plan::database;
use crate::commands::scope::Scope;
use crate::commands::spec::{Spec, Words};
use crate::operation::OpError;
use crate::reply::Reply;

/// The store keeps each version of a value until the script ends, so this price also bounds that memory, to 120 MB.
const WRITTEN_PER_STEP: usize = 4;
const READ_PER_STEP: usize = 16;
const STEPS_PER_KEY_SEEN: usize = 10;

/// Commands that merge all tables of the store, or compute with long numbers.
const SLOW: [&str; 6] = ["flushall", "incrbyfloat", "keys", "randomkey", "scan", "swapdb"];
const SLOW_STEPS: usize = 2000;

/// Commands of the front end that a script has too.
const OWN: [&str; 4] = ["echo", "ping", "select", "wait"];

/// Commands that wait, and commands about one connection or one node, which would differ between peers.
const FORBIDDEN: [&str; 21] = [
    "auth",
    "blmove",
    "blpop",
    "brpop",
    "brpoplpush",
    "bzpopmax",
    "bzpopmin",
    "client",
    "cluster",
    "command",
    "config",
    "discard",
    "exec",
    "function",
    "hello",
    "info",
    "multi",
    "quit",
    "role",
    "unwatch",
    "watch",
];

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const WRONG_NUMBER: &str = "ERR Wrong number of args calling Redis command from script";

pub(super) struct Host<'a, 'b> {
    pub(super) call: &'a mut Call<'b>,
    pub(super) may_write: bool,
    /// A command has exceeded the request's budget, which ends the script. Other clients may be the cause, so the script
    /// must not stay half done.
    pub(super) is_over_budget: bool,
    /// With several groups: that of the declared keys. The script may touch no other slot.
    pub(super) scope: Option<Scope>,
}

fn find<'a>(names: &[&'a str], word: &[u8]) -> Option<&'a str> {
    names.iter().copied().find(|name| name.as_bytes().eq_ignore_ascii_case(word))
}

impl lua::Host for Host<'_, '_> {
    fn call(&mut self, words: &[&[u8]]) -> (lua::Reply, u64) {
        let words: Words = words.iter().copied().map(Bytes::from).collect();
        let (before, written) = (self.call.data.budget.clone(), self.written_bytes());
        let (replied, mut steps) = match self.call.commands.resolve(&words) {
            Ok(spec) => {
                let steps = if SLOW.contains(&spec.name) { SLOW_STEPS } else { 0 };
                (self.on_data(spec, &words), steps)
            }
            Err(_) => (self.on_connection(&words), 0),
        };
        steps += (self.written_bytes() - written) / WRITTEN_PER_STEP;
        let budget = &mut self.call.data.budget;
        steps += (before.bytes - budget.bytes) / READ_PER_STEP
            + (budget.seen - before.seen) * STEPS_PER_KEY_SEEN;
        // This reply is no part of the request's answers.
        budget.bytes = before.bytes;
        let reply = replied.unwrap_or_else(Reply::Error);
        self.is_over_budget =
            reply.error_text().is_some_and(|text| text == String::from(OpError::AnswerTooLarge));
        (replies::for_script(reply), if self.is_over_budget { u64::MAX } else { steps as u64 })
    }

    fn knows(&self, name: &[u8]) -> bool {
        self.call.commands.find(name).is_some()
            || find(&OWN, name).or(find(&FORBIDDEN, name)).is_some()
    }
}

impl Host<'_, '_> {
    fn written_bytes(&self) -> usize {
        self.call.data.keyspace().tree.undo_bytes()
    }

    fn on_data(&mut self, spec: &Spec<Run>, words: &[Bytes]) -> Replied {
        if !spec.takes(words.len()) {
            Err(WRONG_NUMBER.into())
        } else if spec.group == "scripting" {
            Err(NOT_ALLOWED.into())
        } else if let Some(scope) = self.scope
            && Scope::of_command(self.call.data.db, spec, words)?.with(scope) != Ok(scope)
        {
            Err("ERR with several groups a script may touch only the slot of its declared keys"
                .into())
        } else if !self.may_write && spec.writes() {
            Err("ERR Write commands are not allowed from read-only scripts.".into())
        } else {
            Ok(self.call.run(spec, words))
        }
    }

    fn on_connection(&mut self, words: &[Bytes]) -> Replied {
        match (find(&OWN, &words[0]), &words[1..]) {
            (Some("ping"), []) => Ok(Reply::status("PONG")),
            (Some("ping" | "echo"), [text]) => Ok(Reply::bulk(&**text)),
            (Some("select"), [db]) => {
                self.call.data.db = database(db)?;
                Ok(Reply::ok())
            }
            // As in Redis, a script does not wait, and counts no replica.
            (Some("wait"), [_, _]) => Ok(Reply::count(0)),
            (Some(_), _) => Err(WRONG_NUMBER.into()),
            _ if find(&FORBIDDEN, &words[0]).is_some() => Err(NOT_ALLOWED.into()),
            _ => Err("ERR Unknown Redis command called from script".into()),
        }
    }
}
