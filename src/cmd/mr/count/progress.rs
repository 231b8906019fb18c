//! How much of the files was read, on standard error: a line that changes on a terminal, now and then a new one elsewhere.

use std::io::{self, IsTerminal as _};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::cmd::shared::process::output;

/// How often a terminal shows it.
const ON_TERMINAL: Duration = Duration::from_millis(200);
/// Elsewhere lines stay, and short runs need none.
const ELSEWHERE: Duration = Duration::from_secs(10);

/// Clears the line of the cursor.
const ERASE: &str = "\r\x1b[K";

pub(super) struct Progress {
    began: Instant,
    is_terminal: bool,
    /// How many bytes are to be read, except from pipes.
    total: u64,
    read: AtomicU64,
    /// How often it was shown.
    shown: AtomicU64,
}

impl Progress {
    pub(super) fn new(total: u64) -> Self {
        let is_terminal = io::stderr().is_terminal();
        let (read, shown) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { began: Instant::now(), is_terminal, total, read, shown }
    }

    /// Another `bytes` were read. Any thread calls it.
    pub(super) fn add(&self, bytes: u64) {
        let read = self.read.fetch_add(bytes, Relaxed) + bytes;
        let pause = if self.is_terminal { ON_TERMINAL } else { ELSEWHERE };
        let elapsed = self.began.elapsed();
        let due = (elapsed.as_millis() / pause.as_millis()) as u64;
        // Of the threads that find it due, one shows it.
        if self.total > 0 && self.shown.fetch_max(due, Relaxed) < due {
            let line = line(read, self.total, elapsed);
            if self.is_terminal {
                output::remark_on_line(format!("{ERASE}{line}"));
            } else {
                output::remark(line);
            }
        }
    }

    /// Takes the line off the terminal.
    pub(super) fn end(&self) {
        if self.is_terminal && self.shown.load(Relaxed) > 0 {
            output::remark_on_line(ERASE);
        }
    }
}

fn line(read: u64, total: u64, elapsed: Duration) -> String {
    let [read_mb, total_mb] = [read, total].map(|bytes| bytes / 1_000_000);
    let seconds = elapsed.as_secs();
    format!("{} %: read {read_mb} of {total_mb} MB in {seconds} s", read.min(total) * 100 / total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_how_far_it_is() {
        let line = line(500_000_000, 2_000_000_000, Duration::from_millis(3900));
        assert_eq!(line, "25 %: read 500 of 2000 MB in 3 s");
    }
}
