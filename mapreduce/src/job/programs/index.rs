//! The built-in inverted index: for each word, the files that contain it.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, BufRead as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;

use parking_lot::Mutex;

use super::application::{Application, Emit, Input, Values};
use super::{Failure, Mapped, Part, Program, Records, program};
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
///
/// As an [`Application`] it reads UTF-8. [`Index::program`] reads other encodings, too.
pub struct Index;

impl Index {
    /// Returns the index as a program that converts its input from `encoding` and rejects binary files. Words that
    /// differ only in the `ignored` ways count as the same word. Divide the input for this program with
    /// [`Planner::decoding`](crate::engine::input::Planner::decoding).
    ///
    /// Guessed encodings are logged as warnings with the target `JOB`. So are words that differ
    /// only in their Unicode form, unless `is_exact` is set.
    pub fn program(
        encoding: Encoding,
        ignored: Vec<Difference>,
        is_exact: bool,
    ) -> Arc<dyn Program> {
        Arc::new(DecodingIndex { encoding, ignored, is_exact, logged: Mutex::default() })
    }
}

impl Application for Index {
    fn map(&self, input: &mut Input<'_>, emit: &mut Emit<'_>) -> io::Result<()> {
        let file = input.name().as_os_str().as_bytes().to_vec();
        let mut words = NewWords::new(SEEN_WORDS_MAX);
        let mut line = Vec::new();

        while input.read_until(b'\n', &mut line)? > 0 {
            words.each(&line, |word| {
                emit.pair(word, &file);
                Ok(())
            })?;
            line.clear();
        }
        Ok(())
    }

    fn reduce(&self, word: &[u8], files: &mut Values<'_>, emit: &mut Emit<'_>) {
        // A large file is mapped in parts, and each part may emit the word.
        let mut files: Vec<_> = files.collect();
        files.dedup();
        emit.pair(word, files.join(&b'\t'));
    }

    fn separator(&self) -> &'static str {
        "\t"
    }
}

/// [`Index`], whose reduce function also takes a sample of the words.
struct SampledIndex(Arc<Mutex<KeySample>>);

impl Application for SampledIndex {
    fn map(&self, input: &mut Input<'_>, emit: &mut Emit<'_>) -> io::Result<()> {
        Index.map(input, emit)
    }

    fn reduce(&self, word: &[u8], files: &mut Values<'_>, emit: &mut Emit<'_>) {
        let mut sample = self.0.lock();
        let words_max = if word.is_ascii() { SAMPLED_WORDS } else { 2 * SAMPLED_WORDS };
        if sample.len() < words_max {
            sample.add(word);
        }
        drop(sample);
        Index.reduce(word, files, emit);
    }

    fn separator(&self) -> &'static str {
        Index.separator()
    }
}

/// [`Index`] with a decoder in front of its map function.
struct DecodingIndex {
    encoding: Encoding,
    ignored: Vec<Difference>,
    is_exact: bool,
    /// The warnings that have already been reported. They are remembered to avoid duplicates, because a file may be
    /// mapped in several parts, or more than once.
    logged: Mutex<BTreeSet<Warning>>,
}

impl Program for DecodingIndex {
    fn map(&self, part: &Part<'_>, out: &mut Mapped) -> Result<(), Failure> {
        self.map_part(part, out, &mut TaskSummary::default())
    }

    fn reduce(
        &self,
        records: Records,
        is_last_try: bool,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        program(Index).reduce(records, is_last_try, out)
    }

    fn map_task(
        &self,
        parts: &[Part<'_>],
        out: &mut Mapped,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        parts.iter().try_for_each(|part| self.map_part(part, out, summary))
    }

    fn reduce_task(
        &self,
        records: Records,
        is_last_try: bool,
        out: &mut dyn Write,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        if self.is_exact {
            return self.reduce(records, is_last_try, out);
        }

        let sample = Arc::new(Mutex::new(KeySample::new(&[Difference::Form])));
        program(SampledIndex(Arc::clone(&sample))).reduce(records, is_last_try, out)?;
        let sample = Arc::into_inner(sample).expect("the reducer is dropped").into_inner();
        sample.into_warnings().iter().for_each(|warning| summary.warn(warning));
        Ok(())
    }
}

impl DecodingIndex {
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
            filled = text.append(&mut buffer, chunk_start)?;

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
