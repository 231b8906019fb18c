//! A node's logger. A dedicated thread writes the lines to standard error.
//!
//! Standard error may block, on a full pipe or a paused terminal, and some threads log while they
//! hold locks. So threads only put their lines into a queue. While the queue is full, lines are
//! dropped, and the next line that is written says how many.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use super::output;

/// The filter unless `RUST_LOG` sets another: `info`, and changes of leader and of membership.
const DEFAULT_FILTER: &str = "info,LEAD=debug,CONF=debug";

/// The capacity of the queue.
const LINES_MAX: usize = 4096;

/// How long all threads together may wait for room in a full queue. The allowance is renewed when
/// the queue is half empty. It is shorter than any election time-out.
const WAIT_ALLOWANCE: Duration = Duration::from_millis(50);

/// How long the program waits at its end for the last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Dropping this guard waits until the queued lines are written.
pub(crate) struct Logging(Sender<Line>);

enum Line {
    Text(Vec<u8>),
    /// A marker. The writing thread drops it when all earlier lines are written.
    End(#[expect(dead_code, reason = "it is there to be dropped")] Sender<()>),
}

/// Starts the logger. A line has the time (UTC), the level, the topic and the text.
pub(crate) fn start() -> io::Result<Logging> {
    let (sender, receiver) = bounded(LINES_MAX);
    thread::Builder::new()
        .name("oarlock-log".to_owned())
        .spawn(move || write_all(&receiver, io::stderr()))?;

    let lines = QueueWriter { sender: sender.clone(), lost: 0, allowance: WAIT_ALLOWANCE };
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or(DEFAULT_FILTER))
        .target(env_logger::Target::Pipe(Box::new(lines)))
        .format(|out, record| {
            let time = humantime::format_rfc3339_millis(SystemTime::now());
            writeln!(out, "{time} {:5} {} {}", record.level(), record.target(), record.args())
        })
        .init();

    // The default panic hook writes to standard error directly, and could block.
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        let is_captured = backtrace.status() == BacktraceStatus::Captured;
        let backtrace = if is_captured { format!("\n{backtrace}") } else { String::new() };
        let thread = thread::current();
        log::error!(target: "PANIC", "thread {}: {panic}{backtrace}", thread.name().unwrap_or("?"));
    }));
    Ok(Logging(sender))
}

/// Prints a line on standard error, and waits at most a second for the write.
pub(crate) fn print_with_timeout(text: String) {
    let (written, is_written) = bounded(0);
    let say = move || {
        output::remark(text);
        drop::<Sender<()>>(written);
    };
    if thread::Builder::new().spawn(say).is_ok() {
        let _ = is_written.recv_timeout(FLUSH_TIMEOUT);
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let (written, is_written) = bounded(0);
        if self.0.send_deadline(Line::End(written), deadline).is_ok() {
            let _ = is_written.recv_deadline(deadline);
        }
    }
}

fn write_all(lines: &Receiver<Line>, mut out: impl Write) {
    for line in lines {
        if let Line::Text(text) = line {
            // An error of standard error cannot be reported anywhere.
            let _ = out.write_all(&text);
        }
    }
}

/// The logger's output: puts each line into the queue.
struct QueueWriter {
    sender: Sender<Line>,
    /// How many lines were lost since the last one that was written.
    lost: u64,
    /// How much longer threads may wait for room.
    allowance: Duration,
}

impl QueueWriter {
    /// Queues `line`, waiting while the allowance lasts. Returns whether the line was queued.
    fn enqueue(&mut self, line: Line) -> bool {
        let Err(TrySendError::Full(line)) = self.sender.try_send(line) else { return true };
        if self.allowance.is_zero() {
            return false;
        }
        let began = Instant::now();
        let is_queued = self.sender.send_timeout(line, self.allowance).is_ok();
        self.allowance = self.allowance.saturating_sub(began.elapsed());
        is_queued
    }
}

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.sender.len() <= LINES_MAX / 2 {
            self.allowance = WAIT_ALLOWANCE;
        }

        let mut text = Vec::new();
        if self.lost > 0 {
            writeln!(text, "{} lines were lost here: standard error took none", self.lost)?;
        }
        text.extend_from_slice(line);
        if self.enqueue(Line::Text(text)) {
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
        let mut lines = QueueWriter { sender, lost: 0, allowance: WAIT_ALLOWANCE };
        let began = Instant::now();
        for number in 0..LINES_MAX * 2 {
            lines.write_all(format!("{number}\n").as_bytes()).unwrap();
        }
        assert!(
            began.elapsed() < WAIT_ALLOWANCE * 20,
            "one waits, and no other: {:?}",
            began.elapsed()
        );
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
