//! Starts processes whose wall clocks are wrong. In real time this needs libfaketime, from the package `faketime`.

use std::process::Command;

use oarlock_kernel::Host;

use super::processes::is_simulated;

/// Calls `start`, which must start its process through the wrapper command that it is given. That process's wall clock
/// is ahead by `seconds`. In virtual time the process runs on `host`, and so also has that host's disk.
pub(crate) fn with_clock_ahead<T>(
    host: Host,
    seconds: i32,
    start: impl FnOnce(Vec<String>) -> T,
) -> T {
    if is_simulated() {
        host.set_wall_error_millis(i64::from(seconds) * 1000);
        host.enter(|| start(Vec::new()))
    } else if seconds == 0 {
        start(Vec::new())
    } else {
        start(clock_ahead_by(seconds))
    }
}

/// The wrapper command for real time. It preloads libfaketime through `env`. The program `faketime` would start
/// the node as a child, which a kill would not reach.
pub(crate) fn clock_ahead_by(seconds: i32) -> Vec<String> {
    // A killed node leaves these files behind, and `faketime` fails if it gets that node's process id.
    let script = "rm -f /dev/shm/sem.faketime_sem_$$ /dev/shm/faketime_shm_$$ && \
                  exec faketime -m now printenv LD_PRELOAD";
    let library = Command::new("sh").args(["-c", script]).output().expect("a shell");
    assert!(library.status.success(), "{library:?}");

    let preload = format!("LD_PRELOAD={}", String::from_utf8_lossy(&library.stdout).trim());
    vec!["env".into(), preload, "DONT_FAKE_MONOTONIC=1".into(), format!("FAKETIME={seconds:+}")]
}
