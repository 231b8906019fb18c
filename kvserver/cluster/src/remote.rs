//! The client side of calls to a group or to the controller: finds the leader, and paces retries.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{Receiver, TryRecvError, bounded, never, select};
use oarlock_kvserver::ClientId;
use oarlock_rpc::{Completion, End, Lane, Method, codec};

use crate::config::GroupId;
use crate::error::Error;
use crate::service::{Reply, Served};

/// How long a client waits for one server before it tries the next. The timeout doubles after each
/// round in which a server timed out, so that a long message gets through a slow link in the end.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(16);

/// The bounds of the pause between two rounds of attempts.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Opens an end to one server of a group, given the address that a configuration has for it.
/// Returns `None` if the address is invalid. Must not block: the end may connect in the background.
pub type Connect = Arc<dyn Fn(GroupId, &str) -> Option<Arc<dyn End>> + Send + Sync>;

/// A random number, large enough to identify a client.
pub(crate) fn new_identity() -> u64 {
    ClientId::random(0).nonce
}

/// The wall-clock time, in microseconds since 1970.
pub(crate) fn now_micros() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

/// The retry state of one request: when to give up, and how long to wait.
pub(crate) struct Retries {
    began: Instant,
    deadline: Option<Instant>,
    /// The stop signal. No message is ever sent on this channel: the request is given up when the sender is dropped.
    stop: Receiver<()>,
    attempt_timeout: Duration,
    /// Whether the request is a write, and one of its attempts got no reply.
    pub(crate) may_have_taken_effect: bool,
}

impl Retries {
    /// Retries until `deadline`.
    pub(crate) fn until(deadline: Instant) -> Self {
        Self::new(Some(deadline), never())
    }

    /// Retries until the sender of `stop` is dropped.
    pub(crate) fn until_stopped(stop: Receiver<()>) -> Self {
        Self::new(None, stop)
    }

    /// Fresh state for another request, with the same deadline and stop signal.
    pub(crate) fn for_next_request(&self) -> Self {
        Self::new(self.deadline, self.stop.clone())
    }

    fn new(deadline: Option<Instant>, stop: Receiver<()>) -> Self {
        Self {
            began: Instant::now(),
            deadline,
            stop,
            attempt_timeout: ATTEMPT_TIMEOUT,
            may_have_taken_effect: false,
        }
    }

    /// Returns an error once the deadline has passed or the stop signal has come.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if is_late || self.stop.try_recv() == Err(TryRecvError::Disconnected) {
            return Err(Error::timed_out(self.may_have_taken_effect));
        }
        Ok(())
    }

    /// The time since the request began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// The moment `timeout` from now, or the request's deadline if that is earlier.
    pub(crate) fn deadline_within(&self, timeout: Duration) -> Instant {
        let timeout_at = Instant::now() + timeout;
        self.deadline.map_or(timeout_at, |deadline| deadline.min(timeout_at))
    }

    /// Backs off for a quarter of the time that the request has taken so far. So a client waits
    /// only briefly for a shard that is changing owners, and sends little to a group that is down.
    pub(crate) fn pause(&self) {
        self.pause_for((self.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX));
    }

    /// Waits for `time`, but not beyond the deadline or the stop signal.
    pub(crate) fn pause_for(&self, time: Duration) {
        _ = self.stop.recv_deadline(self.deadline_within(time));
    }
}

/// The ends to the servers of one replicated state machine.
pub(crate) struct Remote {
    ends: Vec<Arc<dyn End>>,
    /// The index of the presumed leader: the server that answered last, and is asked first.
    leader: usize,
}

impl Remote {
    pub(crate) fn new(ends: Vec<Arc<dyn End>>) -> Self {
        Self { ends, leader: 0 }
    }

    /// Connects to the `servers` of `group`, leaving out invalid addresses.
    pub(crate) fn for_group(connect: &Connect, group: GroupId, servers: &[String]) -> Self {
        Self::new(servers.iter().filter_map(|address| connect(group, address)).collect())
    }

    /// Makes one round of attempts: sends `command` to one server after the other until one
    /// returns its output. Returns `None` if no server did.
    pub(crate) fn ask<M: Served>(
        &mut self,
        command: &M::Command,
        lane: Lane,
        retries: &mut Retries,
    ) -> Result<Option<M::Output>, Error> {
        let method = Method { name: M::METHOD, lane };
        let timeout = retries.attempt_timeout;
        retries.check()?;

        for _ in 0..self.ends.len() {
            let args = codec::encode(command).map_err(|error| Error::Invalid(error.to_string()))?;
            let reply = self.call_leader(method, args, timeout, retries);
            match reply.and_then(|bytes| codec::decode(&bytes).ok()) {
                Some(Reply::Done(output)) => return Ok(Some(output)),
                Some(Reply::Invalid(reason)) => return Err(Error::Invalid(reason)),
                Some(Reply::NotTaken) => {}
                None => retries.may_have_taken_effect |= !M::is_read(command),
            }

            self.leader = (self.leader + 1) % self.ends.len();
            retries.check()?;
        }
        Ok(None)
    }

    /// Calls the presumed leader, and waits up to `timeout` for its reply. If the call times out,
    /// the next round gets twice as long.
    fn call_leader(
        &self,
        method: Method,
        args: Vec<u8>,
        timeout: Duration,
        retries: &mut Retries,
    ) -> Option<Vec<u8>> {
        let (sender, replies) = bounded(1);
        let done = Completion::new(move |reply| _ = sender.send(reply));
        self.ends[self.leader].start(method, args, done);

        let time_left = retries.deadline_within(timeout).saturating_duration_since(Instant::now());
        select! {
            recv(replies) -> reply => reply.ok().flatten(),
            recv(retries.stop) -> _ => None,
            default(time_left) => {
                retries.attempt_timeout = (timeout * 2).min(ATTEMPT_TIMEOUT_MAX);
                None
            }
        }
    }
}
