//! Executes the commands of `redis.call`, and prices them by numbers that are the same at every peer.

use oarlock_lua as lua;

use super::replies;
use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied, Run};
use crate::commands::plan::database;
use crate::commands::spec::{Spec, Words};
use crate::reply::Reply;

/// The store keeps each version of a value until the script ends, so this price also bounds that memory, to 120 MB.
const WRITTEN_PER_STEP: usize = 4;
const READ_PER_STEP: usize = 16;
const STEPS_PER_KEY_SEEN: usize = 10;

/// For commands that merge all tables of the store, or compute with long numbers.
const SLOW_COMMAND_STEPS: usize = 2000;

/// Commands of the front end that a script has too.
const OWN: [&str; 3] = ["echo", "ping", "select"];

/// Commands of the front end. They are about one connection or one node, and so would differ between peers.
const FORBIDDEN: [&str; 16] = [
    "auth", "client", "cluster", "command", "config", "discard", "exec", "function", "hello",
    "info", "multi", "quit", "role", "unwatch", "wait", "watch",
];

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const WRONG_NUMBER: &str = "ERR Wrong number of args calling Redis command from script";

pub(super) struct Host<'a, 'b> {
    pub(super) call: &'a mut Call<'b>,
    pub(super) may_write: bool,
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
                let steps = self.uncounted_steps(spec, &words);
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
        (replies::for_script(replied.unwrap_or_else(Reply::Error)), steps as u64)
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

    /// The work of a command that shows neither in the budget nor in its writes.
    fn uncounted_steps(&self, spec: &Spec<Run>, words: &[Bytes]) -> usize {
        match (spec.name, spec.handler) {
            ("scan" | "keys" | "randomkey" | "swapdb" | "flushall" | "incrbyfloat", _) => {
                SLOW_COMMAND_STEPS
            }
            (_, Run::Plan(_)) | ("getbit" | "getrange" | "bitfield_ro", _) => 0,
            _ => {
                let values = spec.keys_in(words).filter_map(|key| self.call.data.get(key));
                values.map(|value| value.len() / READ_PER_STEP).sum()
            }
        }
    }

    fn on_data(&mut self, spec: &Spec<Run>, words: &[Bytes]) -> Replied {
        if !spec.takes(words.len()) {
            Err(WRONG_NUMBER.into())
        } else if spec.group == "scripting" {
            Err(NOT_ALLOWED.into())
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
            (Some(_), _) => Err(WRONG_NUMBER.into()),
            _ if find(&FORBIDDEN, &words[0]).is_some() => Err(NOT_ALLOWED.into()),
            _ => Err("ERR Unknown Redis command called from script".into()),
        }
    }
}
