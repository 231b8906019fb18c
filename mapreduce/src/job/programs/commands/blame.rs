//! Finds the input line at which a command fails, by running it on prefixes of its input.

use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The search gives up after this time.
const SEARCH_MAX: Duration = Duration::from_secs(20);

/// The search gives up when the command succeeds on this many lines: more than any input has.
const LINES_MAX: u64 = 1 << 40;

/// The maximum number of bytes of the failing line that an error message quotes.
const QUOTED_BYTES_MAX: usize = 400;

/// The cause of a command's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// The failure did not happen again, or the search took too long.
    Unknown,
    /// The command also fails on empty input.
    NoInput,
    /// The shortest prefix on which the command fails ends with this line, counted from 1.
    Line(u64),
}

/// Searches for the cause. `fails_on(count)` runs the command on the first `count` lines.
pub(super) fn first_failing_line(mut fails_on: impl FnMut(u64) -> bool) -> Blame {
    let deadline = Instant::now() + SEARCH_MAX;
    if fails_on(0) {
        return Blame::NoInput;
    }

    // Double the prefix until the command fails on it.
    let mut good = 0;
    let mut bad = 1;
    while !fails_on(bad) {
        if Instant::now() > deadline || bad >= LINES_MAX {
            return Blame::Unknown;
        }
        good = bad;
        bad *= 2;
    }

    // Bisect: the command succeeds on `good` lines, and fails on `bad` lines.
    while good + 1 < bad {
        if Instant::now() > deadline {
            return Blame::Unknown;
        }
        let middle = u64::midpoint(good, bad);
        if fails_on(middle) { bad = middle } else { good = middle }
    }
    Blame::Line(bad)
}

/// A writer that forwards only the first `count` lines written to it. After that, writes fail with `BrokenPipe`.
pub(super) struct FirstLines<'a> {
    to: &'a mut dyn Write,
    remaining: u64,
    /// The beginning of the last line that was passed on.
    last_line: Vec<u8>,
    is_at_line_start: bool,
}

impl<'a> FirstLines<'a> {
    pub(super) fn new(count: u64, to: &'a mut dyn Write) -> Self {
        Self { to, remaining: count, last_line: Vec::new(), is_at_line_start: true }
    }

    pub(super) fn last_line(&self) -> String {
        String::from_utf8_lossy(&self.last_line).trim_end().to_owned()
    }
}

impl Write for FirstLines<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.remaining == 0 {
            self.to.flush()?;
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let Some(line) = bytes.split_inclusive(|&byte| byte == b'\n').next() else { return Ok(0) };
        self.to.write_all(line)?;

        if self.is_at_line_start {
            self.last_line.clear();
        }
        let room = QUOTED_BYTES_MAX - self.last_line.len();
        self.last_line.extend_from_slice(&line[..line.len().min(room)]);

        self.is_at_line_start = line.ends_with(b"\n");
        self.remaining -= u64::from(self.is_at_line_start);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_makes_a_command_fail_is_found() {
        for line in [1, 2, 3, 17, 1024, 99_999] {
            assert_eq!(first_failing_line(|count| count >= line), Blame::Line(line));
        }
        assert_eq!(first_failing_line(|_| true), Blame::NoInput);
        assert_eq!(first_failing_line(|_| false), Blame::Unknown);
    }
}
