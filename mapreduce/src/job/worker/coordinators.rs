//! A worker's connections to the coordinators of its job.
//!
//! A worker sends its requests to the leading coordinator, and looks for the new leader when that
//! one fails.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{EndOptions, Identity, Secret, TcpEnd, try_connect};
use oarlock_rpc::{Completion, End, Method, Service};
use parking_lot::{Condvar, Mutex};

use crate::job::message::{
    DESCRIBE, Description, NEXT, PARKED_MAX, REVISION, TaskReply, TaskRequest,
};
use crate::job::transfer::Origin;

/// The initial back-off after a round in which the worker tried every coordinator and did not reach a leader.
///
/// The worker has to poll, because a coordinator that has not started yet cannot notify it. The back-off doubles after
/// each unsuccessful round, up to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How long the workers in a coordinator's own process keep trying if no coordinator answers.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a request. It is well above `PARKED_MAX`, the time for which a coordinator may delay its reply while
/// it has no task.
const CALL_TIMEOUT: Duration = PARKED_MAX.saturating_mul(3);

/// Why a worker has ended before its job did.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// No coordinator has answered within the timeout (`WorkerOptions::patience`).
    #[error("no coordinator has answered at {addresses} for {waited:.0?}: {reason}")]
    CoordinatorsGone {
        /// The addresses that were tried.
        addresses: String,
        /// Why the last attempt to connect failed.
        reason: String,
        /// How long the worker has waited.
        waited: Duration,
    },
    /// This process cannot or may not run the job's program.
    #[error("{0}")]
    Refused(String),
    /// An I/O error: for example, a thread, a socket or a folder could not be created.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The connection to one coordinator.
struct Connection {
    node_id: u64,
    /// `None` for the coordinator in this process.
    address: Option<String>,
    end: Box<dyn End>,
}

/// The connections that the workers of one process share.
pub(super) struct Coordinators {
    connections: Vec<Connection>,
    /// The index of the connection that last gave a leader's reply.
    leader: Mutex<usize>,
    /// Wakes the workers that are backing off when another worker has reached the leader.
    leader_found: Condvar,
    /// The workers give up when no coordinator has answered for this long.
    timeout: Duration,
}

impl Coordinators {
    /// Connects to the coordinator in this process, through its `service`, and to its peers.
    pub(super) fn local(
        description: &Description,
        service: Arc<dyn Service>,
        secret: Option<&Secret>,
    ) -> io::Result<Self> {
        let node_id = description.node_id;
        let me = Identity { cluster_id: description.cluster_id, node_id };

        let mut connections =
            vec![Connection { node_id, address: None, end: Box::new(LocalEnd(service)) }];
        for (peer, address) in description.other_coordinators() {
            connections.push(connect(me, *peer, address, secret)?);
        }
        Ok(Self::new(connections, LOCAL_TIMEOUT))
    }

    /// Gets the job's description from one of `addresses`, and connects to all coordinators of the job. `process` is
    /// the id with which this process identifies itself to them.
    pub(super) fn join(
        addresses: &[String],
        process: u64,
        secret: Option<&Secret>,
        timeout: Duration,
    ) -> Result<(Self, Description), WorkError> {
        let (address, description) = describe(addresses, secret, timeout)?;
        let me = Identity { cluster_id: description.cluster_id, node_id: process };

        let mut connections = Vec::new();
        if description.has_several_coordinators() {
            for (node_id, address) in &description.coordinators {
                connections.push(connect(me, *node_id, address, secret)?);
            }
        } else {
            connections.push(connect(me, description.node_id, &address, secret)?);
        }
        Ok((Self::new(connections, timeout), description))
    }

    fn new(connections: Vec<Connection>, timeout: Duration) -> Self {
        Self { connections, leader: Mutex::new(0), leader_found: Condvar::new(), timeout }
    }

