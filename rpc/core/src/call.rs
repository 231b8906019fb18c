//! The parts of a call: the [`End`] that starts it, the [`Service`] that answers it, and the
//! [`Completion`] or [`Call`] handle that receives the result.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::denial::Denial;
use crate::promise::{Awaited, promise};
use crate::reception::ReceptionWatcher;

/// A server that has an outstanding call and has sent no byte for this long is *silent*: it is assumed to hang or to be
/// unreachable.
pub const SILENT_AFTER: Duration = Duration::from_secs(1);

/// The size limit for a message on `Lane::Urgent`. A longer message should use `Lane::Bulk`, so that it does not delay
/// short calls.
pub const URGENT_BYTES_MAX: usize = 128 << 10;

/// A callback that updates a memory budget when a buffer changes size. It receives the old and the new size in bytes,
/// and must not block.
pub type MemoryMeter = Arc<dyn Fn(usize, usize) + Send + Sync>;

/// The traffic class of a method. Over TCP, each lane has its own connection to the server.
///
/// The lanes are independent, so a bulk message (a snapshot chunk) never delays an urgent one (a
/// heartbeat, a vote).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Messages that must arrive before a timeout, such as heartbeats and votes.
    Urgent,
    /// Large transfers that may be slow.
    Bulk,
}

/// The name of a method, as `Service.Method`, and the lane its messages travel in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Method {
    /// `Service.Method`; at most 255 bytes.
    pub name: &'static str,
    /// The lane of its requests and replies.
    pub lane: Lane,
}

impl Method {
    /// A method whose messages are small and urgent.
    pub const fn urgent(name: &'static str) -> Self {
        Self { name, lane: Lane::Urgent }
    }

    /// A method whose messages are large and may wait.
    pub const fn bulk(name: &'static str) -> Self {
        Self { name, lane: Lane::Bulk }
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The client end of a connection to one server.
///
/// Any number of calls may be in flight on one end, and they may be answered in any order.
pub trait End: Send + Sync + 'static {
    /// Starts a call and returns at once; `done` gets the reply, or `None`, exactly once.
    ///
    /// `done` runs on a network thread, on the thread that answers, or on the calling thread before
    /// `start` returns. It must not block, except on a short lock. The caller must therefore hold
    /// no lock that `done` or a [prompt](Service::is_prompt) service takes.
    fn start(&self, method: Method, args: Vec<u8>, done: Completion);

    /// Whether a call would be sent at once, as far as this end knows. A call may succeed even if
    /// this is false.
    ///
    /// Default: true.
    fn is_connected(&self) -> bool {
        true
    }

    /// Whether a long request or reply is being transferred, and has made progress recently.
    ///
    /// The server is then alive, but the link is slow. So a caller should neither count this time against a deadline
    /// nor resend its call.
    ///
    /// Default: false.
    #[doc(hidden)]
    fn is_transferring(&self) -> bool {
        false
    }

    /// Calls `watcher` with the result of this end's latest connection attempt: once immediately, and again whenever
    /// the result changes. Like a [completion](Self::start), the watcher may run on a network thread or on the calling
    /// thread, and must not block.
    ///
    /// Default: the watcher is never called.
    #[doc(hidden)]
    fn watch_reception(&self, watcher: ReceptionWatcher) {
        drop(watcher);
    }

    /// Starts a call and returns the handle to wait on.
    fn call(&self, method: Method, args: Vec<u8>) -> Call {
        let (call, done) = Call::pair();
        self.start(method, args, done);
        call
    }

    /// Like [`start`](Self::start), for an *inquiry*: a call whose failure the caller takes as evidence that the server
    /// is down.
    ///
    /// An inquiry must therefore not fail merely because an earlier connection attempt failed, or because the existing
    /// connection turns out to be broken. In those cases it waits for a new connection attempt, and is sent again. The
    /// server may receive it late or twice, so it must be idempotent and harmless when delayed.
    ///
    /// Default: `start`.
    #[doc(hidden)]
    fn start_inquiry(&self, method: Method, args: Vec<u8>, done: Completion) {
        self.start(method, args, done);
    }

    /// Starts an [inquiry](Self::start_inquiry) and returns the handle to wait on.
    #[doc(hidden)]
    fn inquire(&self, method: Method, args: Vec<u8>) -> Call {
        let (call, done) = Call::pair();
        self.start_inquiry(method, args, done);
        call
    }
}

/// The callback that receives the result of a call. A service replies through it, immediately or later, from any thread.
///
/// It runs exactly once. If the completion is dropped unused, the callback gets `None`.
pub struct Completion {
    callback: Option<Callback>,
    is_patient: bool,
    peer: Option<u64>,
}

type Callback = Box<dyn FnOnce(Verdict) + Send>;

/// The result of a call: `Ok(Some(_))` is the reply, `Ok(None)` means that no reply came, and `Err` means that the
/// server permanently refused the call.
type Verdict = Result<Option<Vec<u8>>, Denial>;

impl Completion {
    /// A completion that runs `f` with the outcome. A denied call has the outcome `None`.
    pub fn new(f: impl FnOnce(Option<Vec<u8>>) + Send + 'static) -> Self {
        Self::with_denial(move |verdict| f(verdict.unwrap_or_default()))
    }

