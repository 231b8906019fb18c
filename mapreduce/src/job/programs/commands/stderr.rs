//! Reads a command's standard error, which carries three things: Hadoop Streaming's counters, the
//! exit codes of the stages of pipelines, and the command's own messages.

use std::io::{self, BufRead as _, BufReader, Read};

use crate::job::summary::Counters;

/// The prefix of a line that reports a pipeline stage's exit code. `verdict.rs` rewrites a command so that the shell
/// writes this prefix, the stage's index and its exit code whenever a stage that feeds a pipe exits.
pub(super) const STAGE_MARK: &str = "oarlock-stage-ended:";

/// The most bytes that a stage's report has: the mark, two numbers and a line end.
const REPORT_BYTES_MAX: usize = STAGE_MARK.len() + 16;

/// Begins a line `reporter:counter:GROUP,NAME,AMOUNT`.
const COUNTER_PREFIX: &str = "reporter:counter:";

/// Begins a line with a status for Hadoop's web page. These lines are dropped.
const STATUS_PREFIX: &str = "reporter:status:";

/// The maximum size of a command's messages that is kept. If there are more, the oldest bytes are dropped. A line that
/// is longer than this is read in several pieces.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Everything that a command has written to standard error.
#[derive(Default)]
pub(super) struct Stderr {
    /// The last `MESSAGE_BYTES_MAX` bytes of the command's own messages.
    pub(super) messages: String,
    pub(super) counters: Counters,
    /// The index and exit code of each monitored stage that exited with a non-zero code.
    pub(super) stage_codes: Vec<(usize, i32)>,
}

impl Stderr {
    /// Reads `stream` to its end.
    pub(super) fn read(stream: impl Read) -> io::Result<Self> {
        let mut stderr = Self::default();
        let mut stream = BufReader::new(stream);
        let mut line = Vec::new();
        while (&mut stream).take(MESSAGE_BYTES_MAX as u64).read_until(b'\n', &mut line)? > 0 {
            // A long line is read in pieces, and a piece could end in the middle of an exit code report (see
            // `STAGE_MARK`). Keep the last bytes of such a piece, and process them together with the next one.
            let is_cut = !line.ends_with(b"\n") && line.len() >= MESSAGE_BYTES_MAX;
            let held_back = if is_cut { REPORT_BYTES_MAX } else { 0 };
            let complete = line.len().saturating_sub(held_back);
            stderr.add_line(&String::from_utf8_lossy(&line[..complete]));
            line.drain(..complete);
        }
        stderr.add_line(&String::from_utf8_lossy(&line));

        stderr.messages.truncate(stderr.messages.trim_end().len());
        Ok(stderr)
    }

    fn add_line(&mut self, mut line: &str) {
        // An exit code report can start in the middle of a line, if the stage's last message did not end with a line
        // feed.
        if let Some((message, report)) = line.rsplit_once(STAGE_MARK)
            && let Some(stage_code) = parse_stage_report(report)
        {
            if !self.stage_codes.contains(&stage_code) && stage_code.1 != 0 {
                self.stage_codes.push(stage_code);
            }
            line = message;
        }

        let is_counter = line.strip_prefix(COUNTER_PREFIX).is_some_and(|rest| self.count(rest));
        if is_counter || line.starts_with(STATUS_PREFIX) {
            return;
        }

        self.messages.push_str(line);
        let excess = self.messages.len().saturating_sub(MESSAGE_BYTES_MAX);
        let keep_from =
            (excess..=self.messages.len()).find(|&offset| self.messages.is_char_boundary(offset));
        self.messages.drain(..keep_from.expect("the end is a boundary"));
    }

    /// Adds `GROUP,NAME,AMOUNT` to the counters. Returns false if it is malformed.
    fn count(&mut self, text: &str) -> bool {
        let Some((counter, amount)) = text.rsplit_once(',') else { return false };
        let (Some((group, name)), Ok(amount)) = (counter.split_once(','), amount.trim().parse())
        else {
            return false;
        };
        self.counters.add(group, name, amount);
        true
    }
}

fn parse_stage_report(report: &str) -> Option<(usize, i32)> {
    let (stage, code) = report.trim().split_once(' ')?;
    Some((stage.parse().ok()?, code.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_and_stage_reports_are_taken_out_of_the_messages() {
        let text = format!(
            "reporter:counter:g,a,2\nreporter:status:busy\nhalf a line{STAGE_MARK} 0 3\n\
             {STAGE_MARK} 1 0\nreporter:counter:g,a,-5\nreporter:counter:g,a,many\n"
        );
        let stderr = Stderr::read(text.as_bytes()).unwrap();
        assert_eq!(stderr.counters.iter().collect::<Vec<_>>(), [("g", "a", -3)]);
        assert_eq!(stderr.stage_codes, [(0, 3)]);
        assert_eq!(stderr.messages, "half a linereporter:counter:g,a,many");
    }

    #[test]
    fn a_stage_report_is_found_after_a_line_of_any_length() {
        for length in MESSAGE_BYTES_MAX - 40..MESSAGE_BYTES_MAX + 5 {
            let text = format!("{}{STAGE_MARK} 0 3\n", "x".repeat(length));
            let stderr = Stderr::read(text.as_bytes()).unwrap();
            assert_eq!(stderr.stage_codes, [(0, 3)], "{length}");
            assert!(stderr.messages.len() <= MESSAGE_BYTES_MAX);
        }
    }
}
