//! Requests to stop: Ctrl-C, SIGTERM, and the SIGHUP of a terminal that is closed.

use std::io;

use crossbeam_channel::{Receiver, bounded};
use oarlock_sync::threads::Thread;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// A channel that gets a message for each request to stop.
pub fn stop_requests() -> io::Result<Receiver<()>> {
    let (sender, receiver) = bounded(8);
    let mut signals = Signals::new(stop_signals())?;
    Thread::needed("signals").spawn_detached(move || {
        Thread::checkpoint();
        for _ in signals.forever() {
            // If the channel is full, enough requests are waiting already.
            let _ = sender.try_send(());
        }
    })?;
    Ok(receiver)
}

/// The signals that ask this process to stop.
pub fn stop_signals() -> impl Iterator<Item = i32> {
    // Under `nohup` SIGHUP is ignored so that the program outlives its terminal. Leave it ignored.
    [SIGINT, SIGTERM].into_iter().chain((!ignores(SIGHUP)).then_some(SIGHUP))
}

/// Whether this process ignores `signal`.
pub fn ignores(signal: i32) -> bool {
    is_ignored(&std::fs::read_to_string("/proc/self/status").unwrap_or_default(), signal)
}

/// Whether a process with this `/proc/PID/status` ignores `signal`.
fn is_ignored(status: &str, signal: i32) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask >> (signal - 1) & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_status_of_the_process() {
        let status = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\nSigCgt:\t0\n";
        assert!(is_ignored(status, SIGHUP));
        assert!(!is_ignored(status, SIGTERM));
        assert!(!is_ignored("", SIGHUP));
    }
}
