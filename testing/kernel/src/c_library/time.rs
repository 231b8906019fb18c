//! Clocks and sleeps.

use std::ffi::c_int;
use std::time::Duration;

use libc::{clockid_t, timespec};

use super::replace;
use crate::kernel::MONOTONIC_START;
use crate::scheduler::Signal;

/// Reading a clock advances virtual time by this much, so that a loop that spins on the clock terminates.
const READING_TIME: Duration = Duration::from_nanos(20);

/// The time at `pointer`, or `None` if that is null.
pub(super) unsafe fn duration_at(pointer: *const timespec) -> Option<Duration> {
    // SAFETY: the caller's pointer is valid or null.
    let time = unsafe { pointer.as_ref() }?;
    Some(Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32))
}

pub(super) fn in_c(time: Duration) -> timespec {
    timespec { tv_sec: time.as_secs().cast_signed(), tv_nsec: time.subsec_nanos().into() }
}

replace! {
    fn clock_gettime(clock: clockid_t, result: *mut timespec) -> c_int,
    |call, _| {
        let mut kernel = call.kernel();
        kernel.scheduler.now += READING_TIME;
        let time = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => kernel.wall_time(call.host),
            _ => MONOTONIC_START + kernel.scheduler.now,
        };

        // SAFETY: see the parent module.
        unsafe { result.write(in_c(time)) };
        Ok(0)
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int,
    |call, _| {
        // SAFETY: see the parent module.
        call.sleep(unsafe { duration_at(time) }.ok_or(libc::EFAULT)?);
        Ok(0)
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, left: *mut timespec) -> c_int,
    |call, _| {
        assert_eq!(clock, libc::CLOCK_MONOTONIC, "no other clock is simulated for sleeps");
        // SAFETY: see the parent module.
        let time = unsafe { duration_at(time) }.ok_or(libc::EFAULT)?;
        if flags & libc::TIMER_ABSTIME == 0 {
            call.sleep(time);
        } else {
            call.wait(Signal::Never, Some(time.saturating_sub(MONOTONIC_START)));
        }
        Ok(0)
    }
}
