//! The clients of one process that block on a job queue. Each holds a production [`BlockedClient`] while
//! it waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;
use std::time::Instant;

use oarlock_kvserver::BlockedClient;

/// How many such clients a process has.
pub(crate) const CLIENTS: usize = 3;

#[derive(Default)]
pub(crate) struct WaitingClients {
    pub(crate) clients: [WaitingClient; CLIENTS],
    /// Whether the peer knew a leader after its previous step.
    pub(crate) had_leader: bool,
}

impl WaitingClients {
    pub(crate) fn waits(&mut self) -> impl Iterator<Item = &mut Wait> {
        self.clients.iter_mut().filter_map(|client| client.wait.as_mut())
    }
}

#[derive(Default)]
pub(crate) struct WaitingClient {
    pub(crate) wait: Option<Wait>,
    /// The number of the client's latest attempt.
    pub(crate) attempts: u64,
    /// Whether the client's last pop got a job without sleeping.
    pub(crate) expects_data: bool,
}

/// One blocking pop.
pub(crate) struct Wait {
    /// `None` only under a mutant.
    pub(crate) waiter: Option<BlockedClient>,
    pub(crate) wake_signal: Arc<WakeSignal>,
    pub(crate) stage: Stage,
    pub(crate) deadline: Instant,
    pub(crate) has_slept: bool,
    /// Whether the client has seen any evidence, during this blocking pop, that the queue may have a job. Only then may
    /// it send the pop through the log.
    pub(crate) has_sign_of_job: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// An attempt is in progress.
    Asking,
    Asleep,
    /// The client has been woken, but has not run yet.
    Woken,
}

#[derive(Default)]
pub(crate) struct WakeSignal(AtomicBool);

impl WakeSignal {
    /// Returns whether a wake-up was signalled since the last call, and clears the signal.
    pub(crate) fn take_signal(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}
