//! A clock that keeps running while the machine is suspended, and timeouts based on it.
//!
//! The lock expires by the cluster's time, which continues during a suspend. `Instant` and the standard library's
//! timeouts stop, so with them a resumed holder would believe that it still has the lock.

use std::io;
use std::ops::{Add, Sub};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded, select_biased};
use oarlock_sync::threads::Thread;
use rustix::io::retry_on_intr;
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};

/// A reading of `CLOCK_BOOTTIME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BootTime(Duration);

impl BootTime {
    pub(super) fn now() -> Self {
        Self(clock_gettime(ClockId::Boottime).try_into().expect("the clock is not negative"))
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0 + time)
    }
}

impl Sub<Duration> for BootTime {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(time))
    }
}

/// Simultaneous readings of `CLOCK_BOOTTIME` and `Instant`, for converting deadlines between them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    boot_time: BootTime,
    pub(super) instant: Instant,
}

impl Moment {
    pub(super) fn now() -> Self {
        Self { boot_time: BootTime::now(), instant: Instant::now() }
    }

    /// Converts `deadline`, which must have been computed after these readings were taken, to `CLOCK_BOOTTIME`. If the
    /// machine was suspended since the readings, the result is too early. It is never too late, so the holder cannot
    /// overestimate how long it has the lock.
    pub(super) fn convert(self, deadline: Instant) -> BootTime {
        self.boot_time + deadline.saturating_duration_since(self.instant)
    }
}

/// A timer for waits whose deadline is a [`BootTime`]. If the deadline passes while the machine is suspended, the wait
/// ends as soon as the machine resumes.
pub(super) struct Alarm {
    timer: OwnedFd,
    rings: Receiver<()>,
}

impl Alarm {
    /// Starts a thread that waits for the kernel's timer.
    pub(super) fn start() -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?;
        let watched = timer.try_clone()?;
        let (ring, rings) = bounded(0);
        Thread::optional("alarm").spawn_detached(move || {
            let wait = || retry_on_intr(|| rustix::io::read(&watched, &mut [0; size_of::<u64>()]));
            while wait().is_ok() && ring.send(()).is_ok() {}
        })?;
        Ok(Self { timer, rings })
    }

    /// Receives from `channel`, but waits only until `deadline`.
    pub(super) fn recv_until<T>(
        &self,
        channel: &Receiver<T>,
        deadline: BootTime,
    ) -> Result<T, RecvTimeoutError> {
        // The value zero would switch the timer off.
        let at = deadline.0.max(Duration::from_nanos(1));
        let it_value = at.try_into().expect("a lock lives for a day at most");
        let setting = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &setting)
            .expect("the timer and its setting are valid");

        loop {
            select_biased! {
                recv(channel) -> message => return Ok(message?),
                // The notification may be left over from an earlier deadline.
                recv(self.rings) -> ring => if ring.is_err() || BootTime::now() >= deadline {
                    return Err(RecvTimeoutError::Timeout);
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspend_during_a_renewal_does_not_lengthen_the_lock() {
        let (time_to_live, suspend) = (Duration::from_secs(10), Duration::from_secs(11));
        // Simulate a suspend since `sent`: `CLOCK_BOOTTIME` has advanced, and `Instant` has not.
        let sent = Moment { boot_time: BootTime::now() - suspend, instant: Instant::now() };
        let valid_until = sent.convert(sent.instant + time_to_live);

        let (_sender, silent) = bounded::<()>(0);
        let alarm = Alarm::start().unwrap();
        assert_eq!(alarm.recv_until(&silent, valid_until), Err(RecvTimeoutError::Timeout));
        assert!(sent.instant.elapsed() < time_to_live);

        let soon = BootTime::now() + Duration::from_millis(20);
        assert_eq!(alarm.recv_until(&silent, soon), Err(RecvTimeoutError::Timeout));
        assert!(BootTime::now() >= soon);
    }
}
