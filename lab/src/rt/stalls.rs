//! Stalls the threads of a server for as long as an election takes, if a scene asks for that.
//!
//! A thread stalls only in a *window*: it holds no lock, and is about to take one or to send on a
//! channel. Other threads may change anything meanwhile, even without a stall, so a stall only
//! slows a correct server down.
//!
//! The course's tests have no stalls, because their time limits assume that threads run.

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
/// A random stall lasts a power of two of milliseconds, up to this exponent.
const RANDOM_EXPONENT_MAX: u64 = 10;

/// Which threads stall from now on.
#[derive(Default)]
pub(crate) enum StallTarget {
    #[default]
    None,
    /// The first thread that reaches a window outside this set stalls, and the target becomes
    /// [`StallTarget::At`] that window.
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

    /// The window at which threads stall, once a thread has reached a new one.
    pub(crate) fn chosen(&self) -> Option<Window> {
        self.0.peek(
            |state| if let StallTarget::At(window) = state.target { Some(window) } else { None },
        )
    }

    /// Whether a stall has timed out instead of being released. Messages may have queued up for
    /// that thread.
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