    /// A completion that runs `f` with the outcome, or with the denial.
    pub fn with_denial(f: impl FnOnce(Result<Option<Vec<u8>>, Denial>) + Send + 'static) -> Self {
        Self { callback: Some(Box::new(f)), is_patient: false, peer: None }
    }

    /// How much longer a [patient](Self::patient) call may wait for its reply.
    #[doc(hidden)]
    pub const PATIENCE: Duration = Duration::from_secs(600);

    /// Marks the call as *patient*, which extends its timeout by `PATIENCE`. Use it if the caller enforces its own
    /// deadline. A patient call from one peer to another may also
    /// [exceed the normal size limit](crate::codec::Wire::IS_LONG).
    #[doc(hidden)]
    #[must_use]
    pub fn patient(mut self) -> Self {
        self.is_patient = true;
        self
    }

    /// Whether the call was made [patient](Self::patient).
    #[doc(hidden)]
    pub fn is_patient(&self) -> bool {
        self.is_patient
    }

    /// Records the id of the peer that has made the call, or `None` if the caller is not a peer.
    #[doc(hidden)]
    #[must_use]
    pub fn with_peer(mut self, peer: Option<u64>) -> Self {
        self.peer = peer;
        self
    }

    /// The id of the peer that receives the reply, if the transport has [recorded](Self::with_peer) it.
    #[doc(hidden)]
    pub fn peer(&self) -> Option<u64> {
        self.peer
    }

    /// Delivers the reply.
    pub fn reply(self, bytes: Vec<u8>) {
        self.complete(Some(bytes));
    }

    /// Delivers the result: a reply, or `None`.
    pub fn complete(mut self, outcome: Option<Vec<u8>>) {
        if let Some(f) = self.callback.take() {
            f(Ok(outcome));
        }
    }

    /// Tells the caller that the call was not executed, and why a retry would fail too. A remote caller whose release
    /// does not support denials gets `None` instead.
    pub fn deny(mut self, denial: Denial) {
        if let Some(f) = self.callback.take() {
            f(Err(denial));
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(f) = self.callback.take() {
            f(Ok(None));
        }
    }
}

impl fmt::Debug for Completion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Completion")
    }
}

/// The handle of a call in flight.
#[derive(Debug)]
pub struct Call(Awaited<Verdict>);

impl Call {
    /// A handle and the completion that resolves it.
    pub fn pair() -> (Self, Completion) {
        let (promise, awaited) = promise();
        (Self(awaited), Completion::with_denial(move |verdict| promise.keep(verdict)))
    }

    /// Waits for the outcome: the reply, or `None` if nothing came back.
    pub fn wait(self) -> Option<Vec<u8>> {
        self.reply().unwrap_or_default()
    }

    /// Waits until `deadline`. Returns the handle as the error if the call is still in flight.
    pub fn wait_until(self, deadline: Instant) -> Result<Option<Vec<u8>>, Self> {
        self.0.wait_until(deadline).map(|verdict| verdict?.unwrap_or_default()).map_err(Self)
    }

