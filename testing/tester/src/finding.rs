//! The problems that a run can detect (*findings*), and how a finding aborts the run.
//!
//! A finding is detected deep inside a call into a Raft peer, where no error can be returned. So it aborts the run by
//! unwinding the stack, as a panic of the state machine does. Raft catches some panics, so the first finding is also
//! stored in a thread-local variable, where it cannot get lost.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

pub(crate) const DETERMINISM: &str = "The state, its snapshot and the answers may depend only on the commands. Look for \
    the order of a `HashMap` or a `HashSet`, a clock, random numbers, a `static`, or a read that changes the state.";
pub(crate) const WHOLE_SNAPSHOT: &str = "A snapshot must hold the whole state of one moment, and `restore` must replace or rebuild every field.";

/// The kind of a [`Failure`](crate::Failure).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Problem {
    /// The same commands give different states or answers.
    ReplicasDiffer,
    /// A snapshot cannot be written or restored, or restores to another state.
    WrongSnapshot,
    /// A command takes effect twice, after a retry or a restart.
    AppliedTwice,
    /// After a restart, a state machine that keeps its own files reports an applied index, but lacks the effects of
    /// some entries up to that index.
    LostAtRestart,
    /// A node refuses to start with the machine's applied index.
    CannotStart,
    /// A client gets a result that matches no state between its call and its return.
    NotLinearizable,
    /// The [invariant](crate::Tester::invariant) does not hold.
    BrokenInvariant,
    /// A command or an output does not decode to what was encoded.
    WrongEncoding,
    /// The code panics.
    Panic,
}

#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) problem: Problem,
    pub(crate) text: String,
}

thread_local! {
    static IS_WATCHING: Cell<bool> = const { Cell::new(false) };
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
    static FIRST_FINDING: RefCell<Option<Finding>> = const { RefCell::new(None) };
}

/// Ends the run.
pub(crate) fn found(problem: Problem, text: String) -> ! {
    FIRST_FINDING.with_borrow_mut(|first| _ = first.get_or_insert(Finding { problem, text }));
    panic::resume_unwind(Box::new(problem))
}

/// Runs `code`, and turns a panic into a finding that names `what`.
pub(crate) fn guard<T>(what: impl Display, code: impl FnOnce() -> T) -> T {
    panic::catch_unwind(AssertUnwindSafe(code))
        .unwrap_or_else(|_| found(Problem::Panic, format!("{what} {}", LAST_PANIC.take())))
}

/// Returns the result of `run`, or its first finding. Calls may be nested: a finding aborts only the innermost.
pub(crate) fn watch<T>(run: impl FnOnce() -> T) -> Result<T, Finding> {
    // Install a panic hook that suppresses this thread's panic messages during a run. Shrinking a failure repeats the
    // same panic hundreds of times.
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if IS_WATCHING.get() { LAST_PANIC.set(panic.to_string()) } else { print(panic) }
        }));
    });

    let was_watching = IS_WATCHING.replace(true);
    let outer_finding = FIRST_FINDING.take();
    let result = panic::catch_unwind(AssertUnwindSafe(|| guard("The run", run)));
    IS_WATCHING.set(was_watching);
    FIRST_FINDING
        .replace(outer_finding)
        .map_or_else(|| Ok(result.expect("each panic leaves a finding")), Err)
}
