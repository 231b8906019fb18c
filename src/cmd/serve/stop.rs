//! Passes the process's requests to stop on to its node.
//!
//! A node that is still opening may hang in the look-up of a name, so the process then ends at once.

use std::io::{self, Read as _};

use oarlock_cli::signals;
use oarlock_server::{Handle, Membership};
use oarlock_sync::threads::Thread;

/// Stops `node` at each signal that asks for it.
pub(super) fn at_signals(node: Handle) -> io::Result<()> {
    let requests = signals::stop_requests()?;
    let body = move || {
        Thread::checkpoint();
        for () in requests {
            exit_if_opening(&node);
            node.stop();
        }
    };
    Thread::needed("stop-requests").spawn_detached(body)
}

/// Stops `node` when standard input ends, which happens when the parent process ends. A node with
/// [`Membership::Fixed`] finishes its start first, so that it still reports why it cannot start.
pub(super) fn at_end_of_stdin(node: Handle, membership: &Membership) -> io::Result<()> {
    let finishes_start = matches!(membership, Membership::Fixed(_));
    let body = move || {
        Thread::checkpoint();
        let mut discarded = [0; 64];
        while io::stdin().read(&mut discarded).is_ok_and(|count| count > 0) {}
        if !finishes_start {
            exit_if_opening(&node);
        }
        log::info!("the program that started this node has ended: stopping");
        node.stop_without_hand_over();
    };
    Thread::needed("stdin").spawn_detached(body)
}

fn exit_if_opening(node: &Handle) {
    if node.is_opening() {
        std::process::exit(0);
    }
}
