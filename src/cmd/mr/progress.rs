//! What a job tells on standard error: a line that changes on a terminal, and a few lines elsewhere.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use oarlock_mapreduce::job::rules::Job;

use crate::cmd::shared::process::output;

/// Erases the line under the cursor.
const ERASE: &str = "\r\x1b[K";
/// Where no terminal shows it, a line is due after this time at the earliest.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// What makes room on a terminal for another line.
pub(super) fn erase() -> &'static str {
    if io::stderr().is_terminal() { ERASE } else { "" }
}

/// Tells how far a job is.
pub(super) struct Progress {
    began: Instant,
    is_terminal: bool,
    last: String,
    told_at: Instant,
}

impl Progress {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        let is_terminal = io::stderr().is_terminal();
        Self { began: now, is_terminal, last: String::new(), told_at: now }
    }

    /// Tells it, if something has changed.
    pub(super) fn tell(&mut self, job: &Job) {
        let line = line(job);
        if self.is_terminal {
            let seconds = self.began.elapsed().as_secs();
            eprint_now(&format!("{ERASE}{line}, {}:{:02}", seconds / 60, seconds % 60));
        } else if line != self.last && self.told_at.elapsed() >= LINE_EVERY {
            output::remark(&line);
            self.told_at = Instant::now();
            self.last = line;
        }
    }

    /// Makes room for other lines.
    pub(super) fn end(&self) {
        if self.is_terminal {
            eprint_now(ERASE);
        }
    }
}

fn eprint_now(text: &str) {
    use std::io::Write as _;
    // There is no other place to complain about it.
    let _ = io::stderr().write_all(text.as_bytes());
}

fn line(job: &Job) -> String {
    let done = |tasks: &[oarlock_mapreduce::job::rules::Task]| {
        tasks.iter().filter(|task| task.done().is_some()).count()
    };
    let (maps, reduces) = (job.maps(), job.reduces());
    let others = job.processes().values().filter(|p| p.address.is_some() && !p.is_gone).count();
    let others = match others {
        0 => String::new(),
        1 => ", 1 other process helps".to_owned(),
        count => format!(", {count} other processes help"),
    };
    format!(
        "{} of {} map tasks done, {} of {} reduce tasks{others}",
        done(maps),
        maps.len(),
        done(reduces),
        reduces.len()
    )
}
