//! One node's ways to get a request executed: here, if this peer leads, or at the peer that does.
//! Nothing here waits.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use oarlock_keyspace::Op;
use oarlock_keyspace::clock::Stamp;
use oarlock_raft::{PeerId, ReadError, Replicated, SubmitError};
use oarlock_rpc::codec;
use oarlock_rpc::{Completion, End};
use parking_lot::Mutex;

use crate::machine::{Gauges, KeyCounts, KvMachine, Outcome};
use crate::service::messages::{KvCall, KvReply};
use crate::service::timekeeper::Timekeeper;
use crate::sessions::table::Refused;
use crate::status::NodeStatus;

/// Where a request goes.
pub(crate) enum Route {
    /// To this peer, which leads as far as it knows.
    Here,
    /// To another peer.
    Peer(Arc<dyn End>),
    /// No leader is known.
    Nowhere,
}

/// Finds the end to a member.
pub(crate) type EndTo = Box<dyn Fn(PeerId) -> Option<Arc<dyn End>> + Send + Sync>;

/// This peer of the replicated store, and its ends to the others.
pub(crate) struct Node {
    pub(crate) me: PeerId,
    pub(crate) replicated: Replicated<KvMachine>,
    /// The end to a member.
    pub(crate) end_to: EndTo,
    pub(crate) gauges: Arc<Gauges>,
    pub(crate) key_counts: Arc<Mutex<KeyCounts>>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) client_addrs: Mutex<BTreeMap<PeerId, String>>,
}

impl Node {
    /// Where requests go if `leader` leads.
    pub(crate) fn route_to(&self, leader: Option<PeerId>) -> Route {
        match leader {
            Some(leader) if leader == self.me => Route::Here,
            Some(leader) => (self.end_to)(leader).map_or(Route::Nowhere, Route::Peer),
            None => Route::Nowhere,
        }
    }

    /// Executes `call` at this peer if it leads. `done` runs once, perhaps on the applier: it must
    /// not wait. A read is given up by dropping all other references to `call`.
    pub(crate) fn execute_here(
        &self,
        mut call: Arc<KvCall>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        let (is_read, ops) = (call.is_read(), &call.request.ops);
        let needs_time =
            if is_read { ops.iter().any(Op::needs_time) } else { self.time.must_stamp(ops) };
        let stamp = match needs_time.then(|| self.replicated.leader()) {
            None => None,
            Some((term, leader)) if leader == Some(self.me) => Some(self.time.stamp(term)),
            Some((_, leader)) => return done(KvReply::NotLeader { leader }),
        };
        if is_read {
            let call = Arc::downgrade(&call);
            return self.replicated.read_with(move |machine| done(read(machine, &call, stamp)));
        }
        if let Some(stamp) = stamp {
            Arc::make_mut(&mut call).request.stamp(stamp);
        }
        let is_in_line = call.request.behind().is_some();
        self.replicated.submit_with(&call.request, move |result| match result {
            // The stamp was too old. Every client sends a superseded request again.
            Ok(Err(Refused::TooEarly)) if !is_in_line => done(KvReply::Superseded),
            result => done(result.into()),
        });
    }

    /// Asks the peer behind `end` to execute `call`; `done` gets its reply, or `None`, once. It must
    /// not wait.
    pub(crate) fn execute_there(
        end: &dyn End,
        call: &KvCall,
        done: impl FnOnce(Option<KvReply>) + Send + 'static,
    ) {
        assert!(call.forwarded.is_some(), "or it might be passed round for ever");
        match codec::encode(call) {
            Err(_) => done(Some(KvReply::TooLarge)),
            Ok(args) => {
                let done = |reply: Option<Vec<u8>>| done(reply.and_then(|bytes| decode(&bytes)));
                end.start(call.method(), args, Completion::new(done));
            }
        }
    }

    /// What there is to say of this node now.
    pub(crate) fn status(&self) -> NodeStatus {
        NodeStatus::new(self.replicated.status(), &self.gauges, &self.client_addrs.lock())
    }
}

fn read(
    machine: Result<&KvMachine, ReadError>,
    call: &Weak<KvCall>,
    stamp: Option<Stamp>,
) -> KvReply {
    match (machine, call.upgrade()) {
        (Ok(machine), Some(call)) => KvReply::Answers(match stamp {
            Some(stamp) => machine.read_at(&call.request.ops, &stamp),
            None => machine.read(&call.request.ops),
        }),
        // It was given up, or another attempt has taken its place.
        (Ok(_), None) => KvReply::Superseded,
        (Err(error), _) => error.into(),
    }
}

fn decode(bytes: &[u8]) -> Option<KvReply> {
    let reply = codec::decode(bytes);
    reply.map_err(|error| log::warn!(target: "CLNT", "a reply cannot be read: {error}")).ok()
}

/// The reply that tells a submission's result.
impl From<Result<Outcome, SubmitError>> for KvReply {
    fn from(result: Result<Outcome, SubmitError>) -> Self {
        match result {
            Ok(Ok(answers)) => Self::Answers(answers),
            Ok(Err(refused)) => Self::Refused(refused),
            Err(SubmitError::NotLeader { leader }) => Self::NotLeader { leader },
            Err(SubmitError::Superseded) => Self::Superseded,
            // Appended here, so the place is known.
            Err(SubmitError::Unknown { id }) => Self::Unknown { id: id.unwrap_or_default() },
            Err(SubmitError::Busy) => Self::Busy,
            Err(SubmitError::NoSpace) => Self::NoSpace,
            Err(SubmitError::TooLarge { .. } | SubmitError::Encode(_)) => Self::TooLarge,
            Err(SubmitError::Stopped { id, .. }) => {
                Self::Stopped { may_have_taken_effect: id.is_some() }
            }
        }
    }
}

/// The reply that tells why a read was not served.
impl From<ReadError> for KvReply {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader { leader },
            ReadError::TimedOut => Self::NotLeader { leader: None },
            ReadError::Stopped(_) => Self::Stopped { may_have_taken_effect: false },
        }
    }
}

#[cfg(test)]
mod tests;
