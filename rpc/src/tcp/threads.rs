//! Joins the network's threads.

use std::thread::{self, JoinHandle};

/// Joins a thread and logs its panic. Does nothing if the thread is the calling one.
pub(crate) fn join(thread: JoinHandle<()>) {
    if thread.thread().id() == thread::current().id() {
        return;
    }
    let name = thread.thread().name().unwrap_or("unnamed").to_owned();
    if thread.join().is_err() {
        log::error!(target: "NETW", "the thread {name} of the network panicked");
    }
}
