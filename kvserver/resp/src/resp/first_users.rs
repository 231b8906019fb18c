//! Creates a cluster's initial users from a text in the format of Redis's `aclfile`.

use std::sync::mpsc;

use oarlock_keyspace::commands::{Arguments, CommandResult, DATA_COMMANDS};
use oarlock_keyspace::users::{DEFAULT_USER, Users};
use oarlock_keyspace::{Answer, Bytes, Database, Keyspace, Level, Op, Protocol};

use super::commands::acl::setuser::{check_names, is_password};
use super::commands::table::COMMANDS;
use super::server_state::FrontEnd;

/// A placeholder password hash that matches no known password. The default user has it while the
/// initial users are being created one at a time.
///
/// This has two effects. The cluster requires a password from the first step on. And after a crash,
/// any node can tell from the hash that the creation is unfinished.
const UNFINISHED: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// The prefix of the error for a change that the first group has applied, and that another group
/// will get later.
const MADE_IN_FIRST_GROUP: &str = "UNKNOWNRESULT the change is made";

/// Calls of `ACL SETUSER`, with hashes in place of passwords.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct FirstUsers {
    /// Gives the default user the hash [`UNFINISHED`].
    closing: Op,
    /// One call for each user, with the user's name. The last is for the default user, and removes that hash.
    users: Vec<(String, Op)>,
}

impl FirstUsers {
    /// Parses lines of the form `user NAME RULE…`.
    ///
    /// If no line names the default user, that user is disabled, or keeps the node's `password` if
    /// there is one. Errors never quote the text, because any word of it may be a password.
    pub fn parse(text: &str, password: Option<&str>) -> Result<Self, String> {
        let text = text.replace("\r\n", "\n");
        let own_password = password.map(|password| format!(">{password}"));
        let own_password = own_password.as_deref();
        let mut users: Vec<(String, &str, Vec<&str>)> = Vec::new();
        for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
            // After a rule, only a lone `#` begins a comment. A longer word that starts with `#`
            // may be a truncated password hash, which must not be ignored silently.
            let words: Vec<_> = line.split_whitespace().take_while(|word| *word != "#").collect();
            match words[..] {
                [] => {}
                [first, ..] if first.starts_with('#') => {}
                ["user", name, ..] if is_password(name.as_bytes()) => {
                    return Err(format!(
                        "line {number} has a password in place of the user's name"
                    ));
                }
                ["user", name, ..] if users.iter().any(|it| it.1 == name) => {
                    return Err(format!(
                        "line {number} repeats a user; put all its rules on one line"
                    ));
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
            let rules = own_password.map_or(["off", "nopass"], |rule| ["resetpass", rule]);
            users.push(("the default user is off".to_owned(), DEFAULT_USER, rules.into()));
        }
        // The default user comes last: the store allows restricting it only once another user can
        // change users.
        users.sort_by_key(|it| it.1 == DEFAULT_USER);

        let mut scratch = Keyspace::default();
        scratch.raise_level(Level::HIGHEST);
        let mut try_out = |op: &Op| {
            oarlock_keyspace::execute(
                Database::writing(&mut scratch, 1, None),
                std::slice::from_ref(op),
            )
        };
        let check = |(place, name, rules): &(String, &str, Vec<&str>)| {
            let error = match operation_for(name, rules) {
                Err(error) => error.to_string(),
                Ok(op) => match error_in(&try_out(&op)[0]) {
                    None => return Ok(((*name).to_owned(), op)),
                    Some(error) => error,
                },
            };
            if error.contains("no user that can run ACL SETUSER") {
                return Err("it has no user that can change users; add the line `user admin on >PASSWORD ~* &* +@all`".to_owned());
            }
            let hint = if error.contains("password hash") {
                ". If that is a comment, put a space after its #"
            } else {
                ""
            };
            Err(format!("{place}: {}{hint}", error.rsplit("': ").next().unwrap_or_default()))
        };
        let users = users.iter().map(check).collect::<Result<_, _>>()?;

        let unfinished = format!("#{UNFINISHED}");
        let rules: Vec<&str> = own_password.into_iter().chain([&*unfinished]).collect();
        let closing = operation_for(DEFAULT_USER, &rules).map_err(|error| error.to_string())?;
        Ok(Self { closing, users })
    }

    /// Whether the initial users still have to be created: `users` is empty, or their creation was interrupted.
    pub fn are_missing_in(users: &Users) -> bool {
        let hashes = users.get(DEFAULT_USER.as_bytes()).and_then(|user| user.passwords());
        users.is_empty() || hashes.into_iter().flatten().any(|hash| hash.to_string() == UNFINISHED)
    }

    /// Stops `front` from serving clients until the store has users.
    pub fn close(front: &FrontEnd) {
        front.users.await_first();
    }

    /// Whether the store lacks first users, according to its leader; `None` if that does not answer.
    pub fn are_missing(front: &FrontEnd) -> Option<bool> {
        let (op, read) = front.users.begin_read();
        front
            .users
            .take_answer(read, &execute(front, vec![op])?[0])
            .then(|| Self::are_missing_in(&front.users.stored()))
    }

    /// Creates the users, and returns whether that succeeded. It is safe to repeat.
    ///
    /// A new store gets all users in one atomic request. If the store already has several Raft
    /// groups (`has_groups`), the users are created one at a time.
    pub fn make(&self, front: &FrontEnd, has_groups: bool) -> bool {
        if has_groups
            && front.users.stored().is_empty()
            && !change(front, vec![self.closing.clone()])
        {
            return false;
        }

        let step_len = if has_groups { 1 } else { self.users.len() };
        self.users.chunks(step_len).all(|step| {
            // Another node may have finished meanwhile, and an admin may have changed any user that exists.
            if Self::are_missing(front) != Some(true) {
                return false;
            }
            let stored = front.users.stored();
            let missing = step
                .iter()
                .filter(|(name, _)| name == DEFAULT_USER || stored.get(name.as_bytes()).is_none());
            let ops: Vec<_> = missing.map(|(_, op)| op.clone()).collect();
            ops.is_empty() || change(front, ops)
        })
    }
}

/// Changes users, and returns whether the first group has the change.
fn change(front: &FrontEnd, ops: Vec<Op>) -> bool {
    let Some(answers) = execute(front, ops) else { return false };
    let Some(error) = answers.iter().find_map(error_in) else { return true };
    let Some(rest) = error.strip_prefix(MADE_IN_FIRST_GROUP) else { return false };
    let reservation = rest.split(';').next().unwrap_or_default();
    log::warn!(target: "CLNT", "a change from --users-file was applied{reservation}; see `oarlock health`");
    true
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
