//! Stalls the threads of a server, that is, pauses them for as long as an election takes. Only the
//! scenes, our additional tests in `crate::scenes`, ask for stalls.
//!
//! A thread stalls only in a *window*: a point at which it holds no lock, and is about to take one
//! or to send on a channel. Correct code must already expect other threads to change anything at
//! such a point. So a stall can only slow a correct server down.
//!
//! The course's tests have no stalls, because their time limits assume that threads keep running.

use std::any::Any;
use std::collections::BTreeSet;
use std::time::Duration;

use super::monitor::Monitor;
use super::task::{Process, Wait, Window, WindowHook, short};
use super::time::{now, random};
use crate::trace;

/// The longest stall. A thread that holds a lock may be waiting for the stalled thread, so this
/// must be shorter than the time after which a wait for a lock counts as a deadlock.
const STALL_MAX: Duration = Duration::from_secs(5);
/// With random stalls, a thread stalls in one window of this many.
const RANDOM_ONE_IN: u64 = 16;
/// A random stall lasts 2 to the power of `n` milliseconds, where `n` is at most this.
const RANDOM_EXPONENT_MAX: u64 = 10;

/// Which threads stall from now on.
#[derive(Default)]
pub(crate) enum StallTarget {
    #[default]
    None,
    /// Stalls the first thread that reaches a window which is not in this set. The target then
    /// changes to [`StallTarget::At`] with that window.
    AnyExcept(BTreeSet<Window>),
    /// Each thread that reaches this window stalls until it is released.
    At(Window),
    /// Random threads stall for random times.
    Random,
}

/// The stalls of one server.
pub(crate) struct Stalls(Monitor<State>);

#[derive(Default)]
struct State {
    target: StallTarget,
    releases: u64,
    has_timed_out: bool,
}

impl Stalls {
    pub(crate) fn of(process: &Process) -> &Self {
        let hook: &dyn Any =
            &**process.window_hook.get_or_init(|| Box::new(Self(Monitor::new(State::default()))));
        hook.downcast_ref().expect("there is no other hook")
    }

    /// Sets the target. Threads that are already stalled stay stalled.
    pub(crate) fn set_target(&self, target: StallTarget) {
        self.0.peek(|state| state.target = target);
    }

    /// The window at which threads are being stalled. With `StallTarget::AnyExcept`, this is `None`
    /// until a thread has reached a window outside the excluded set.
    pub(crate) fn chosen(&self) -> Option<Window> {
        self.0.peek(
            |state| if let StallTarget::At(window) = state.target { Some(window) } else { None },
        )
    }

    /// Whether a stall in `process` has ended by timing out, and not because the test released it.
    /// Messages may have queued up for the stalled thread.
    pub(crate) fn has_timed_out(process: &Process) -> bool {
        process.window_hook.get().is_some() && Self::of(process).0.peek(|state| state.has_timed_out)
    }

    /// Resumes the stalled threads, and stops stalling others.
    pub(crate) fn release(&self) {
        self.0.change(|state| {
            state.target = StallTarget::None;
            state.releases += 1;
        });
    }
}

impl WindowHook for Stalls {
    /// Stalls the calling thread of `server`, if the target includes `window`.
    fn pass(&self, server: usize, window: Window) {
        let (length, releases) =
            self.0.peek(|state| (state.target.stall_at(window), state.releases));
        let Some(length) = length else { return };

        let line = short(window.at);
        trace!("STALL", "a thread of S{server} stalls before {line}");
        let wait = Wait { what: "is stalled by the test", at: window.at, holder: None };
        let deadline = (now() + length).since_start();
        let ended = self
            .0
            .wait_until(wait, Some(deadline), |state| (state.releases > releases).then_some(()));
        self.0.peek(|state| state.has_timed_out |= ended.is_none());
        trace!("STALL", "a thread of S{server} goes on at {line}");
    }
}

impl StallTarget {
    /// How long a thread that reaches `window` stalls at most.
    fn stall_at(&mut self, window: Window) -> Option<Duration> {
        match self {
            Self::AnyExcept(tried) if !tried.contains(&window) => {
                *self = Self::At(window);
                Some(STALL_MAX)
            }
            Self::At(chosen) if *chosen == window => Some(STALL_MAX),
            Self::Random if random(..RANDOM_ONE_IN) == 0 => {
                Some(Duration::from_millis(1 << random(..=RANDOM_EXPONENT_MAX)))
            }
            _ => None,
        }
    }
}