    /// Like [`wait`](Self::wait), but fails if the call was denied.
    pub fn reply(self) -> Result<Option<Vec<u8>>, Denial> {
        self.0.wait().unwrap_or(Ok(None))
    }

    /// Like [`reply`](Self::reply), but returns `None` at `deadline`.
    pub fn reply_until(self, deadline: Instant) -> Result<Option<Vec<u8>>, Denial> {
        self.0.wait_until(deadline).ok().flatten().unwrap_or(Ok(None))
    }

    /// Whether the outcome is here, so that [`Call::wait`] would not block.
    pub fn is_done(&self) -> bool {
        self.0.is_settled()
    }
}

/// A service has no method of that name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no service here has a method named {0:?}")]
pub struct UnknownMethod(pub String);

/// The server side of calls.
pub trait Service: Send + Sync + 'static {
    /// Handles one request. `reply` may be kept and filled later, by any thread.
    ///
    /// On TCP this runs on the thread that reads the connection, so it must not wait for a disk,
    /// the network or user code.
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod>;

    /// Like [`handle`](Self::handle), but the service may keep `args` without copying. It must
    /// behave like `handle`, and must not block either.
    ///
    /// Default: `handle`.
    fn handle_owned(
        &self,
        method: &str,
        args: Vec<u8>,
        reply: Completion,
    ) -> Result<(), UnknownMethod> {
        self.handle(method, &args, reply)
    }

    /// Called when the connection from the peer `peer` has ended and this side did not close it.
    /// The peer has died, or will reconnect. Must not block.
    ///
    /// The default does nothing.
    fn hung_up(&self, peer: u64) {
        let _ = peer;
    }

    /// Tells the service that `peer` is alive although its calls are delayed. It is called about 20 times per second
    /// while a request from that peer is still arriving on the urgent lane, as on a slow link. The peer's later calls,
    /// such as heartbeats, are queued behind that request. Must not block.
    ///
    /// `sent_at` is the time at which the peer queued the bytes that are now arriving. It is measured from when the
    /// peer connected, and rounded down to a multiple of [`SILENT_AFTER`]. All urgent calls that the peer made before
    /// that time have arrived.
    ///
    /// The default does nothing.
    #[doc(hidden)]
    fn on_transfer_from(&self, peer: u64, sent_at: Duration) {
        let _ = (peer, sent_at);
    }

    /// The meter to which a peer's connection reports the size of its unsent replies. The transport asks for it when it
    /// accepts the connection.
    ///
    /// Default: none.
    #[doc(hidden)]
    fn peer_reply_meter(&self) -> Option<MemoryMeter> {
        None
    }

    /// Whether the service is *prompt*: so quick that an in-process network need not use its own threads for it. Such a
    /// network may run `handle` on the caller's thread, and may run the caller's completion on the thread that replies.
    ///
    /// A prompt service holds locks only briefly. While it uses or drops a `Completion`, it must not hold a lock that
    /// another thread waits for.
    ///
    /// Default: false.
    fn is_prompt(&self) -> bool {
        false
    }
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    #[test]
    fn a_completion_runs_exactly_once_even_when_dropped() {
        let runs = Arc::new(AtomicUsize::new(0));
        let counted = |runs: &Arc<AtomicUsize>| {
            let runs = Arc::clone(runs);
            Completion::new(move |_| {
                runs.fetch_add(1, Ordering::SeqCst);
            })
        };
        counted(&runs).reply(vec![1]);
        assert_eq!(runs.load(Ordering::SeqCst), 1);
        drop(counted(&runs));
        assert_eq!(runs.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn a_dropped_completion_means_nothing_came_back() {
        let (call, done) = Call::pair();
        drop(done);
        assert!(call.is_done());
        assert_eq!(call.wait(), None);
    }

    #[test]
    fn waiting_until_a_deadline_gives_the_handle_back() {
        let (call, done) = Call::pair();
        let call = call.wait_until(Instant::now() + Duration::from_millis(1)).expect_err("pending");
        done.reply(b"late".to_vec());
        assert_eq!(call.wait_until(Instant::now()).expect("done"), Some(b"late".to_vec()));
    }
}
