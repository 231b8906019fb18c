//! Explains errors that are caused by feature level 1, by naming the nodes that hold the cluster at that level.
//!
//! The front end itself rejects a plain command that needs level 2, and gives that explanation. In three cases the
//! error comes from the state machine instead, whose replies at level 1 must never change:
//!
//! - A script calls such a command.
//! - The payload of `RESTORE` has a type of level 2.
//! - The key belongs to a group that has not reached the level yet. Each Raft group raises its level
//!   shortly after the first group does.
//!
//! This module appends the explanation to those errors.

use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Answer, Level, Protocol};

use crate::resp::Store;

/// The beginnings of those errors.
const ERRORS: [&str; 3] = [
    "Unknown Redis command called from script",
    "Bad data format: only strings can be restored",
    UNKNOWN_TO_GROUP,
];

/// The start of the store's error for an unknown command. The front end forwards only commands that
/// it knows, so this error means that the key's group is at too low a feature level.
const UNKNOWN_TO_GROUP: &str = "unknown command '";

/// A copy of `answers` in which each such error has the note. `None` if no answer needs one.
pub(super) fn added_to(answers: &[Answer], store: &dyn Store) -> Option<Vec<Answer>> {
    let is_unknown_to_group = answers.iter().find_map(message_of)?.starts_with(UNKNOWN_TO_GROUP);
    let need = match store.check_level(Level::TWO) {
        Err(why) => format!("level 2, and {why}"),
        Ok(()) if is_unknown_to_group => {
            "a higher level, and the key's group has yet to rise (try again)".to_owned()
        }
        Ok(()) => return None,
    };

    let noted = answers.iter().map(|answer| {
        let Some(message) = message_of(answer) else { return answer.clone() };
        let message = format!("{}. It may need {need}", message.trim_end_matches('.'));
        let mut out = Vec::new();
        Writer { out: &mut out, protocol: Protocol::Resp2 }.error(CommandError::new(message));
        Answer::Reply(out.into())
    });
    Some(noted.collect())
}

/// The message of `answer`, if it is one of the [`ERRORS`].
fn message_of(answer: &Answer) -> Option<&str> {
    let Answer::Reply(encoded) = answer else { return None };
    let message = str::from_utf8(encoded.strip_prefix(b"-ERR ")?).ok()?.trim_end();
    ERRORS.iter().any(|error| message.starts_with(error)).then_some(message)
}
