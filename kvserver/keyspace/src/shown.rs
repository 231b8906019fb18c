//! Formats operations for people to read: as Redis commands, with passwords removed.

use std::borrow::Cow;
use std::fmt;

use crate::operation::Op;

/// A line shows this many words of a command, and this many bytes of each.
const WORDS_MAX: usize = 16;
const WORD_BYTES_MAX: usize = 64;

const REDACTED: &[u8] = b"(redacted)";

/// The command of a client. Its [`Display`](fmt::Display) is one line without control characters.
#[derive(Debug)]
pub struct ShownCommand<'a> {
    /// The database.
    pub db: u8,
    words: Vec<Cow<'a, [u8]>>,
}

impl<'a> ShownCommand<'a> {
    /// The command that does what `op` does. A typed operation is shown without its condition and its expiry, and only
    /// if it changes keys.
    pub fn of<B: AsRef<[u8]>>(op: &'a Op<B>) -> Option<Self> {
        let flat =
            |pairs: &'a [(B, B)]| pairs.iter().flat_map(|(key, value)| [key, value]).collect();
        let (name, arguments): (&str, Vec<&B>) = match op {
            Op::Command { db, words, .. } | Op::Restricted { db, words, .. } => {
                return Some(Self::from_words(*db, words));
            }
            Op::Put { key, value }
            | Op::Set { key, value, .. }
            | Op::SetExpiring { key, value, .. } => ("SET", vec![key, value]),
            Op::Append { key, value } => ("APPEND", vec![key, value]),
            Op::IncrBy { key, .. } => ("INCRBY", vec![key]),
            Op::GetDel { key } => ("GETDEL", vec![key]),
            Op::Del { keys } => ("DEL", keys.iter().collect()),
            Op::DelIf { key, .. } => ("DELEX", vec![key]),
            Op::MSet { pairs } => ("MSET", flat(pairs)),
            Op::MSetNx { pairs } => ("MSETNX", flat(pairs)),
            Op::Expire { key, .. } => ("PEXPIRE", vec![key]),
            _ => return None,
        };

        let mut words = vec![name.as_bytes().into()];
        words.extend(arguments.into_iter().map(|word| word.as_ref().into()));
        if let Op::IncrBy { by, .. } = op {
            words.push(by.to_string().into_bytes().into());
        }
        Some(Self { db: 0, words })
    }

    /// The command of `op`, if it changes users or settings, or replaces a whole database.
    pub fn from_admin_op<B: AsRef<[u8]>>(op: &'a Op<B>) -> Option<Self> {
        let name = op.words()?.first()?.as_ref();
        let is_of_admin = ["acl", "config", "flushall", "flushdb", "swapdb"]
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
        (is_of_admin && !op.is_read()).then(|| Self::of(op))?
    }

    fn from_words<B: AsRef<[u8]>>(db: u8, words: &'a [B]) -> Self {
        let mut command =
            Self { db, words: words.iter().map(|word| word.as_ref().into()).collect() };
        if let Some(name) = command.words.first_mut() {
            name.to_mut().make_ascii_uppercase();
        }

        let [is_acl, is_config] = ["ACL", "CONFIG"].map(|name| command.is(name));
        let mut follows_secret = false;
        for word in command.words.iter_mut().skip(2).filter(|_| is_acl || is_config) {
            if follows_secret || (is_acl && word.iter().any(|byte| b"><#!".contains(byte))) {
                *word = REDACTED.into();
            }
            follows_secret |= is_config && (contains(word, b"pass") || contains(word, b"auth"));
        }
        command
    }

    /// The name and the arguments.
    pub fn words(&self) -> impl Iterator<Item = &[u8]> {
        self.words.iter().map(|word| &**word)
    }

    /// Whether the command has this `name`, which is in capitals.
    pub fn is(&self, name: &str) -> bool {
        self.words.first().is_some_and(|first| **first == *name.as_bytes())
    }

    /// Whether it deletes all keys of a database.
    pub fn is_flush(&self) -> bool {
        self.is("FLUSHALL") || self.is("FLUSHDB")
    }

    /// Whether the untruncated words, joined by spaces, begin with `text`, ignoring ASCII case.
    pub fn begins_with(&self, text: &str) -> bool {
        self.words
            .join(&b' ')
            .get(..text.len())
            .is_some_and(|begin| begin.eq_ignore_ascii_case(text.as_bytes()))
    }

    /// Whether the untruncated words, joined by spaces, contain `text`, ignoring ASCII case.
    pub fn contains(&self, text: &str) -> bool {
        contains(&self.words.join(&b' '), text.as_bytes())
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    part.is_empty() || text.windows(part.len()).any(|window| window.eq_ignore_ascii_case(part))
}

impl fmt::Display for ShownCommand<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, word) in self.words.iter().take(WORDS_MAX).enumerate() {
            let space = if nth == 0 { "" } else { " " };
            let shown = &word[..word.len().min(WORD_BYTES_MAX)];
            let quote = if shown.is_empty() || shown.contains(&b' ') { "\"" } else { "" };
            write!(f, "{space}{quote}")?;
            for chunk in shown.utf8_chunks() {
                write!(f, "{}{}", chunk.valid().escape_debug(), chunk.invalid().escape_ascii())?;
            }
            write!(f, "{quote}{}", if shown.len() < word.len() { "…" } else { "" })?;
        }
        match self.words.len().saturating_sub(WORDS_MAX) {
            0 => Ok(()),
            more => write!(f, " … ({more} more)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_one_line_and_no_password_is_shown_or_found() {
        for (words, line) in [
            (&["set", "é", "a b\n\x1b"][..], r#"SET é "a b\n\u{1b}""#),
            (&["acl", "setuser", "ann", ">tiger", "+get"], "ACL setuser ann (redacted) +get"),
            (&["config", "set", "RequirePass", "tiger"], "CONFIG set RequirePass (redacted)"),
        ] {
            let command = ShownCommand::from_words(0, words);
            assert_eq!(command.to_string(), line);
            assert!(command.contains(&words[..2].join(" ")) && !command.contains("tiger"));
        }
    }
}
