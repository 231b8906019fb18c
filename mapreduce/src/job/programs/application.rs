//! Jobs written in Rust: an [`Application`] has `map`, `reduce`, and perhaps `combine`.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;

use super::program::{Failure, Mapped, Part, Program, Records, TakeRecord};
use crate::engine::input::Text;
use crate::job::summary::TaskSummary;

/// The map and reduce functions of a job. Keys and values are bytes.
///
/// A task may run more than once, on several machines, and must give the same result each time.
pub trait Application: Send + Sync + 'static {
    /// Emits pairs for one part of the input: a file, or some lines of a large file.
    fn map(&self, input: &mut Input<'_>, emit: &mut Emit<'_>) -> io::Result<()>;

    /// Emits the output for one key. `values` yields all values of that key, sorted.
    fn reduce(&self, key: &[u8], values: &mut Values<'_>, emit: &mut Emit<'_>);

    /// Whether [`combine`](Self::combine) is to be called. Default: no.
    fn combines(&self) -> bool {
        false
    }

    /// The optional combiner: pre-aggregates the values that one map task has emitted for `key`.
    ///
    /// Every pair that it emits must have that same key. Default: calls [`reduce`](Self::reduce).
    fn combine(&self, key: &[u8], values: &mut Values<'_>, emit: &mut Emit<'_>) {
        self.reduce(key, values, emit);
    }

    /// The text between key and value in the output. Default: a space.
    fn separator(&self) -> &'static str {
        " "
    }
}

/// Wraps an application as the program of a job.
pub fn program(application: impl Application) -> Arc<dyn Program> {
    Arc::new(ApplicationProgram(application))
}

/// A part of the input, to be read as a whole or line by line.
pub struct Input<'a> {
    name: &'a Path,
    text: BufReader<Text>,
}

impl Input<'_> {
    /// The input file, as the user named it.
    pub fn name(&self) -> &Path {
        self.name
    }

    /// Reads the rest of the part. Bytes that are not UTF-8 are replaced by `�`.
    pub fn text(&mut self) -> io::Result<String> {
        let mut bytes = Vec::new();
        self.text.read_to_end(&mut bytes)?;
        match String::from_utf8(bytes) {
            Ok(text) => Ok(text),
            Err(invalid) => Ok(String::from_utf8_lossy(invalid.as_bytes()).into_owned()),
        }
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.text.read(buffer)
    }
}

impl BufRead for Input<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.text.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.text.consume(count);
    }
}

/// Takes the pairs that an application emits.
pub struct Emit<'a> {
    sink: &'a mut TakeRecord<'a>,
    /// The sink's first error. Later pairs are dropped, and the task fails.
    result: io::Result<()>,
}

impl<'a> Emit<'a> {
    fn new(sink: &'a mut TakeRecord<'a>) -> Self {
        Self { sink, result: Ok(()) }
    }

    /// Emits one pair.
    pub fn pair(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        if self.result.is_ok() {
            self.result = (self.sink)(key.as_ref(), value.as_ref());
        }
    }
}

/// The values of one key, sorted.
pub struct Values<'a> {
    records: &'a mut Lookahead,
    key: &'a [u8],
}

impl Iterator for Values<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let (_, value) = self.records.next.take_if(|(key, _)| key == self.key)?;
        self.records.advance();
        Some(value)
    }
}

/// Reads sorted records with one record of lookahead, in order to detect where the values of a key end.
struct Lookahead {
    records: Records,
    next: Option<(Vec<u8>, Vec<u8>)>,
    /// The first read error. It ends the records, and the task fails.
    result: io::Result<()>,
}

impl Lookahead {
    fn advance(&mut self) {
        self.next = None;
        match self.records.next() {
            Ok(record) => self.next = record.map(|(key, value)| (key.to_vec(), value.to_vec())),
            Err(error) => self.result = Err(error),
        }
    }
}

/// Calls `f` once for each key of `records`, with the values of that key.
pub(super) fn for_each_key(
    records: Records,
    mut f: impl FnMut(&[u8], &mut Values<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut records = Lookahead { records, next: None, result: Ok(()) };
    records.advance();

    while let Some((key, _)) = &records.next {
        let key = key.clone();
        let mut values = Values { records: &mut records, key: &key };
        f(&key, &mut values)?;

        // Skip the values that the application has not read.
        values.for_each(drop);
    }
    records.result
}

/// Adapts an [`Application`] to [`Program`].
struct ApplicationProgram<A>(A);

impl<A: Application> Program for ApplicationProgram<A> {
    fn map(
        &self,
        parts: &[Part<'_>],
        out: &mut Mapped,
        _: &mut TaskSummary,
    ) -> Result<(), Failure> {
        for part in parts {
            let mut input = Input { name: part.name, text: part.open()? };
            let mut add = |key: &[u8], value: &[u8]| out.add(fnv1a(key).into(), key, value);
            let mut emit = Emit::new(&mut add);

            let mapped = self.0.map(&mut input, &mut emit);
            mapped.map_err(|error| Failure(format!("{}: {error}", part.name.display())))?;
            emit.result?;
        }
        Ok(())
    }

    fn combines(&self) -> bool {
        self.0.combines()
    }

    fn combine(
        &self,
        records: Records,
        out: &mut TakeRecord<'_>,
        _: &mut TaskSummary,
    ) -> Result<(), Failure> {
        for_each_key(records, |key, values| {
            let mut emit = Emit::new(out);
            self.0.combine(key, values, &mut emit);
            emit.result
        })?;
        Ok(())
    }

    fn reduce(
        &self,
        records: Records,
        _: bool,
        out: &mut dyn Write,
        _: &mut TaskSummary,
    ) -> Result<(), Failure> {
        let separator = self.0.separator().as_bytes();
        let mut write_line = |key: &[u8], value: &[u8]| {
            [key, separator, value, b"\n"].iter().try_for_each(|bytes| out.write_all(bytes))
        };

        for_each_key(records, |key, values| {
            let mut emit = Emit::new(&mut write_line);
            self.0.reduce(key, values, &mut emit);
            emit.result
        })?;
        Ok(())
    }
}

/// The 32-bit FNV-1a hash, which assigns a key to the same reduce task on every machine.
fn fnv1a(key: &[u8]) -> u32 {
    const OFFSET_BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    key.iter().fold(OFFSET_BASIS, |hash, &byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME))
}
