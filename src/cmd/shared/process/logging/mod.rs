//! A node's logger. A dedicated thread writes the lines to standard error.
//!
//! A write to standard error can block, for example on a full pipe or a paused terminal, and some threads log while
//! they hold locks. Other threads therefore never write, and only put their events into a queue. While the queue is
//! full, events are dropped, and the log later reports how many were lost.

mod args;
mod line;
mod repeats;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError, bounded};
use log::{Level, Log, Metadata, Record};
use oarlock_server::Handle;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use self::args::Format;
pub(crate) use self::args::LogArgs;
use self::line::Event;
use self::repeats::Repeats;
use oarlock_cli::output;

/// The capacity of the queue.
const EVENTS_MAX: usize = 4096;

/// The total time for which threads may wait for space in a full queue.
///
/// This budget is shared by all threads. Once it is used up, events are dropped without waiting, until the queue has
/// drained to half its capacity. It is shorter than any election timeout, so that blocked logging does not cause an
/// election.
const WAIT_ALLOWANCE: Duration = Duration::from_millis(50);

/// How long the program waits at its end for the last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The format of this process's log, once it has one.
static FORMAT: OnceLock<Format> = OnceLock::new();
/// This process's node. Its id may not be known until some time after the start.
static NODE: OnceLock<Handle> = OnceLock::new();
static HAS_GROUPS: AtomicBool = AtomicBool::new(false);

/// Dropping this guard waits until the queued lines are written.
pub(crate) struct Logging(Sender<Queued>);

