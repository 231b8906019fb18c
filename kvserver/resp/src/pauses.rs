//! Detects that this process was paused, for example by `SIGSTOP`, a frozen container or a suspended virtual machine.
//!
//! The clients of a paused node time out and continue at another node. The writes that they have
//! abandoned must not be executed when the node resumes, because they would overwrite those
//! clients' later writes. So after a pause, the front end treats all input as delayed, and sends a
//! write only after checking that its client is still connected (`resp::serving::late_writes`). The
//! transport rejects delayed calls from other nodes in a similar way (`rpc/src/tcp/silence.rs`).
//!
//! The leader watcher thread reads the clock five times per second, so a long gap between two
//! readings means that the process was paused. Any thread that checks for a pause reads the clock
//! too, and so detects the gap even if it resumes before the watcher does.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A write is *late* once this much time has passed since its front end last knew that its client
/// was connected.
///
/// The threshold is longer than the delay that an ordinary election causes. This is also the
/// shortest gap that counts as a process pause.
pub const LATE_AFTER: Duration = Duration::from_secs(2);

/// The front end is assumed to start reading all input that arrived during a process pause within
/// this time after the pause ends.
pub const BACKLOG_READ_WITHIN: Duration = Duration::from_millis(250);

/// A clock reading is recorded only if the last one is this old, so that busy threads do not
/// contend for one cache line.
const RECORDING_INTERVAL: Duration = Duration::from_millis(50);

/// The pauses of one node. All its groups share this.
pub struct Pauses {
    /// The other times are microseconds after this one.
    started: Instant,
    looked_at: AtomicU64,
    /// 0 if there was no pause.
    ended_at: AtomicU64,
    /// Held while the two times are changed.
    recording: Mutex<()>,
}

impl Default for Pauses {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            looked_at: 0.into(),
            ended_at: 0.into(),
            recording: Mutex::default(),
        }
    }
}

impl Pauses {
    /// When the last pause has ended. `now` must have been read just before the call.
    pub fn last_end(&self, now: Instant) -> Option<Instant> {
        let age = now.saturating_duration_since(self.started);
        let since_look =
            || age.saturating_sub(Duration::from_micros(self.looked_at.load(Ordering::Acquire)));

        if since_look() >= RECORDING_INTERVAL {
            let _alone = self.recording.lock();
            let micros = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
            // The end of the pause is stored first, so that a thread that sees the new reading also
            // sees the pause.
            if since_look() >= LATE_AFTER {
                self.ended_at.store(micros, Ordering::Release);
            }
            self.looked_at.fetch_max(micros, Ordering::AcqRel);
        }

        let ended_at = self.ended_at.load(Ordering::Acquire);
        (ended_at > 0).then(|| self.started + Duration::from_micros(ended_at))
    }

    /// Whether what is read now may have arrived during a pause.
    pub fn has_just_woken(&self) -> bool {
        let now = Instant::now();
        self.last_end(now).is_some_and(|end| now < end + BACKLOG_READ_WITHIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_gap_between_two_checks_counts_as_a_process_pause() {
        let pauses = Pauses::default();
        let at = |millis| pauses.started + Duration::from_millis(millis);

        for millis in [200, 2100, 4000] {
            assert_eq!(pauses.last_end(at(millis)), None);
        }
        for millis in [6000, 6001, 7000] {
            assert_eq!(pauses.last_end(at(millis)), Some(at(6000)));
        }
    }
}
