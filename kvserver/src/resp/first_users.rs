//! The users with which a cluster begins, from a text in the form of Redis's `aclfile`.

use std::sync::mpsc;

use oarlock_keyspace::commands::{Arguments, CommandResult, DATA_COMMANDS};
use oarlock_keyspace::users::DEFAULT_USER;
use oarlock_keyspace::{Answer, Bytes, Level, Op, Protocol};

use super::commands::acl::setuser::check_names;
use super::commands::table::COMMANDS;
use super::server_state::FrontEnd;
use crate::machine::KvMachine;
use crate::service::messages::Request;

/// One `ACL SETUSER` for each user, with hashes in place of passwords.
#[derive(Clone, Debug)]
pub struct FirstUsers(Vec<Op>);

impl FirstUsers {
    /// Reads the lines `user NAME RULE…`. Unless one names the default user, that is off, or keeps the node's password if
    /// the node has a `password`. No error repeats a word of the text, which may be a password.
    pub fn parse(text: &str, password: Option<&str>) -> Result<Self, String> {
        let text = text.replace("\r\n", "\n");
        let of_default = password.map_or("off".to_owned(), |password| format!(">{password}"));
        let mut users: Vec<(String, &str, Vec<&str>)> = Vec::new();
        for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [] => {}
                [first, ..] if first.starts_with('#') => {}
                ["user", name, ..] if users.iter().any(|it| it.1 == name) => {
                    return Err(format!("line {number} repeats a user; join its rules"));
                }
                ["user", name, ref rules @ ..] => {
                    users.push((format!("line {number}"), name, [&["reset"], rules].concat()));
                }
                _ => {
                    return Err(format!(
                        "line {number} is not of the form `user NAME on >PASSWORD ~* &* +@all`"
                    ));
                }
            }
        }
        if users.iter().all(|it| it.1 != DEFAULT_USER) {
            users.push(("the default user is off".to_owned(), DEFAULT_USER, vec![&of_default]));
        }
        // The store lets the default user go only once another can change users.
        users.sort_by_key(|it| it.1 == DEFAULT_USER);

        let mut trial = KvMachine::default();
        _ = trial.apply_at(1, Request::raise_level(Level::HIGHEST));
        let check = |(place, name, rules): &(String, &str, Vec<&str>)| {
            let error = match operation_for(name, rules) {
                Err(error) => error.to_string(),
                Ok(op) => match error_in(&trial.execute_at(2, std::slice::from_ref(&op))[0]) {
                    None => return Ok(op),
                    Some(error) => error,
                },
            };
            Err(format!("{place}: {}", error.rsplit("': ").next().unwrap_or_default()))
        };
        users.iter().map(check).collect::<Result<_, _>>().map(Self)
    }

    /// Lets `front` serve no client before the store has users.
    pub fn close(front: &FrontEnd) {
        front.users.await_first();
    }

    /// Whether the store has no users yet, according to its leader; `None` if that does not answer.
    pub fn are_missing(front: &FrontEnd) -> Option<bool> {
        let (op, read) = front.users.begin_read();
        front
            .users
            .take_answer(read, &execute(front, vec![op])?[0])
            .then(|| front.users.stored().is_empty())
    }

    /// Makes the users, and returns whether that has succeeded. It may be repeated. They come in one step, unless the
    /// store `has_groups`; such a store is not new.
    pub fn make(&self, front: &FrontEnd, has_groups: bool) -> bool {
        let succeeds = |ops: &[Op]| {
            execute(front, ops.to_vec())
                .is_some_and(|answers| answers.iter().all(|it| error_in(it).is_none()))
        };
        front.store.check_level(Level::TWO).is_ok()
            && self.0.chunks(if has_groups { 1 } else { self.0.len() }).all(succeeds)
    }
}

fn operation_for(name: &str, rules: &[&str]) -> CommandResult<Op> {
    let mut arguments: Arguments =
        ["ACL", "SETUSER", name].iter().chain(rules).map(|word| Bytes::from(*word)).collect();
    check_names(&COMMANDS, &mut arguments)?;
    Ok(DATA_COMMANDS.resolve(&arguments)?.plan(arguments, 0, Protocol::Resp2)?.op)
}

fn execute(front: &FrontEnd, ops: Vec<Op>) -> Option<Vec<Answer>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    front.store.execute_with(ops, Box::new(move |result| drop(sender.send(result))));
    Some(receiver.recv().ok()?.ok()?.to_vec())
}

fn error_in(answer: &Answer) -> Option<String> {
    match answer {
        Answer::Error(error) => Some(error.to_string()),
        Answer::Reply(reply) => {
            Some(String::from_utf8_lossy(reply.strip_prefix(b"-")?).trim().to_owned())
        }
        _ => None,
    }
}
