//! Fakes the time that the user's code sees, to imitate a replica on another computer or a replay after a restart.
//!
//! The time is faked only on the tester's thread, and only during a call into the state machine.

#[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
mod c_library;

use std::cell::Cell;
use std::fmt::{self, Display};
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clock {
    Real,
    /// The wall clock is ten years ahead, so deadlines near the present have passed.
    Ahead,
    /// The wall clock is at the beginning of 1970, so no deadline has passed.
    Behind,
    /// Time passes between the readings of any clock, as if the thread stalled.
    Stalling,
    /// Every clock advances by a day from one call to the next, as if commands were rare.
    Racing,
}

pub(crate) const FALSE_CLOCKS: [Clock; 4] =
    [Clock::Ahead, Clock::Behind, Clock::Stalling, Clock::Racing];

/// A call into the state machine that is in progress.
#[derive(Clone, Copy)]
struct Call {
    clock: Clock,
    /// How often the call has read any clock.
    readings: u32,
}

thread_local! {
    static CALL: Cell<Option<Call>> = const { Cell::new(None) };
    static WAS_READ: Cell<bool> = const { Cell::new(false) };
    /// The offset of the fake wall clock from the real one. It persists between calls, so that the wall clock never
    /// goes backwards.
    static WALL_OFFSET_NS: Cell<Option<i64>> = const { Cell::new(None) };
    /// How many days a racing clock has gained.
    static DAYS: Cell<i64> = const { Cell::new(0) };
}

impl Clock {
    /// Runs `code` with this clock.
    pub(crate) fn during<T>(self, code: impl FnOnce() -> T) -> T {
        /// Ends the call when dropped, even if `code` panics.
        struct End;

        impl Drop for End {
            fn drop(&mut self) {
                if CALL.take().is_some_and(|call| call.readings > 0) {
                    WAS_READ.set(true);
                }
            }
        }

        CALL.set(Some(Call { clock: self, readings: 0 }));
        let _end = End;
        code()
    }
}

/// Starts intercepting the process's calls of `clock_gettime`. Returns whether the interception works on this system.
pub(crate) fn take_over() -> bool {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
    c_library::redirect();

    Clock::Real.during(|| std::hint::black_box(Instant::now()));
    take_was_read()
}

/// Resets the fake clocks, for a new copy of the state machine.
pub(crate) fn reset() {
    WALL_OFFSET_NS.set(None);
    DAYS.set(0);
}

/// Whether a machine has read a clock on this thread since this function was last called.
pub(crate) fn take_was_read() -> bool {
    WAS_READ.take()
}

/// Converts the real clock reading `real_ns` into the time that the current thread should see. Outside a call into the
/// state machine, the reading is returned unchanged.
#[allow(dead_code, reason = "only some systems have a caller")]
fn reading(real_ns: i64, is_wall_clock: bool) -> i64 {
    const SECOND_NS: i64 = 1_000_000_000;
    const DAY_NS: i64 = 24 * 3600 * SECOND_NS;
    const TEN_YEARS_DAYS: i64 = 3653;
    const TEN_YEARS_NS: i64 = TEN_YEARS_DAYS * DAY_NS;
    const STALL_NS: i64 = 2 * SECOND_NS;

    let Some(mut call) = CALL.get() else { return real_ns };
    let lag_ns = STALL_NS.checked_shr(call.readings).unwrap_or(0);
    let shown_ns = match call.clock {
        Clock::Ahead if is_wall_clock => real_ns + TEN_YEARS_NS,
        Clock::Behind if is_wall_clock => {
            let offset_ns = WALL_OFFSET_NS.get().unwrap_or(-real_ns);
            WALL_OFFSET_NS.set(Some(offset_ns));
            real_ns + offset_ns
        }
        Clock::Stalling if is_wall_clock => {
            let offset_ns = WALL_OFFSET_NS.get().unwrap_or(0);
            WALL_OFFSET_NS.set(Some(offset_ns + lag_ns / 2));
            real_ns + offset_ns
        }
        // Make time appear to pass between readings without running ahead of the real clock. The monotonic clock starts
        // behind the real one, and each reading halves the lag. If it ran ahead, a wait with a timeout would last until
        // the kernel's clock had caught up.
        Clock::Stalling => (real_ns - lag_ns).max(0),
        // Start ten years in the past, and advance by one day per call without passing the real time. The monotonic
        // clock's readings are negative as a result.
        Clock::Racing => {
            DAYS.set(TEN_YEARS_DAYS.min(DAYS.get() + i64::from(call.readings == 0)));
            real_ns - TEN_YEARS_NS + DAYS.get() * DAY_NS
        }
        _ => real_ns,
    };

    call.readings = call.readings.saturating_add(1);
    CALL.set(Some(call));
    if is_wall_clock { shown_ns.max(0) } else { shown_ns }
}

/// Describes a copy of the state machine that sees this clock. The text is inserted after the words "a copy" in a
/// failure message.
impl Display for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Real => "that applies the same commands",
            Self::Ahead => "whose wall clock is ten years ahead",
            Self::Behind => "whose wall clock shows 1970",
            Self::Stalling => "that stalls between two readings of a clock",
            Self::Racing => "for which a day passes between two commands",
        })
    }
}
