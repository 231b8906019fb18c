//! The runtime's state for one thread: its server, what it waits for, and the flag that resumes it.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::raw_mutex::RawMutex;

/// What a thread does during a call to another server.
pub(crate) const FOR_REPLY: &str = "waits for the reply to a call";

/// A line of source code.
pub(crate) type Line = &'static Location<'static>;

/// The code of a thread.
pub(super) type Body = Box<dyn FnOnce() + Send>;

/// The payload with which a thread unwinds when its server has crashed or its run is over.
pub(super) struct Ended;

/// A point at which a thread can be stalled: it holds no lock, and is about to take one or to send
/// on a channel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Window {
    pub(super) spawned_at: Line,
    pub(super) at: Line,
    /// The line at which the thread last waited for work.
    pub(super) round_began_at: Line,
    /// How often the thread has passed the line `at` since it last waited for work, up to
    /// [`Self::PASSED_MAX`]. The count distinguishes two critical sections that take the lock
    /// through the same helper function.
    pub(super) passed: u8,
}

impl Window {
    pub(super) const PASSED_MAX: u8 = 3;
}

/// Decides what a thread does in a window.
pub(super) trait WindowHook: Any + Send + Sync {
    fn pass(&self, server: usize, window: Window);
}

/// One incarnation of a server, to which threads belong.
pub(crate) struct Process {
    pub(crate) server: usize,
    pub(super) is_crashed: AtomicBool,
    /// How far the process's clock is ahead of the run's.
    pub(super) clock_lead: RawMutex<Duration>,
    /// A thread of the process has run since the process was last inspected.
    pub(crate) has_run: AtomicBool,
    /// A handler has returned since the process was last inspected.
    pub(crate) has_replied: AtomicBool,
    /// Set once a scene asks for the stalls of this process.
    pub(super) window_hook: OnceLock<Box<dyn WindowHook>>,
}

impl Process {
    pub(crate) fn new(server: usize) -> Arc<Self> {
        Arc::new(Self {
            server,
            is_crashed: AtomicBool::new(false),
            clock_lead: RawMutex::default(),
            has_run: AtomicBool::new(true),
            has_replied: AtomicBool::new(false),
            window_hook: OnceLock::new(),
        })
    }

    pub(crate) fn is_crashed(&self) -> bool {
        self.is_crashed.load(Ordering::SeqCst)
    }
}

/// The thread that holds a lock, and the line that took it.
#[derive(Clone, Copy)]
pub(super) struct Holder {
    pub(super) task: u64,
    pub(super) at: Line,
}

/// What a thread waits for.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    /// Completes the sentence "the thread …": `sleeps`, `waits for a lock`.
    pub(super) what: &'static str,
    pub(super) at: Line,
    pub(super) holder: Option<Holder>,
}

impl Wait {
    /// A wait at the caller's line.
    #[track_caller]
    pub(crate) fn new(what: &'static str) -> Self {
        Self { what, at: Location::caller(), holder: None }
    }
}

/// One thread.
pub(super) struct Task {
    pub(super) id: u64,
    pub(super) spawned_at: Line,
    pub(super) state: RawMutex<TaskState>,
    is_resumed: AtomicBool,
}

pub(super) struct TaskState {
    /// The thread's code, until an OS thread begins to run it.
    pub(super) body: Option<Body>,
    pub(super) thread: Option<Thread>,
    pub(super) process: Option<Arc<Process>>,
    /// The present wait, and the time at which it began.
    pub(super) wait: Option<(Wait, Duration)>,
    /// The line of the last call of the runtime.
    pub(super) last_seen: Line,
    pub(super) locks_held: usize,
    /// See [`Window::round_began_at`].
    pub(super) round_began_at: Line,
    /// [`Window::passed`] for each line.
    pub(super) windows_passed: BTreeMap<Line, u8>,
    /// While this is set, the thread does not unwind when its server crashes or its run ends. It
    /// must first finish its current wait.
    pub(super) is_shielded: bool,
}

impl Task {
    pub(super) fn new(id: u64, spawned_at: Line, process: Option<Arc<Process>>) -> Arc<Self> {
        let state = RawMutex::new(TaskState {
            body: None,
            thread: None,
            process,
            wait: None,
            last_seen: spawned_at,
            locks_held: 0,
            round_began_at: spawned_at,
            windows_passed: BTreeMap::new(),
            is_shielded: false,
        });
        Arc::new(Self { id, spawned_at, state, is_resumed: AtomicBool::new(false) })
    }

    pub(super) fn process(&self) -> Option<Arc<Process>> {
        self.state.lock().process.clone()
    }

    pub(super) fn server(&self) -> Option<usize> {
        self.state.lock().process.as_ref().map(|process| process.server)
    }

    /// How far the clock of the thread's process is ahead of the run's.
    pub(super) fn clock_lead(&self) -> Duration {
        self.state
            .lock()
            .process
            .as_ref()
            .map_or(Duration::ZERO, |process| *process.clock_lead.lock())
    }

    /// Ends the thread's present or next [`park`](Self::park).
    pub(super) fn resume(&self) {
        self.is_resumed.store(true, Ordering::SeqCst);
        let thread = self.state.lock().thread.clone();
        if let Some(thread) = thread {
            thread.unpark();
        }
    }

    /// Blocks the calling thread, which is this task's, until it is resumed or `timeout` is over.
    pub(super) fn park(&self, timeout: Option<Duration>) {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        while !self.is_resumed.swap(false, Ordering::SeqCst) {
            match deadline.map(|deadline| deadline.checked_duration_since(Instant::now())) {
                None => thread::park(),
                Some(Some(left)) => thread::park_timeout(left),
                Some(None) => return,
            }
        }
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.server() {
            Some(server) if is_ours(self.spawned_at) => write!(f, "a call into S{server}"),
            Some(server) => {
                write!(f, "a thread of S{server} (spawned at {})", short(self.spawned_at))
            }
            None if is_ours(self.spawned_at) => f.write_str("a thread of the test"),
            None => write!(f, "a thread (spawned at {})", short(self.spawned_at)),
        }
    }
}

/// A line as `file:line`.
pub(super) fn short(line: &Location<'_>) -> String {
    format!("{}:{}", line.file(), line.line())
}

/// Whether `line` is in this library.
fn is_ours(line: Line) -> bool {
    const IN_THE_LIBRARY: &str = "rt/task.rs";
    line.file().starts_with(&file!()[..file!().len() - IN_THE_LIBRARY.len()])
}
