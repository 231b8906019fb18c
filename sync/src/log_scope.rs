//! Tells the logger which Raft group a log line is about.
//!
//! A process may run peers of many Raft groups, and the code of a peer does not know the id of its
//! group. The id is therefore kept in a thread-local variable, the *log scope*. The thread that
//! opens a peer sets it, and the threads that the peer starts inherit it.

use std::cell::Cell;

thread_local! {
    static GROUP: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The group that this thread works for, if it works for only one.
pub fn group() -> Option<u64> {
    GROUP.get()
}

/// Runs `work` on this thread, for `group`.
pub fn within<T>(group: Option<u64>, work: impl FnOnce() -> T) -> T {
    let outer = GROUP.replace(group);
    let value = work();
    GROUP.set(outer);
    value
}

/// Wraps the `body` of a new thread, so that it works for the same group as this thread.
pub fn inherit<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let group = group();
    move || within(group, body)
}
