//! Threads, locks, channels, a clock and random numbers, in real or in virtual time.
//!
//! Use these in place of the standard library's. In **virtual time** the threads are real, but only
//! one runs at a time. The run's seed picks the next thread at each wait and at some locks, and when
//! all threads wait, the clock jumps to the next deadline. So a minute of time-outs passes in
//! milliseconds, and a seed is the same run on every machine. In **real time** all threads run at
//! once.
//!
//! ```
//! use std::time::Duration;
//! use oarlock_lab::rt;
//!
//! let (sender, receiver) = rt::channel();
//! rt::spawn(move || {
//!     rt::sleep(Duration::from_millis(rt::random(1..5)));
//!     sender.send("late").unwrap();
//! });
//! assert_eq!(receiver.recv(), Ok("late"));
//! ```
//!
//! # Failures
//!
//! | what happens | what the failed test says |
//! |---|---|
//! | any thread panics | the message, its line, and the line that spawned the thread |
//! | a thread waits 10 s for a lock | the lines that hold and await each lock |
//! | a test takes 120 s | where each thread waits |
//! | threads loop without waiting | a line of the loop |
//! | a thread sleeps or locks outside this module, or was not spawned by it | where it was last seen |
//!
//! The last two apply to virtual time only.
//!
//! # Crashes
//!
//! A thread belongs to the server that spawned it. When the test crashes that server, the thread
//! unwinds at its next call of this module, without a message. So a thread may loop for ever.

mod channel;
pub(crate) mod current;
pub(crate) mod monitor;
mod mutex;
pub(crate) mod recorder;
mod scheduler;
pub(crate) mod stalls;
pub(crate) mod supervisor;
pub(crate) mod task;
#[cfg(test)]
mod tests;
pub(crate) mod thread;
mod time;
mod waits;
mod watchdog;
pub(crate) mod world;

pub use std::sync::mpsc::{RecvError, RecvTimeoutError, SendError, TryRecvError};

pub use channel::{Receiver, Sender, channel, sync_channel};
pub use current::{count_printed_line, is_virtual, trace};
pub use mutex::{Condvar, Mutex, MutexGuard};
pub use thread::{JoinHandle, Scope, scope, spawn};
pub use time::{Instant, now, random, sleep};

/// Writes a line into the record of the run, under a topic of your choice. The line is on the page
/// of a failure, and `OARLOCK_TRACE=VOTE` or `OARLOCK_TRACE=all` prints it at once.
///
/// ```
/// # let (me, candidate) = (0, 1);
/// oarlock_lab::trace!("VOTE", "S{me} votes for S{candidate}");
/// ```
#[macro_export]
macro_rules! trace {
    ($topic:expr, $($text:tt)+) => {
        $crate::rt::trace($topic, ::std::format_args!($($text)+))
    };
}
