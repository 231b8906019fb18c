//! Checks that no thread of a peer or of the network outlives a test.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

/// The prefixes of the names of the threads that a test starts. The threads of key-value servers
/// are not listed: they are named `kv` and a number. Linux keeps 15 bytes of a thread's name.
const PREFIXES: [&str; 4] = ["raft-", "labrpc-", "oarlock-", "apply-"];
/// A joined thread may still be listed for a moment, while the kernel takes it down.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(5);

/// Gives detached threads time to exit. Call this at the end of a simulation: a thread that was
/// told to stop, but is never joined, exits only if it is scheduled once more.
pub(crate) fn let_detached_threads_exit() {
    thread::sleep(EXIT_TIMEOUT);
}

/// Panics if a thread of a killed peer or of a closed network is still there.
///
/// Reads Linux's `/proc`; elsewhere it sees nothing.
pub(crate) fn check_none_left() {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        let left = running();
        if left.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "threads left behind by the test: {left:?}");
        thread::sleep(POLL);
    }
}

fn running() -> Vec<String> {
    let Ok(tasks) = fs::read_dir("/proc/self/task") else { return Vec::new() };
    tasks
        .flatten()
        // A thread may end after it is listed and before its name is read.
        .filter_map(|task| fs::read_to_string(task.path().join("comm")).ok())
        .map(|name| name.trim_end().to_owned())
        .filter(|name| is_test_thread(name))
        .collect()
}

fn is_test_thread(thread: &str) -> bool {
    let numbered = |rest: &str| rest.starts_with(|first: char| first.is_ascii_digit());
    PREFIXES.iter().any(|prefix| thread.starts_with(prefix))
        || thread.strip_prefix("kv").is_some_and(numbered)
}
