//! The slow log: the last commands of this node's clients that took long.
//!
//! An entry has only the beginning of a long command, and never a password.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use super::clients::Client;

/// An entry has at most this many words, as in Redis.
const WORDS_MAX: usize = 32;

/// An entry has at most this many bytes of each word, as in Redis.
const WORD_BYTES_MAX: usize = 128;

const REDACTED: &[u8] = b"(redacted)";

/// One entry of the slow log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowCommand {
    /// Each entry has the next number.
    pub id: u64,
    /// When the command was answered.
    pub at: SystemTime,
    /// How long the command took. For a data command, this includes its way through the cluster.
    pub took: Duration,
    /// The command's name and arguments, shortened, and without passwords.
    pub words: Vec<Vec<u8>>,
    /// The client's address.
    pub client_addr: String,
    /// The name that the client has given itself.
    pub client_name: String,
}

fn shortened(word: &[u8]) -> Vec<u8> {
    let mut bytes = word[..word.len().min(WORD_BYTES_MAX)].to_vec();
    if word.len() > bytes.len() {
        bytes.extend(format!("... ({} more bytes)", word.len() - bytes.len()).bytes());
    }
    bytes
}

/// The entries, the newest first.
#[derive(Debug, Default)]
pub(in crate::resp) struct SlowLog {
    entries: Mutex<VecDeque<SlowCommand>>,
    /// The number of entries that were ever added.
    added: AtomicU64,
}

impl SlowLog {
    /// Adds the command `words` of `client`, and keeps at most `len_max` entries.
    pub(super) fn add<'a>(
        &self,
        words: impl Iterator<Item = &'a [u8]>,
        took: Duration,
        client: &Client,
        len_max: usize,
    ) {
        let mut entry = SlowCommand {
            id: 0,
            at: SystemTime::now(),
            took,
            words: shown_words(words),
            client_addr: client.addr.clone(),
            client_name: client.details().name.chars().take(WORD_BYTES_MAX).collect(),
        };

        let mut entries = self.entries.lock();
        entry.id = self.added.fetch_add(1, Ordering::Relaxed);
        entries.push_front(entry);
        entries.truncate(len_max);
    }

    /// The newest `count` entries.
    pub(in crate::resp) fn newest(&self, count: usize) -> Vec<SlowCommand> {
        self.entries.lock().iter().take(count).cloned().collect()
    }

    pub(in crate::resp) fn len(&self) -> usize {
        self.entries.lock().len()
    }

    pub(super) fn added(&self) -> u64 {
        self.added.load(Ordering::Relaxed)
    }

    pub(in crate::resp) fn clear(&self) {
        self.entries.lock().clear();
    }
}

/// The words of a command, as an entry has them.
fn shown_words<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let mut first: Vec<&[u8]> = words.by_ref().take(WORDS_MAX).collect();
    let left_out = words.count();
    if left_out > 0 {
        first.pop();
    }

    let public = public_word_count(&first);
    let show = |(nth, word): (usize, &&[u8])| {
        if nth < public { shortened(word) } else { REDACTED.to_vec() }
    };
    let mut shown: Vec<Vec<u8>> = first.iter().enumerate().map(show).collect();
    if left_out > 0 {
        shown.push(format!("... ({} more arguments)", left_out + 1).into_bytes());
    }
    shown
}

/// How many of the first words of a command cannot be a password, even if the command is malformed.
fn public_word_count(words: &[&[u8]]) -> usize {
    let names_secret = |word: &&[u8]| {
        ["requirepass", "masterauth", "primaryauth"]
            .iter()
            .any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    match words {
        [name, ..] if name.eq_ignore_ascii_case(b"auth") || name.eq_ignore_ascii_case(b"hello") => {
            1
        }
        [name, ..] if name.eq_ignore_ascii_case(b"acl") => 2,
        [name, ..] if name.eq_ignore_ascii_case(b"config") => {
            words.iter().position(names_secret).map_or(words.len(), |position| position + 1)
        }
        _ => words.len(),
    }
}
