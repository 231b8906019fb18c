//! Ends the process when a test takes longer than the labs allow, and prints the state of every
//! peer.

use std::io::{self, Write};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};

use super::trace;

/// The labs' limit for one test, from the construction of its cluster.
const TEST_MAX: Duration = Duration::from_secs(120);
/// How long the watchdog waits for a peer to describe its state. A peer whose lock is stuck never
/// answers.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Ends the process, unless the watchdog is dropped in time.
pub(crate) struct Watchdog {
    cancel: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Starts the watchdog for the test `name`, which runs with `seed`. At the time limit, it calls
    /// `describe` for each of the `peers` peers, and prints the results.
    pub(crate) fn new(
        name: String,
        seed: u64,
        peers: usize,
        describe: impl Fn(usize) -> String + Send + Sync + 'static,
    ) -> Self {
        let (cancel, watched) = bounded::<()>(0);
        let thread = thread::Builder::new()
            .name("watchdog".to_owned())
            .spawn(move || {
                if watched.recv_timeout(TEST_MAX) == Err(RecvTimeoutError::Timeout) {
                    abort(&name, seed, peers, Arc::new(describe));
                }
            })
            .expect("the system has room for another thread");
        Self { cancel: Some(cancel), thread: Some(thread) }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.cancel = None;
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the watchdog does not panic");
        }
    }
}

fn abort(
    name: &str,
    seed: u64,
    peers: usize,
    describe: Arc<dyn Fn(usize) -> String + Send + Sync>,
) -> ! {
    let mut lines = vec![format!("{name}: not done after {TEST_MAX:?}. The last events:")];
    lines.push(trace::recent());
    for peer in 0..peers {
        let (tx, rx) = bounded(1);
        let describe = Arc::clone(&describe);
        // The thread is not joined: the process ends.
        thread::spawn(move || drop(tx.send(describe(peer))));
        let answer = rx.recv_timeout(ANSWER_MAX);
        let answer = answer.unwrap_or_else(|_| format!("no answer in {ANSWER_MAX:?}"));
        lines.push(format!("S{peer}: {answer}"));
    }
    // Repeat the seed: the line that the test printed at its start may be lost with the process.
    let variable = virtual_time::SEED_VARIABLE;
    lines.push(format!("{name}: aborted by the watchdog after {TEST_MAX:?} ({variable}={seed})\n"));
    // Bypass the output capture of libtest, whose buffer would be lost with the process.
    drop(io::stderr().write_all(lines.join("\n").as_bytes()));
    std::process::abort()
}
