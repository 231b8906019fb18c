//! Calls to the servers of a group or of the controller: finds the leader, and paces the tries.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{Receiver, TryRecvError, bounded, never, select};
use oarlock_kvserver::ClientId;
use oarlock_rpc::{Completion, End, Lane, Method, codec};

use crate::config::GroupId;
use crate::error::Error;
use crate::service::{Reply, Served};

/// How long one server may take before the next is asked. After a round in which a server took longer the time doubles,
/// so that a long message gets through a slow link.
const TRY_TIMEOUT: Duration = Duration::from_millis(500);
const TRY_TIMEOUT_MAX: Duration = Duration::from_secs(16);

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Makes the end to a group's server, at an address that a configuration names; `None` if the address is no address.
/// Returns at once: the end may still be dialling.
pub type Connect = Arc<dyn Fn(GroupId, &str) -> Option<Arc<dyn End>> + Send + Sync>;

/// A number that no other client has.
pub(crate) fn new_identity() -> u64 {
    ClientId::random(0).nonce
}

pub(crate) fn now_micros() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

/// The tries of one request.
pub(crate) struct Tries {
    began: Instant,
    deadline: Option<Instant>,
    /// Carries no message: the tries end when its sender is dropped.
    stop: Receiver<()>,
    timeout: Duration,
    /// Whether a try of a write got no reply.
    pub(crate) may_have_taken_effect: bool,
}

impl Tries {
    pub(crate) fn until(deadline: Instant) -> Self {
        Self::new(Some(deadline), never())
    }

    pub(crate) fn new(deadline: Option<Instant>, stop: Receiver<()>) -> Self {
        let began = Instant::now();
        Self { began, deadline, stop, timeout: TRY_TIMEOUT, may_have_taken_effect: false }
    }

    /// The tries of another request, which end when these do.
    pub(crate) fn afresh(&self) -> Self {
        Self::new(self.deadline, self.stop.clone())
    }

    /// An error if no further try is to be made.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if is_late || self.stop.try_recv() == Err(TryRecvError::Disconnected) {
            return Err(Error::timed_out(self.may_have_taken_effect));
        }
        Ok(())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// The moment `time` from now, or the deadline if that is earlier.
    pub(crate) fn after(&self, time: Duration) -> Instant {
        let at = Instant::now() + time;
        self.deadline.map_or(at, |deadline| deadline.min(at))
    }

    /// Waits a quarter of the time that the request has taken: briefly for a shard that changes its owner, and with few
    /// tries for a group that is down.
    pub(crate) fn pause(&self) {
        self.pause_for((self.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX));
    }

    pub(crate) fn pause_for(&self, time: Duration) {
        _ = self.stop.recv_deadline(self.after(time));
    }
}

/// The servers of one replicated state machine.
pub(crate) struct Remote {
    ends: Vec<Arc<dyn End>>,
    /// The server to ask first: the one that answered last.
    leader: usize,
}

impl Remote {
    pub(crate) fn new(ends: Vec<Arc<dyn End>>) -> Self {
        Self { ends, leader: 0 }
    }

    pub(crate) fn of_group(connect: &Connect, group: GroupId, servers: &[String]) -> Self {
        Self::new(servers.iter().filter_map(|address| connect(group, address)).collect())
    }

    /// Asks each server at most once; `None` if none executed `command` and said so.
    pub(crate) fn ask<M: Served>(
        &mut self,
        command: &M::Command,
        lane: Lane,
        tries: &mut Tries,
    ) -> Result<Option<M::Output>, Error> {
        let timeout = tries.timeout;
        tries.check()?;
        for _ in 0..self.ends.len() {
            let args = codec::encode(command).map_err(|error| Error::Invalid(error.to_string()))?;
            let (sender, replies) = bounded(1);
            let done = Completion::new(move |reply| _ = sender.send(reply));
            self.ends[self.leader].start(Method { name: M::METHOD, lane }, args, done);
            let reply = select! {
                recv(replies) -> reply => reply.ok().flatten(),
                recv(tries.stop) -> _ => None,
                default(tries.after(timeout).saturating_duration_since(Instant::now())) => {
                    tries.timeout = (timeout * 2).min(TRY_TIMEOUT_MAX);
                    None
                }
            };
            match reply.and_then(|bytes| codec::decode(&bytes).ok()) {
                Some(Reply::Done(output)) => return Ok(Some(output)),
                Some(Reply::Invalid(why)) => return Err(Error::Invalid(why)),
                Some(Reply::NotTaken) => {}
                None => tries.may_have_taken_effect |= !M::is_read(command),
            }
            self.leader = (self.leader + 1) % self.ends.len();
            tries.check()?;
        }
        Ok(None)
    }
}
