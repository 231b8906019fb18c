//! Records the commands that the scripts of a log entry call, for `MONITOR`.

use std::mem;

use crate::bytes::Bytes;

/// The calls of one entry are recorded up to about this size.
#[cfg(feature = "scripts")]
const BYTES_MAX: usize = 256 << 10;

/// A command that a script has called.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScriptCall {
    /// The database in which it ran.
    pub db: u8,
    /// Its name and its arguments. The word `(truncated)` alone stands for all further calls of the entry.
    pub words: Vec<Bytes>,
}

/// The calls of the current log entry, in order. Those that were rolled back are not among them.
#[derive(Debug, Default)]
pub struct ScriptCalls {
    /// Whether calls are recorded. The owner of the keyspace must then [take](Self::take) them after each entry.
    pub is_on: bool,
    noted: Vec<ScriptCall>,
    bytes: usize,
}

impl ScriptCalls {
    /// Ends the entry, and returns its calls.
    pub fn take(&mut self) -> Vec<ScriptCall> {
        mem::take(self).noted
    }

    /// The number of calls and bytes recorded so far, for [`roll_back`](Self::roll_back).
    pub(crate) fn savepoint(&self) -> (usize, usize) {
        (self.noted.len(), self.bytes)
    }

    pub(crate) fn roll_back(&mut self, (count, bytes): (usize, usize)) {
        self.noted.truncate(count);
        self.bytes = bytes;
    }

    #[cfg(feature = "scripts")]
    pub(crate) fn note(&mut self, db: u8, words: &[Bytes]) {
        if !self.is_on || self.bytes > BYTES_MAX {
            return;
        }
        self.bytes += size_of::<ScriptCall>() + size_of_val(words);
        self.bytes += words.iter().map(|word| word.len()).sum::<usize>();
        self.noted.push(ScriptCall { db, words: words.to_vec() });
        if self.bytes > BYTES_MAX {
            self.noted.push(ScriptCall { db, words: vec!["(truncated)".into()] });
        }
    }
}
