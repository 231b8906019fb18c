//! The state of the client that changes the cluster's members.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Instant;

use oarlock_raft::{Change, PeerId};

/// The membership change that the administrator is asking for.
#[derive(Debug)]
pub(crate) struct PendingChange {
    pub(crate) change: Rc<Change>,
    pub(crate) began: Instant,
    /// Whether the last answer said that new members are still catching up.
    pub(crate) is_catching_up: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Administrator {
    /// `None` once the last change was completed, refused or abandoned.
    pub(crate) pending: Option<PendingChange>,
    /// Identifies the latest change; the first is 1.
    pub(crate) change_id: u64,
    /// Identifies the latest request, so that the timeouts of earlier ones are ignored.
    pub(crate) attempt: u64,
    /// The node that was last named as the leader.
    pub(crate) leader_hint: Option<PeerId>,
    /// The voters of all configurations that were reported as done.
    pub(crate) confirmed_voters: BTreeSet<PeerId>,
    /// The retired members of all configurations that were reported as done.
    pub(crate) confirmed_retired: BTreeSet<PeerId>,
}
