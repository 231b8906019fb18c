//! Starts the threads of a peer. Each thread loops: it takes work from the rules, does the slow
//! part without the lock, and reports the result to the rules.

use std::sync::Arc;

use oarlock_sync::threads::Thread;

use crate::peer::Shared;
use crate::types::PeerId;

/// The name of the thread that runs the state machine.
pub(crate) const APPLIER: &str = "applier";

/// The applier has this much stack even if `RUST_MIN_STACK` gives other threads less.
const APPLIER_STACK_BYTES_MIN: usize = 2 << 20;

/// Starts a thread of peer `me`. If the thread panics, the peer stops and `kill` raises the panic
/// again, so that a dead thread is never mistaken for a slow one.
pub(crate) fn spawn(
    shared: &Arc<Shared>,
    me: PeerId,
    name: &str,
    body: impl FnOnce(&Arc<Shared>) + Send + 'static,
) -> std::io::Result<()> {
    let for_body = Arc::clone(shared);
    let mut builder = Thread::needed(format!("raft-{me}-{name}"));
    if name == APPLIER && stack_bytes().is_some_and(|bytes| bytes < APPLIER_STACK_BYTES_MIN) {
        builder = builder.stack_bytes(APPLIER_STACK_BYTES_MIN);
    }

    let _entered = shared.supervisor.enter();
    shared.keep_thread(builder.spawn(move || body(&for_body))?);
    Ok(())
}

/// The stack size that `RUST_MIN_STACK` sets for new threads, if any.
fn stack_bytes() -> Option<usize> {
    std::env::var("RUST_MIN_STACK").ok()?.parse().ok()
}
