//! Stops a node when a thread that it cannot work without (see `Thread::needed`) panics or fails.
//!
//! Each node has one supervisor, and a process may run several nodes. The outermost component of a node creates the
//! supervisor. It calls `ThreadSupervisor::enter` before it starts the other components, so that their threads inherit
//! the supervisor. A component that is used on its own is the outermost one, and so creates its own supervisor.

use std::cell::RefCell;
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

// This is the real mutex even in interleaving tests, which otherwise use the test scheduler's version. That is safe
// because the scheduler never switches threads while this mutex is held.
use parking_lot::Mutex;
#[cfg(feature = "interleavings")]
use shuttle::thread_local;

thread_local! {
    static CURRENT: RefCell<Option<ThreadSupervisor>> = const { RefCell::new(None) };
}

/// A needed thread that has panicked, or has ended with an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostThread {
    pub(super) name: String,
    pub(super) group: Option<u64>,
    /// How the thread has ended, as the rest of a sentence that begins with its name.
    pub(super) end: String,
}

impl LostThread {
    /// The thread's name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for LostThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, group, end } = self;
        // Most nodes run a single Raft group, which has the id 1, so the message names only other groups.
        match group {
            Some(group @ 2..) => write!(f, "thread {name} of group {group} {end}"),
            _ => write!(f, "thread {name} {end}"),
        }
    }
}

impl std::error::Error for LostThread {}

/// A component of a node that must stop when the node loses a needed thread.
pub trait LossHandler: Send + Sync {
    /// Stops this component. It is called at most once, usually on the failed thread itself. To avoid a deadlock, it
    /// must not wait for any thread that may be waiting for the failed one.
    fn on_loss(&self, lost: &LostThread);
}

/// A handle on the supervisor of one node's threads.
#[derive(Clone, Debug, Default)]
pub struct ThreadSupervisor(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_reporting: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The first thread that was lost.
    lost: Option<LostThread>,
    handlers: Vec<Weak<dyn LossHandler>>,
}

impl ThreadSupervisor {
    /// Creates a supervisor for a caller that itself reports the [lost](Self::lost) thread as an error. Joining that
    /// thread when the node stops then does not raise its panic again.
    pub fn reporting() -> Self {
        Self(Arc::new(Shared { is_reporting: true, state: Mutex::default() }))
    }

    /// The supervisor that the calling thread has entered or inherited.
    pub fn current() -> Option<Self> {
        CURRENT.with(|current| current.borrow().clone())
    }

    /// Until the result is dropped, the threads that the caller starts belong to this supervisor.
    pub fn enter(&self) -> Entered {
        let outer = CURRENT.with(|current| current.replace(Some(self.clone())));
        Entered { outer, stays_on_its_thread: PhantomData }
    }

    /// Registers `handler` to be called when the first needed thread fails. If one has already failed, the handler is
    /// called immediately. The supervisor holds only a weak reference, so a handler that has been dropped is not
    /// called.
    pub fn stop_on_loss(&self, handler: &Arc<impl LossHandler + 'static>) {
        let mut state = self.0.state.lock();
        if let Some(lost) = state.lost.clone() {
            drop(state);
            return handler.on_loss(&lost);
        }
        state.handlers.retain(|handler| handler.strong_count() > 0);
        state.handlers.push(Arc::downgrade(handler) as _);
    }

    /// The first thread that was lost, if there is one.
    pub fn lost(&self) -> Option<LostThread> {
        self.0.state.lock().lost.clone()
    }

    pub(super) fn is_reporting(&self) -> bool {
        self.0.is_reporting
    }

    /// Records the failure of a needed thread, and calls the handlers in the order in which they were registered. Only
    /// the first failure has this effect.
    pub(super) fn report(&self, lost: LostThread) {
        let mut state = self.0.state.lock();
        let lost = state.lost.get_or_insert(lost).clone();
        let handlers = std::mem::take(&mut state.handlers);
        drop(state);

        // A handler may run callbacks of the embedding program. If one of them panics, the panic hook
        // shows that, and the other parts of the node must stop nevertheless.
        for handler in handlers.iter().filter_map(Weak::upgrade) {
            let lost = &lost;
            drop(catch_unwind(AssertUnwindSafe(move || handler.on_loss(lost))));
        }
    }
}

/// Dropping this guard restores the thread's previous supervisor.
#[must_use = "the thread leaves the supervisor when this is dropped"]
pub struct Entered {
    outer: Option<ThreadSupervisor>,
    stays_on_its_thread: PhantomData<*const ()>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.with(|current| current.replace(self.outer.take()));
    }
}
