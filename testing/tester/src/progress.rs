//! Periodically prints what a long test is doing, even if the state machine hangs.

use std::io::{self, Write};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use oarlock_sync::threads::Thread;

const INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Progress {
    /// Dropped first, which ends the thread.
    activities: Sender<String>,
    _thread: Thread,
}

impl Progress {
    pub(crate) fn start() -> Self {
        let (activities, received) = channel();
        let report = move || {
            let mut latest = (String::new(), Instant::now());
            let mut due = Instant::now() + INTERVAL;
            loop {
                match received.recv_timeout(due.saturating_duration_since(Instant::now())) {
                    Ok(activity) => latest = (activity, Instant::now()),
                    Err(RecvTimeoutError::Disconnected) => return,
                    Err(RecvTimeoutError::Timeout) => {
                        let (activity, since) = &latest;
                        let doubt = if since.elapsed() > INTERVAL {
                            "; the machine is slow, or hangs"
                        } else {
                            ""
                        };
                        // `cargo test` would hold back `eprintln!` until the test ends.
                        _ = writeln!(io::stderr(), "oarlock-tester {activity}{doubt}");
                        due = Instant::now() + INTERVAL;
                    }
                }
            }
        };
        let thread =
            Thread::optional("tester-progress").spawn(report).expect("a test can start a thread");
        Self { activities, _thread: thread }
    }

    pub(crate) fn begin(&self, activity: String) {
        self.activities.send(activity).expect("the thread outlives its sender");
    }
}
