//! Lets several simulated processes share one real process.
//!
//! The whole-node simulation runs all nodes in one address space, on a simulated kernel. That kernel can replace system
//! calls, but it cannot give each node its own static variables, and it cannot measure a node's CPU time.
//! `ProcessLocal` provides the variables, and `pass_time_for` accounts for the CPU time of scripts. Outside the
//! simulation, each function only reads a thread-local variable.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

/// A simulated process, and the machine on which it runs.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedProcess {
    /// Unique within the real process.
    pub id: u64,
    /// The memory of its machine.
    pub memory_bytes: u64,
    /// How long its processor takes for one step of a script.
    pub step_time: Duration,
}

thread_local! {
    static CURRENT: Cell<Option<SimulatedProcess>> = const { Cell::new(None) };
}

impl SimulatedProcess {
    /// The process of the current thread, or `None` if the thread belongs to the real process.
    #[inline]
    pub fn current() -> Option<Self> {
        CURRENT.get()
    }

    /// Makes the current thread a thread of this process. The simulated kernel calls it when a thread starts.
    pub fn enter(self) {
        CURRENT.set(Some(self));
    }
}

/// Simulates the CPU time of a Lua script, by sleeping for as long as `steps` units of its work take on the simulated
/// machine. Does nothing in a real process, where the script has already taken real time.
#[inline]
pub fn pass_time_for(steps: u64) {
    if let Some(process) = SimulatedProcess::current() {
        std::thread::sleep(process.step_time.saturating_mul(steps.try_into().unwrap_or(u32::MAX)));
    }
}

/// A static variable of which each simulated process has its own copy.
///
/// Use it for state that limits or blocks the other threads of a node, such as a lock or a permit. With a plain
/// `static`, simulated nodes would compete for that state, and a node that is killed while it holds a lock would block
/// the others forever.
pub struct ProcessLocal<T: 'static> {
    real: LazyLock<T>,
    new: fn() -> T,
    /// The copies are never freed, because the threads of a killed process keep their references.
    simulated: Mutex<BTreeMap<u64, &'static T>>,
}

impl<T> ProcessLocal<T> {
    /// Each process calls `new` when it first uses the variable. `new` must not block.
    pub const fn new(new: fn() -> T) -> Self {
        Self { real: LazyLock::new(new), new, simulated: Mutex::new(BTreeMap::new()) }
    }

    #[cold]
    fn copy_for(&self, process: u64) -> &'static T {
        let mut copies = self.simulated.lock().unwrap_or_else(PoisonError::into_inner);
        copies.entry(process).or_insert_with(|| Box::leak(Box::new((self.new)())))
    }
}

impl<T> Deref for ProcessLocal<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match SimulatedProcess::current() {
            None => &self.real,
            Some(process) => self.copy_for(process.id),
        }
    }
}