enum Queued {
    /// An event, and how many were dropped just before it.
    Event(Event, u64),
    /// A flush marker. The writer thread drops the sender once it has written all earlier events, which wakes the
    /// thread that waits for the flush.
    End(#[expect(dead_code, reason = "it is there to be dropped")] Sender<()>),
}

/// Starts the logger.
pub(crate) fn start(args: &LogArgs) -> io::Result<Logging> {
    let format = *FORMAT.get_or_init(|| args.log_format.unwrap_or_default());
    let mut builder = env_logger::Builder::new();
    // Never log the HTTP client's output: requests to a bucket contain keys and signatures.
    let filter =
        builder.parse_filters(&args.filter()).filter_module("ureq", log::LevelFilter::Off).build();
    let level_max = filter.filter();
    let (sender, receiver) = bounded(EVENTS_MAX);
    let write = move || write_all(&receiver, format, level_max <= Level::Info, io::stderr());
    Thread::needed("oarlock-log").spawn_detached(write)?;

    let queue = Mutex::new(Queue { sender: sender.clone(), lost: 0, allowance: WAIT_ALLOWANCE });
    log::set_boxed_logger(Box::new(Logger { filter, queue })).map_err(io::Error::other)?;
    log::set_max_level(level_max);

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

/// Makes each later line include the id of `node`, once it is known.
///
/// In the text format, a line also names its Raft group if the node has several groups. That is assumed if `has_groups`
/// is set, or as soon as a group other than group 1 has logged a line.
pub(crate) fn name_node(node: Handle, has_groups: bool) {
    NODE.get_or_init(|| node);
    HAS_GROUPS.fetch_or(has_groups, Ordering::Relaxed);
}

fn line_of(event: &Event, format: Format) -> String {
    let is_of_further_group = event.group.is_some_and(|group| group > 1);
    let had_groups = HAS_GROUPS.fetch_or(is_of_further_group, Ordering::Relaxed);
    let node = NODE.get().and_then(Handle::node_id);
    event.line(format, node, had_groups || is_of_further_group)
}

/// Prints `text`, such as the error with which the program exits, on standard error. The write may block, so it runs on
/// another thread, and the caller waits for it for at most a second.
pub(crate) fn print_with_timeout(text: String) {
    let line = match FORMAT.get() {
        Some(Format::Json) => line_of(&Event::new(Level::Error, text), Format::Json),
        _ => text + "\n",
    };
    let (written, is_written) = bounded(0);
    let say = move || {
        output::remark_on_line(line);
        drop::<Sender<()>>(written);
    };
    if Thread::optional("last-error").spawn_detached(say).is_ok() {
        let _ = is_written.recv_timeout(FLUSH_TIMEOUT);
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let (written, is_written) = bounded(0);
        if self.0.send_deadline(Queued::End(written), deadline).is_ok() {
            let _ = is_written.recv_deadline(deadline);
        }
    }
}

/// The writing thread's body.
fn write_all(queue: &Receiver<Queued>, format: Format, holds_repeats: bool, mut out: impl Write) {
    let mut repeats = Repeats::default();
    // An error of standard error cannot be reported anywhere.
    let mut write = |event: Event| _ = out.write_all(line_of(&event, format).as_bytes());
    loop {
        Thread::checkpoint();
        let next = match repeats.deadline() {
            Some(deadline) => queue.recv_deadline(deadline),
            None => queue.recv().map_err(RecvTimeoutError::from),
        };
        let now = Instant::now();
        repeats.take_due(now).into_iter().for_each(&mut write);

        match next {
            Ok(Queued::Event(event, lost)) => {
                if lost > 0 {
                    let message =
                        format!("{lost} lines were lost here, because standard error was blocked");
                    write(Event::new(Level::Warn, message));
                }
                let event = if holds_repeats { repeats.admit(event, now) } else { Some(event) };
                event.into_iter().for_each(&mut write);
            }
            Ok(Queued::End(_)) => repeats.take_all().into_iter().for_each(&mut write),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

struct Logger {
    /// Used only to filter events, never to write them.
    filter: env_logger::Logger,
    queue: Mutex<Queue>,
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.filter.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if self.filter.matches(record) {
            let event = Event {
                site: (record.file_static().unwrap_or_default(), record.line().unwrap_or(0)),
                topic: record.target().to_owned(),
                ..Event::new(record.level(), record.args().to_string())
            };
            self.queue.lock().push(event);
        }
    }

    fn flush(&self) {}
}

/// The sending side of the queue.
struct Queue {
    sender: Sender<Queued>,
    /// How many events were dropped since the last one that was queued.
    lost: u64,
    /// How much longer threads may wait for space in the queue.
    allowance: Duration,
}

impl Queue {
    fn push(&mut self, event: Event) {
        if self.sender.len() <= EVENTS_MAX / 2 {
            self.allowance = WAIT_ALLOWANCE;
        }
        let is_queued = self.send(Queued::Event(event, self.lost));
        self.lost = if is_queued { 0 } else { self.lost + 1 };
    }

    /// Adds `queued` to the queue, and returns whether that succeeded. If the queue is full, waits for space for at
    /// most the remaining `allowance`.
    fn send(&mut self, queued: Queued) -> bool {
        let Err(TrySendError::Full(queued)) = self.sender.try_send(queued) else { return true };
        if self.allowance.is_zero() {
            return false;
        }
        let began = Instant::now();
        let is_queued = self.sender.send_timeout(queued, self.allowance).is_ok();
        self.allowance = self.allowance.saturating_sub(began.elapsed());
        is_queued
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[virtual_time::test]
    fn threads_that_log_do_not_wait_for_a_reader_and_lost_lines_are_counted() {
        let (sender, receiver) = bounded(EVENTS_MAX);
        let mut queue = Queue { sender, lost: 0, allowance: WAIT_ALLOWANCE };
        let began = Instant::now();
        for number in 0..EVENTS_MAX * 2 {
            queue.push(Event::new(Level::Info, number.to_string()));
        }
        assert!(
            began.elapsed() < WAIT_ALLOWANCE * 20,
            "one waits, and no other: {:?}",
            began.elapsed()
        );
        let read = |count| {
            let mut out = Vec::new();
            let (sender, some) = bounded(EVENTS_MAX);
            receiver.iter().take(count).for_each(|event| sender.send(event).unwrap());
            drop(sender);
            write_all(&some, Format::Text, false, &mut out);
            let message = |line: &str| line.split_once(' ').unwrap().1[6..].to_owned();
            String::from_utf8(out).unwrap().lines().map(message).collect::<Vec<_>>()
        };
        let numbers = (0..EVENTS_MAX).map(|number| number.to_string());
        assert_eq!(read(EVENTS_MAX), numbers.collect::<Vec<_>>());
        queue.push(Event::new(Level::Info, "more".to_owned()));
        queue.push(Event::new(Level::Info, "and more".to_owned()));
        let lost = format!("{EVENTS_MAX} lines were lost here, because standard error was blocked");
        assert_eq!(read(2), [&lost, "more", "and more"]);
    }
}
