//! The request metadata that names the ACL user behind each operation of a request. A node has *admitted* an operation
//! when it has checked that this user may send it.

use std::iter::repeat_n;

use serde::{Deserialize, Serialize};

use crate::activity::changes::TrackingId;
use crate::bytes::Bytes;

/// The user of each operation of a request.
///
/// A node checks a command against its own copy of the ACL, which may be stale. So if the store that executes the
/// command has a newer version of the ACL, it checks the command again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callers {
    /// In the order of the operations.
    runs: Vec<Run>,
}

/// Consecutive operations of one caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    ops: u32,
    /// `None` for the node's own operations, which need no permission.
    caller: Option<Caller>,
}

/// A user, as a node knew it when it admitted a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    pub(crate) name: Bytes,
    /// Distinguishes the user from a later one with the same name.
    pub(crate) made_at: u64,
    /// The version ([changes](crate::Settings::changes)) of the settings that the node used.
    pub(crate) settings_changes: u64,
    pub(crate) login: LoginCheck,
    /// Set if the client caches values. It has no effect on the state.
    pub tracking_id: Option<TrackingId>,
}

/// What the store must check about a caller's login.
///
/// As in Redis, a login stays valid when the user's password changes. So the store checks only a login that has not yet
/// been verified against a current ACL. A login with a password needs no such check, and the password is never sent to
/// the store, because a node reads the current ACL before it accepts a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LoginCheck {
    /// The login is confirmed.
    None,
    /// The client has given no password, so the user must be enabled and must not require one.
    Anonymous,
    /// The client's certificate names the user, which must be enabled.
    Certificate,
    /// The caller is a gateway that runs as a restricted user, and acks, nacks or extends a lease on popped elements.
    /// The user must have permission to change the key that the elements came from. Logs contain this variant from
    /// feature level 4 on.
    LeaseUpdate,
}

impl Callers {
    /// The metadata for `ops` operations of one caller.
    pub fn of(ops: usize, caller: Option<Caller>) -> Self {
        let mut callers = Self::default();
        callers.push(ops, caller);
        callers
    }

    /// Records that the next `ops` operations come from `caller`.
    pub fn push(&mut self, ops: usize, caller: Option<Caller>) {
        let ops = u32::try_from(ops).expect("a request has far fewer operations");
        match self.runs.last_mut() {
            Some(last) if last.caller == caller => last.ops += ops,
            _ => self.runs.push(Run { ops, caller }),
        }
    }

    /// Whether no operation has a caller, so that this metadata can be omitted.
    pub fn is_empty(&self) -> bool {
        self.runs.iter().all(|run| run.caller.is_none())
    }

    /// The metadata for the operations at `positions`, which ascend.
    #[must_use]
    pub fn select(&self, mut positions: &[usize]) -> Self {
        let mut selected = Self::default();
        let mut end = 0;
        for run in &self.runs {
            end += run.ops as usize;
            let count = positions.iter().take_while(|position| **position < end).count();
            positions = &positions[count..];
            if count > 0 {
                selected.push(count, run.caller.clone());
            }
        }
        selected
    }

    /// Whether any caller was admitted by settings with fewer than `changes`.
    pub fn are_older_than(&self, changes: u64) -> bool {
        let mut callers = self.runs.iter().filter_map(|run| run.caller.as_ref());
        callers.any(|caller| caller.settings_changes < changes)
    }

    /// The name of each operation's user.
    pub fn names(&self) -> impl Iterator<Item = Option<&[u8]>> {
        self.per_operation().map(|caller| Some(caller?.name.as_ref()))
    }

    /// The tracking client that has sent each operation.
    pub fn tracking_ids(&self) -> impl Iterator<Item = Option<TrackingId>> {
        self.per_operation().map(|caller| caller?.tracking_id)
    }

    /// The caller of each operation.
    pub(crate) fn per_operation(&self) -> impl Iterator<Item = Option<&Caller>> {
        self.runs.iter().flat_map(|run| repeat_n(run.caller.as_ref(), run.ops as usize))
    }
}
