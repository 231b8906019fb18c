//! The calls by which a clerk waits at a node, and their replies.

use std::time::Duration;

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::Attempt;
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::service::messages::KvCall;

/// The method that carries a [`WaitCall`]. Every node of a store at level 2 has it.
pub(crate) const KV_WAIT: Method = Method::urgent("Kv.Wait");

/// How long a node keeps a blocked clerk's call open before it replies `Sleep`. The clerk then calls again, so each
/// side notices when the other is gone. It must be shorter than the 5 s after which the network abandons a call.
pub(crate) const HOLD: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WaitCall {
    /// A random number that identifies the clerk's entry in the node's queue of blocked clients.
    pub(crate) ticket: u64,
    pub(crate) step: WaitStep,
}

impl Wire for WaitCall {
    const MAX_BYTES: usize = KvCall::MAX_BYTES;
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum WaitStep {
    /// Adds the clerk to the queue, for the command with these arguments. The reply comes at once.
    Join(Vec<Bytes>),
    /// Reports the result of the clerk's last attempt. `is_ready` is true if a read-only check has found data, and
    /// false if the attempt has found nothing.
    Report { is_ready: bool },
    /// The clerk still sleeps.
    Renew,
    /// The clerk's command has ended.
    Leave { has_taken: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WaitReply {
    /// Make an [`Attempt::Probe`].
    Probe,
    /// Make an [`Attempt::Take`].
    Take,
    /// Nothing has happened during [`HOLD`].
    Sleep,
    /// The clerk is not in the queue: its entry has expired, or this node cannot add one.
    NoPlace,
}

impl Wire for WaitReply {}

impl From<Attempt> for WaitReply {
    fn from(attempt: Attempt) -> Self {
        match attempt {
            Attempt::Probe => Self::Probe,
            Attempt::Take => Self::Take,
        }
    }
}
