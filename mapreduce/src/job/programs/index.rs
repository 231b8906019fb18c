//! The built-in inverted index: for each word, the files that contain it.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;

use parking_lot::Mutex;

use super::application::for_each_key;
use super::{Failure, Mapped, Part, Program, Records};
use crate::engine::Error;
use crate::engine::count::words;
use crate::engine::input::{Decoded, Encoding, Warning};
use crate::engine::spelling::{Difference, KeySample, fold};
use crate::job::summary::TaskSummary;

/// A map task remembers up to this many words to avoid emitting them again. When the set is full,
/// it is cleared.
const SEEN_WORDS_MAX: usize = 500_000;

/// The peak memory per remembered word, which is reached while the hash set grows.
const SEEN_WORD_BYTES: usize = 128;

/// The size of the sample of words that is checked for different spellings of the same word. ASCII words are added
/// until the sample has this size. Non-ASCII words, which are the ones that can differ in their Unicode form, are added
/// until it has twice this size.
const SAMPLED_WORDS: usize = 50_000;

/// The number of files that are reported individually for each kind of warning.
const WARNED_FILES_MAX: usize = 3;

/// Lists the files that each word is in, separated by tabs. Words are those of
/// [`Keys::Words`](crate::engine::count::Keys::Words).
pub struct Index;

impl Index {
    /// Returns the index as a program that converts its input from `encoding` and rejects binary files. Words that
    /// differ only in the `ignored` ways count as the same word. Divide the input for this program with
    /// [`Planner::decoding`](crate::engine::input::Planner::decoding).
    ///
    /// Words that differ only in their Unicode form are logged as warnings with the target `JOB`,
    /// unless `is_exact` is set.
    pub fn program(
        encoding: Encoding,
        ignored: Vec<Difference>,
        is_exact: bool,
    ) -> Arc<dyn Program> {
        Arc::new(IndexProgram { encoding, ignored, is_exact, logged: Mutex::default() })
    }
}

/// The program of [`Index`].
struct IndexProgram {
    encoding: Encoding,
    ignored: Vec<Difference>,
    is_exact: bool,
    /// The warnings that have already been reported. They are remembered to avoid duplicates, because a file may be
    /// mapped in several parts, or more than once.
    logged: Mutex<BTreeSet<Warning>>,
}

impl Program for IndexProgram {
    fn map(
        &self,
        parts: &[Part<'_>],
        out: &mut Mapped,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        parts.iter().try_for_each(|part| self.map_part(part, out, summary))
    }

    fn reduce(
        &self,
        records: Records,
        _is_last_try: bool,
        out: &mut dyn Write,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        let mut sample = KeySample::new(&[Difference::Form]);
        for_each_key(records, |word, files| {
            let words_max = if word.is_ascii() { SAMPLED_WORDS } else { 2 * SAMPLED_WORDS };
            if !self.is_exact && sample.len() < words_max {
                sample.add(word);
            }

            // A large file is mapped in parts, and each part may emit the word.
            let mut files: Vec<_> = files.collect();
            files.dedup();
            [word, b"\t", &files.join(&b'\t'), b"\n"]
                .iter()
                .try_for_each(|bytes| out.write_all(bytes))
        })?;

        sample.into_warnings().iter().for_each(|warning| summary.warn(warning));
        Ok(())
    }
}

impl IndexProgram {
    fn map_part(
        &self,
        part: &Part<'_>,
        out: &mut Mapped,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        let file = part.name.as_os_str().as_bytes();
        let mut text = Decoded::open(part.piece, self.encoding)?;
        let mut words = NewWords::new(SEEN_WORDS_MAX.min(out.budget.sort_bytes / SEEN_WORD_BYTES));
        let mut buffer = Vec::new();
        let mut filled = 0;

        while !text.is_exhausted() {
            let chunk_start = filled;
            filled =
                text.append(&mut buffer, chunk_start).map_err(|error| in_original(error, part))?;

            // The last word may continue in the next chunk.
            let end = if text.is_exhausted() {
                filled
            } else {
                words::last_end(&buffer[chunk_start..filled]).map_or(0, |end| chunk_start + end)
            };
            words.each(&buffer[..end], |word| {
                let word = fold(word, &self.ignored);
                out.add(crc32fast::hash(&word).into(), &word, file)
            })?;
            buffer.copy_within(end..filled, 0);
            filled -= end;
        }

        for mut warning in text.take_warnings() {
            part.name.clone_into(&mut warning.path);
            self.report(warning, summary);
        }
        Ok(())
    }

    fn report(&self, warning: Warning, summary: &mut TaskSummary) {
        let mut logged = self.logged.lock();
        let earlier_files = logged.iter().filter(|other| other.text == warning.text).count();
        if earlier_files > WARNED_FILES_MAX || !logged.insert(warning.clone()) {
            return;
        }
        drop(logged);

        if earlier_files < WARNED_FILES_MAX {
            summary.warn(&warning.to_string());
        } else {
            summary.warn(&format!("{warning} (further files of this kind are not named)"));
        }
    }
}

/// Makes `error` name the user's file if the worker has read a fetched copy of `part`. The copy lacks the earlier parts
/// of the file, so its lines are counted from the start of the part.
fn in_original(mut error: Error, part: &Part<'_>) -> Error {
    if let Error::Record { path, place, .. } = &mut error
        && path != part.name
    {
        part.name.clone_into(path);
        if part.piece.start > 0 {
            *place = format!("{place}, counted from byte {}", part.piece.start);
        }
    }
    error
}

/// Finds the words of a file, and skips those that it has seen recently.
struct NewWords {
    seen_max: usize,
    seen: HashSet<Box<[u8]>>,
    edges: Vec<u32>,
}

impl NewWords {
    fn new(seen_max: usize) -> Self {
        Self { seen_max, seen: HashSet::new(), edges: Vec::new() }
    }

    fn each(
        &mut self,
        text: &[u8],
        mut on_word: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let count = words::find(text, &mut self.edges);
        for &[start, end] in self.edges[..count].as_chunks().0 {
            let word = &text[start as usize..end as usize];
            if self.seen.contains(word) {
                continue;
            }
            if self.seen.len() == self.seen_max {
                self.seen.clear();
            }
            self.seen.insert(word.into());
            on_word(word)?;
        }
        Ok(())
    }
}
