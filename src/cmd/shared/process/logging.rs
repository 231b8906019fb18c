//! What a node logs: lines on standard error, which a thread of their own writes.
//!
//! Threads log while others wait for them, some under locks, and standard error may take nothing for a while: a full
//! pipe, a terminal that was paused. So they leave their lines to this thread. While it cannot write and its queue is
//! full, lines are lost, and the next one that is written says how many.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use super::output;

/// What is logged unless `RUST_LOG` says otherwise: also who leads, and who the members are.
const LOGGED: &str = "info,LEAD=debug,CONF=debug";

/// So many lines may wait to be written.
const LINES_MAX: usize = 4096;

/// How long threads wait for room in the queue, all together, until half of it is written: less than any election
/// time-out.
const PATIENCE: Duration = Duration::from_millis(50);

/// How long the end of the program waits for the last lines.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Until this is dropped lines are written.
pub(crate) struct Logging(Sender<Line>);

enum Line {
    Text(Vec<u8>),
    /// Dropped when all before it is written.
    End(#[expect(dead_code, reason = "it is there to be dropped")] Sender<()>),
}

/// Begins to log: time (UTC), level, topic, text. `RUST_LOG` chooses what.
pub(crate) fn start() -> io::Result<Logging> {
    let (sender, receiver) = bounded(LINES_MAX);
    thread::Builder::new()
        .name("oarlock-log".to_owned())
        .spawn(move || write_all(&receiver, io::stderr()))?;
    let lines = Lines { sender: sender.clone(), lost: 0, patience: PATIENCE };
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or(LOGGED))
        .target(env_logger::Target::Pipe(Box::new(lines)))
        .format(|out, record| {
            let time = humantime::format_rfc3339_millis(SystemTime::now());
            writeln!(out, "{time} {:5} {} {}", record.level(), record.target(), record.args())
        })
        .init();
    // The usual hook writes to standard error itself, and waits for it.
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        let is_captured = backtrace.status() == BacktraceStatus::Captured;
        let backtrace = if is_captured { format!("\n{backtrace}") } else { String::new() };
        let thread = thread::current();
        log::error!(target: "PANIC", "thread {}: {panic}{backtrace}", thread.name().unwrap_or("?"));
    }));
    Ok(Logging(sender))
}

/// Prints why the program ends, and waits a second at most for standard error to take it.
pub(crate) fn last_words(text: String) {
    let (written, is_written) = bounded(0);
    let say = move || {
        output::remark(text);
        drop::<Sender<()>>(written);
    };
    if thread::Builder::new().spawn(say).is_ok() {
        let _ = is_written.recv_timeout(LAST_WORDS);
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        let deadline = Instant::now() + LAST_WORDS;
        let (written, is_written) = bounded(0);
        if self.0.send_deadline(Line::End(written), deadline).is_ok() {
            let _ = is_written.recv_deadline(deadline);
        }
    }
}

fn write_all(lines: &Receiver<Line>, mut out: impl Write) {
    for line in lines {
        if let Line::Text(text) = line {
            // There is no other place to complain about it.
            let _ = out.write_all(&text);
        }
    }
}

/// Where the logger writes, a line at a time.
struct Lines {
    sender: Sender<Line>,
    /// How many lines were lost since the last one that was written.
    lost: u64,
    /// How much longer threads may wait for room.
    patience: Duration,
}

impl Lines {
    /// Whether there was room for `line`, or is soon.
    fn leave(&mut self, line: Line) -> bool {
        let Err(TrySendError::Full(line)) = self.sender.try_send(line) else { return true };
        if self.patience.is_zero() {
            return false;
        }
        let began = Instant::now();
        let is_left = self.sender.send_timeout(line, self.patience).is_ok();
        self.patience = self.patience.saturating_sub(began.elapsed());
        is_left
    }
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.sender.len() <= LINES_MAX / 2 {
            self.patience = PATIENCE;
        }
        let mut text = Vec::new();
        if self.lost > 0 {
            writeln!(text, "{} lines were lost here: standard error took none", self.lost)?;
        }
        text.extend_from_slice(line);
        if self.leave(Line::Text(text)) {
            self.lost = 0;
        } else {
            self.lost += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_that_log_do_not_wait_for_a_reader_and_lost_lines_are_counted() {
        let (sender, receiver) = bounded(LINES_MAX);
        let mut lines = Lines { sender, lost: 0, patience: PATIENCE };
        let began = Instant::now();
        for number in 0..LINES_MAX * 2 {
            lines.write_all(format!("{number}\n").as_bytes()).unwrap();
        }
        assert!(began.elapsed() < PATIENCE * 20, "one waits, and no other: {:?}", began.elapsed());
        let read = |count| {
            let mut out = Vec::new();
            let (sender, some) = bounded(LINES_MAX);
            receiver.iter().take(count).for_each(|line| sender.send(line).unwrap());
            drop(sender);
            write_all(&some, &mut out);
            String::from_utf8(out).unwrap()
        };
        let numbers = (0..LINES_MAX).map(|number| format!("{number}\n"));
        assert_eq!(read(LINES_MAX), numbers.collect::<String>());
        lines.write_all(b"more\n").unwrap();
        lines.write_all(b"and more\n").unwrap();
        let lost = format!("{LINES_MAX} lines were lost here: standard error took none\n");
        assert_eq!(read(2), lost + "more\nand more\n");
    }
}