    /// The most recently known leader, as a source to fetch files from.
    pub(super) fn leader(&self) -> Origin<'_> {
        let connection = &self.connections[*self.leader.lock()];
        match &connection.address {
            Some(address) => Origin::Remote(address),
            None => Origin::Local(&*connection.end),
        }
    }

    /// Sends `request` to one coordinator after another, until the leader has replied.
    pub(super) fn ask(&self, request: &TaskRequest) -> Result<TaskReply, WorkError> {
        let mut last_heard = Instant::now();
        let mut index = *self.leader.lock();
        let mut backoff = Backoff::default();
        loop {
            for _ in &self.connections {
                let hint = match call(&*self.connections[index].end, NEXT, request) {
                    Some(TaskReply::NotLeader(hint)) => {
                        last_heard = Instant::now();
                        hint
                    }
                    Some(reply) => {
                        *self.leader.lock() = index;
                        self.leader_found.notify_all();
                        return Ok(reply);
                    }
                    None => None,
                };
                let hinted = self.connections.iter().position(|known| Some(known.node_id) == hint);
                index = hinted.unwrap_or((index + 1) % self.connections.len());
            }

            let waited = last_heard.elapsed();
            if waited > self.timeout {
                return Err(self.all_gone(waited));
            }
            let mut leader = self.leader.lock();
            if !self.leader_found.wait_for(&mut leader, backoff.next_pause()).timed_out() {
                index = *leader;
            }
        }
    }

    fn all_gone(&self, waited: Duration) -> WorkError {
        let addresses = self.connections.iter().map(|connection| connection.address.as_deref());
        let addresses: Vec<_> = addresses.map(|known| known.unwrap_or("this process")).collect();
        let reason = "the connection is gone, or another job listens there now".to_owned();
        WorkError::CoordinatorsGone { addresses: addresses.join(", "), reason, waited }
    }
}

/// Connects to a coordinator with a peer connection instead of a client connection. A peer connection carries this
/// process's id, so the coordinator can tell when this process disconnects.
fn connect(
    me: Identity,
    node_id: u64,
    address: &str,
    secret: Option<&Secret>,
) -> io::Result<Connection> {
    let mut options = EndOptions::peer(address, me, node_id);
    options.secret = secret.cloned();
    options.call_timeout = CALL_TIMEOUT;
    options.backoff_max = BACKOFF_MAX;
    let end = Box::new(TcpEnd::connect(options)?);
    Ok(Connection { node_id, address: Some(address.to_owned()), end })
}

/// Returns the address of the first coordinator that answers, and its description of the job.
fn describe(
    addresses: &[String],
    secret: Option<&Secret>,
    timeout: Duration,
) -> Result<(String, Description), WorkError> {
    let began = Instant::now();
    let mut candidates = Vec::new();
    for address in addresses {
        let mut options = EndOptions::client(address);
        options.secret = secret.cloned();
        candidates.push(options);
    }

    let mut backoff = Backoff::default();
    loop {
        // A new `TcpEnd` connects at once, and a call on it waits until that attempt has finished.
        let ends: io::Result<Vec<_>> = candidates.iter().cloned().map(TcpEnd::connect).collect();
        for (options, end) in candidates.iter().zip(&ends?) {
            if let Some(description) = call(end, DESCRIBE, &REVISION) {
                return Ok((options.address.clone(), description));
            }
        }
        if began.elapsed() > timeout {
            break;
        }
        std::thread::sleep(backoff.next_pause());
    }

    let waited = began.elapsed();
    let reason = candidates.iter().find_map(|options| try_connect(options).err());
    let reason = reason.map_or_default(|reason| reason.to_string());
    Err(WorkError::CoordinatorsGone { addresses: addresses.join(", "), reason, waited })
}

/// The pauses between the rounds of a search for a coordinator.
#[derive(Default)]
struct Backoff(Duration);

impl Backoff {
    fn next_pause(&mut self) -> Duration {
        self.0 = (2 * self.0).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.0
    }
}

/// Makes one call. Returns `None` if there is no reply, or none that can be decoded.
fn call<T: Wire>(end: &dyn End, method: Method, args: &impl Wire) -> Option<T> {
    let args = codec::encode(args).expect("plain data can be encoded");
    let reply = end.call(method, args).wait()?;
    let decoded = codec::decode(&reply);
    decoded.map_err(|error| log::warn!(target: "JOB", "a reply cannot be read: {error}")).ok()
}

/// Calls a service in this process, without a socket.
struct LocalEnd(Arc<dyn Service>);

impl End for LocalEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        if let Err(error) = self.0.handle_owned(method.name, args, done) {
            log::error!(target: "JOB", "{error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_between_rounds_doubles_up_to_half_a_second() {
        let mut backoff = Backoff::default();
        let pauses = [(); 7].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [20, 40, 80, 160, 320, 500, 500]);
    }
}
