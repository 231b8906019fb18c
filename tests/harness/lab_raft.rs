//! The trait through which the suites 2A to 2D test a Raft. Its implementations are in
//! `tests/labs/rafts`.

use std::sync::Arc;

use crossbeam_channel::Sender;
use oarlock_raft::{ApplyMsg, Index, Start, Term};
use oarlock_rpc::{End, Service};
use oarlock_storage::Persister;

/// A Raft peer with the interface that the labs specify.
pub(crate) trait LabRaft: Send + Sync + 'static {
    /// Starts peer `me`. `ends[i]` leads to peer `i`, and `ends[me]` to the peer itself. The peer
    /// derives its random choices from `seed`.
    ///
    /// The peer sends committed entries in order on `apply_ch`, which is unbuffered. It does not
    /// send a snapshot that it finds in the persister, because the harness has already read that
    /// snapshot.
    ///
    /// Once the peer has crashed, every call of its persister fails.
    fn make(
        ends: Vec<Arc<dyn End>>,
        me: usize,
        persister: Box<dyn Persister>,
        apply_ch: Sender<ApplyMsg>,
        seed: u64,
    ) -> Self
    where
        Self: Sized;

    /// Appends a command if the peer leads; never waits.
    fn start(&self, command: Vec<u8>) -> Start;

    /// The current term, and whether the peer believes it leads.
    fn get_state(&self) -> (Term, bool);

    /// Tells the peer that `bytes` are the service's snapshot of the log up to `index`. Called from
    /// the thread that reads the apply channel.
    fn snapshot(&self, index: Index, bytes: &[u8]);

    /// Whether a snapshot from the apply channel may replace the service's state. The labs from
    /// 2023 on do not have this call.
    fn cond_install_snapshot(&self, _term: Term, _index: Index, _bytes: &[u8]) -> bool {
        true
    }

    /// Stops the peer, and drops its end of the apply channel. All its threads must end: the
    /// harness fails a test that leaves behind a thread whose name begins with `raft-`.
    fn kill(&self);

    /// The service that handles the other peers' calls of the methods named `Raft.…`.
    fn service(&self) -> Arc<dyn Service>;

    /// Describes the peer's state. The text is printed when a test hangs.
    fn describe(&self) -> String;
}

/// A function that starts a peer of any implementation.
pub(crate) type Make =
    fn(Vec<Arc<dyn End>>, usize, Box<dyn Persister>, Sender<ApplyMsg>, u64) -> Arc<dyn LabRaft>;

/// [`LabRaft::make`] of `R`, as a [`Make`].
pub(crate) fn make<R: LabRaft>(
    ends: Vec<Arc<dyn End>>,
    me: usize,
    persister: Box<dyn Persister>,
    apply_ch: Sender<ApplyMsg>,
    seed: u64,
) -> Arc<dyn LabRaft> {
    Arc::new(R::make(ends, me, persister, apply_ch, seed))
}
