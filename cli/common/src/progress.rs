//! Reports the progress of a long subcommand. The subcommand supplies the wording of the line.
//!
//! On a terminal, one line is redrawn in place. In a file or a pipe every line stays, so only a few
//! lines are printed.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::termios::tcgetwinsize;

use crate::output;

/// Moves the cursor to the start of its row, and erases the row.
const ERASE_ROW: &str = "\r\x1b[K";
/// The shortest time between two redraws by [`ProgressReporter::update`] on a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest time between two lines of [`ProgressReporter::update`] in a file or a pipe.
const FILE_INTERVAL: Duration = Duration::from_secs(10);
/// How many lines [`ProgressReporter::update_step`] prints in all to a file or a pipe.
const FILE_STEP_LINES: u64 = 10;

/// The stream that a reporter writes to.
#[derive(Clone, Copy)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// The escape sequence that erases a progress line, or an empty string if the stream is not a terminal. A logger
    /// prints this sequence before each message, so that the message is not appended to a progress line.
    pub fn erase_sequence(self) -> &'static str {
        if self.is_terminal() { ERASE_ROW } else { "" }
    }

    fn is_terminal(self) -> bool {
        match self {
            Self::Stdout => io::stdout().is_terminal(),
            Self::Stderr => io::stderr().is_terminal(),
        }
    }

    /// The terminal's current width. `None` if the terminal reports no width, as a serial line
    /// does.
    fn columns(self) -> Option<usize> {
        let size = match self {
            Self::Stdout => tcgetwinsize(io::stdout()),
            Self::Stderr => tcgetwinsize(io::stderr()),
        };
        size.ok().map(|size| usize::from(size.ws_col)).filter(|&columns| columns > 0)
    }

    /// Ignores errors: the work goes on even if its progress cannot be shown.
    fn write(self, text: &str) {
        match self {
            Self::Stdout => drop(output::write(text.as_bytes())),
            Self::Stderr => output::remark_on_line(text),
        }
    }
}

/// Shows one subcommand's progress. Any thread may update it.
pub struct ProgressReporter {
    stream: Stream,
    is_terminal: bool,
    began: Instant,
    shown: Mutex<Shown>,
}

/// The lines that a reporter has shown so far.
#[derive(Default)]
struct Shown {
    count: u64,
    last_line: String,
    /// When the last line was shown, counted from the reporter's start.
    last_at: Duration,
}

impl ProgressReporter {
    pub fn new(stream: Stream) -> Self {
        let is_terminal = stream.is_terminal();
        Self { stream, is_terminal, began: Instant::now(), shown: Mutex::default() }
    }

    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Reports the progress of work that advances continuously. The line is shown only if enough time has passed since
    /// the previous line or the start, so a short run shows nothing. The same line is never written to a file or a pipe
    /// twice in a row.
    pub fn update(&self, line: impl FnOnce() -> String) {
        // If another thread is updating, this update is not needed, and must not wait for a
        // terminal.
        let Some(mut shown) = self.shown.try_lock() else { return };
        let interval = if self.is_terminal { TERMINAL_INTERVAL } else { FILE_INTERVAL };
        if self.elapsed() < shown.last_at + interval {
            return;
        }

        let line = line();
        if self.is_terminal || line != shown.last_line {
            self.show(&mut shown, line);
        }
    }

    /// Reports the progress of work that consists of `total` steps, of which `done` are complete. On a terminal, `line`
    /// is shown for every step. In a file or a pipe, a line is printed only after each tenth of the steps.
    pub fn update_step(&self, done: u32, total: u32, line: String) {
        let mut shown = self.shown.lock();
        if self.is_terminal || is_step_line_due(done, total, shown.count) {
            self.show(&mut shown, line);
        }
    }

    /// Prints a permanent message, which later progress lines do not overwrite. On a terminal it replaces the current
    /// progress line.
    pub fn print(&self, message: &str) {
        self.erase();
        self.stream.write(&format!("{message}\n"));
    }

    /// Removes the progress line from the terminal, so that other output can follow.
    pub fn erase(&self) {
        if self.is_terminal && self.shown.lock().count > 0 {
            self.stream.write(ERASE_ROW);
        }
    }

    fn show(&self, shown: &mut Shown, line: String) {
        if self.is_terminal {
            self.stream.write(&redraw(&line, self.stream.columns()));
        } else {
            self.stream.write(&format!("{line}\n"));
        }
        *shown = Shown { count: shown.count + 1, last_line: line, last_at: self.elapsed() };
    }
}

/// Returns the text that overwrites the terminal's current row with `line`. Every character of `line` is assumed to be
/// one column wide.
///
/// The line is cut so that it does not wrap: the next redraw erases only one row. The last column
/// stays empty, because some terminals wrap as soon as it is written.
fn redraw(line: &str, columns: Option<usize>) -> String {
    let width = columns.map_or(usize::MAX, |columns| columns - 1);
    ERASE_ROW.chars().chain(line.chars().take(width)).collect()
}

/// Whether another progress line is due in a file or a pipe, after `lines_shown` lines. One line is due for each tenth
/// of the `total` steps that is complete.
fn is_step_line_due(done: u32, total: u32, lines_shown: u64) -> bool {
    u64::from(done) * FILE_STEP_LINES >= u64::from(total) * (lines_shown + 1)
}

/// Formats a duration as `7:05`, and from one hour on as `2:03:04`.
pub fn clock(time: Duration) -> String {
    let hours = time.as_secs() / 3600;
    let minutes = time.as_secs() / 60 % 60;
    let seconds = time.as_secs() % 60;
    if hours == 0 {
        format!("{minutes}:{seconds:02}")
    } else {
        format!("{hours}:{minutes:02}:{seconds:02}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_cut_so_that_it_does_not_wrap() {
        let line = "12 of 300 map tasks done, 0 of 10 reduce tasks, 0:07";
        assert_eq!(redraw(line, Some(40)), format!("{ERASE_ROW}{}", &line[..39]));
        assert_eq!(redraw(line, Some(80)), format!("{ERASE_ROW}{line}"));
        assert_eq!(redraw(line, None), format!("{ERASE_ROW}{line}"));
    }

    #[test]
    fn a_file_gets_ten_lines_or_one_for_each_step() {
        for (total, expected) in [(100, 10), (1000, 10), (3, 3), (25, 10), (1, 1)] {
            let mut lines = 0;
            for done in 1..=total {
                lines += u64::from(is_step_line_due(done, total, lines));
            }
            assert_eq!(lines, expected, "{total} steps");
        }
    }

    #[test]
    fn the_clock_shows_hours_only_when_needed() {
        for (seconds, expected) in [(0, "0:00"), (65, "1:05"), (3599, "59:59"), (7384, "2:03:04")] {
            assert_eq!(clock(Duration::from_secs(seconds)), expected);
        }
    }
}
