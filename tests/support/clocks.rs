//! Starts processes whose wall clocks are wrong. In real time this needs libfaketime, from the package `faketime`.

use std::process::Command;

use oarlock_kernel::Host;

use super::processes::is_simulated;

/// Starts a process whose wall clock is ahead by `seconds`. The function `start` is given a wrapper
/// command, and must start the process through that wrapper. In virtual time the process runs on
/// the simulated `host`, and so also uses that host's disk.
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

/// The wrapper command that shifts a process's clock in real time. It preloads libfaketime through
/// `env`. The program `faketime` is not used, because it would start the node as a child process,
/// which the test's kill would not reach.
pub(crate) fn clock_ahead_by(seconds: i32) -> Vec<String> {
    // First remove libfaketime's shared-memory files for this process id. A killed node leaves them
    // behind, and `faketime` fails if it later gets the same process id.
    let script = "rm -f /dev/shm/sem.faketime_sem_$$ /dev/shm/faketime_shm_$$ && \
                  exec faketime -m now printenv LD_PRELOAD";
    let library = Command::new("sh").args(["-c", script]).output().expect("a shell");
    assert!(library.status.success(), "{library:?}");

    let preload = format!("LD_PRELOAD={}", String::from_utf8_lossy(&library.stdout).trim());
    vec!["env".into(), preload, "DONT_FAKE_MONOTONIC=1".into(), format!("FAKETIME={seconds:+}")]
}
