//! Decides which membership change the leader makes next. These rules have no clock and no I/O.
//!
//! Nodes are identified by their data directories, so a machine that restarts with an empty directory is a new node.
//! To *retire* a node id means to remove it from the configuration and to record that it must never be used again.
//!
//! # Why no acknowledged write is lost
//!
//! Every step is an ordinary Raft membership change: a new node catches up as a learner, and the set of voters changes
//! by joint consensus. No step commits without a majority. A wrong decision can therefore cost a replica, but never an
//! acknowledged write.
//!
//! These decisions apply to group 1, and the other Raft groups then make the same changes. So an unreachable voter is
//! removed only while every other group has a leader, which shows that those groups have a majority without it.
//!
//! # Why a node id is never assigned twice
//!
//! The leader first commits a learner with the new id, and only then announces that id to the one data directory for
//! which it was chosen. The mapping from directory to id exists only in that leader's memory, so a later leader never
//! announces the id to any directory. If the joining node has not adopted the id by then, the later leader adds a
//! second learner for it, with another id. An unused id cannot be chosen again either, because these rules retire the
//! id of every learner that they remove.
//!
//! The later leader must not retire the first learner immediately. The joining node may still adopt the first id from a
//! delayed report of the earlier leader, and would then have to restart and join again. Instead, the leader waits until
//! the node has adopted one of the two ids, which is irreversible. It then retires the other learner.
//!
//! # Why a leader's crash leaves no change unfinished
//!
//! Each step is derived only from the committed configuration and one round of reports from the nodes, so the next
//! leader can continue where the previous one stopped. A learner is promoted if it replies and supports the cluster's
//! feature level. A learner is retired if a node with a different id replies at its address, or if it has been
//! unreachable for `remove_after`.
//!
//! # When a voter is removed
//!
//! A voter that replies is never removed. An unreachable voter is *gone* in either of two cases:
//!
//! - Another directory replies at its address.
//! - Every member that replied has resolved its member list successfully, and none of those lists contains the voter.
//!
//! When a new node is promoted, it replaces a voter that is gone. Without a new node, a voter that is gone is removed
//! once it has been unreachable for `remove_after`. That happens only if the cluster has more voters than expected,
//! where the expected number is the highest `--expect` among the members that replied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use oarlock_kvserver::NodeMistake;
use oarlock_rpc::SILENT_AFTER;

use super::report::{DirectoryId, NodeIdentity, Replies, Report, peer_of};

/// A member of the committed configuration, as the leader sees it.
#[derive(Clone, Debug)]
pub(super) struct MemberState {
    pub(super) address: String,
    pub(super) is_voter: bool,
    /// The time since its last reply to Raft, or since the election.
    pub(super) silence: Duration,
    pub(super) match_index: u64,
}

/// All inputs of the leader's decision.
#[derive(Debug)]
pub(super) struct Situation<'a> {
    pub(super) cluster: u64,
    pub(super) member_states: &'a BTreeMap<u64, MemberState>,
    pub(super) retired: &'a BTreeSet<u64>,
    /// The node ids of the learners that this leader has added in this term, by directory id.
    pub(super) assigned_ids: &'a BTreeMap<DirectoryId, u64>,
    /// The reports received in this round, including the leader's own.
    pub(super) replies: &'a Replies,
    pub(super) level: u32,
    pub(super) have_all_groups_leaders: bool,
    pub(super) remove_after: Duration,
}

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Move { node: u64, address: String },
    Admit { node: u64, directory: DirectoryId, address: String },
    Promote { node: u64, replaces: Option<u64> },
    Retire { learner: u64 },
    Remove { voter: u64 },
}

impl Situation<'_> {
    /// The next change, if one is due.
    pub(super) fn decide(&self) -> Option<Decision> {
        self.moved()
            .or_else(|| self.abandoned_learner())
            .or_else(|| self.newcomer())
            .or_else(|| self.surplus_voter())
            .or_else(|| self.promotion())
    }

    fn moved(&self) -> Option<Decision> {
        self.member_states.iter().find_map(|(&node, member_state)| {
            let address = self.reports_of(node).next()?.address.clone();
            let has_stayed =
                self.reports_of(node).any(|report| report.address == member_state.address);
            (!has_stayed).then_some(Decision::Move { node, address })
        })
    }

    fn abandoned_learner(&self) -> Option<Decision> {
        let is_abandoned = |&(&node, member_state): &(&u64, &MemberState)| {
            let is_overdue = member_state.silence >= self.remove_after;
            let is_found = self.reports_of(node).next().is_some();
            // A learner counts as replaced only if the node that now replies at its address already has an id. A node
            // without an id at that address may be about to adopt this learner's id.
            let is_displaced = self.occupant_of(node).is_some_and(|it| it.state.identity.is_some());
            !member_state.is_voter && !is_found && (is_displaced || is_overdue)
        };
        self.member_states
            .iter()
            .find(is_abandoned)
            .map(|(&learner, _)| Decision::Retire { learner })
    }

    fn newcomer(&self) -> Option<Decision> {
        let taken = self.members().filter_map(|report| report.state.identity);
        let used =
            self.member_states.keys().chain(self.retired).copied().chain(taken.map(|it| it.node));
        let unused = used.max().unwrap_or(0) + 1;

        self.replies.values().find_map(|report| {
            let directory = report.state.directory;
            let node = match report.state.identity {
                None if self.assigned_ids.contains_key(&directory) => return None,
                None => unused,
                // The directory already has an id: an operator created it with `--join`, or removed it while it was a
                // learner.
                Some(NodeIdentity { node, .. }) => node,
            };
            let is_new = !self.member_states.contains_key(&node) && !self.retired.contains(&node);
            let is_fit = report.state.cluster() == Some(self.cluster) && report.level >= self.level;
            let address = report.address.clone();
            // Detect a node that an operator has removed. A node that got its id through discovery was a learner at
            // that time. So if it is not a member now, an operator must have removed it.
            let was_removed = report.state.identity.is_some() && report.state.joining.is_some();
            let stays_out =
                report.stays_out || (was_removed && !self.is_listed_by_member(directory));
            let is_admitted = is_new && is_fit && !stays_out;
            is_admitted.then_some(Decision::Admit { node, directory, address })
        })
    }

    /// Promotes the most up-to-date learner first, so that a slow learner does not delay the others.
    fn promotion(&self) -> Option<Decision> {
        let is_ready = |&(&node, member_state): &(&u64, &MemberState)| {
            !member_state.is_voter && self.reports_of(node).any(|report| report.level >= self.level)
        };
        let ready = self.member_states.iter().filter(is_ready);
        let (&node, member_state) =
            ready.max_by_key(|(_, member_state)| member_state.match_index)?;

        let is_former_self = |voter: &u64| {
            peer_of(&self.member_states[voter].address) == peer_of(&member_state.address)
        };
        let mut absent = self.voters().filter(|&voter| self.reports_of(voter).next().is_none());
        let former = absent.clone().find(is_former_self);
        let replaces = former.or_else(|| absent.find(|&voter| self.is_gone(voter)));

        // If the new node is to replace a voter that cannot be removed yet, but probably can be soon, postpone the
        // promotion. Promoting the new node on its own would needlessly enlarge the quorum.
        let may_leave = |voter| self.is_silent(voter) && self.have_all_groups_leaders;
        let will_leave =
            |voter| former.is_some() || self.is_displaced(voter) || self.is_silent(voter);
        match replaces {
            Some(voter) if may_leave(voter) => Some(Decision::Promote { node, replaces }),
            Some(voter) if will_leave(voter) => None,
            _ => Some(Decision::Promote { node, replaces: None }),
        }
    }

    fn surplus_voter(&self) -> Option<Decision> {
        let expected = self.members().map(|report| report.expect).max()?;
        if self.voters().count() <= expected || !self.have_all_groups_leaders {
            return None;
        }

        let is_overdue = |voter: u64| self.member_states[&voter].silence >= self.remove_after;
        let voter =
            self.voters().find(|&it| self.is_silent(it) && is_overdue(it) && self.is_gone(it))?;
        Some(Decision::Remove { voter })
    }

    fn voters(&self) -> impl Iterator<Item = u64> + Clone {
        self.member_states
            .iter()
            .filter(|(_, member_state)| member_state.is_voter)
            .map(|(&node, _)| node)
    }

    /// The reports of the nodes whose directory belongs to this cluster, except those that were removed.
    fn members(&self) -> impl Iterator<Item = &Report> {
        let is_ours = |identity: NodeIdentity| {
            identity.cluster == self.cluster && !self.retired.contains(&identity.node)
        };
        self.replies.values().filter(move |report| report.state.identity.is_some_and(is_ours))
    }

    fn reports_of(&self, node: u64) -> impl Iterator<Item = &Report> {
        let identity = Some(NodeIdentity { cluster: self.cluster, node });
        self.replies.values().filter(move |report| report.state.identity == identity)
    }

    fn is_silent(&self, node: u64) -> bool {
        self.member_states[&node].silence >= SILENT_AFTER && self.reports_of(node).next().is_none()
    }

    /// Whether `node`, if it is unreachable, should be considered permanently gone. That is the case if a node with a
    /// different data directory replies at its address, or if no member has that address in its member list.
    fn is_gone(&self, node: u64) -> bool {
        let is_displaced = self.is_displaced(node) && !NodeMistake::KeepsDisplacedVoter.is_made();
        is_displaced || self.is_unlisted(node)
    }

    /// Whether another directory answers at the address of `voter`.
    fn is_displaced(&self, voter: u64) -> bool {
        let identity = Some(NodeIdentity { cluster: self.cluster, node: voter });
        self.occupant_of(voter).is_some_and(|report| report.state.identity != identity)
    }

    /// The report of the directory that answers at the address of `node`.
    fn occupant_of(&self, node: u64) -> Option<&Report> {
        self.replies.get(peer_of(&self.member_states[&node].address))
    }

    /// Whether some current member lists an address at which `directory` responds.
    fn is_listed_by_member(&self, directory: DirectoryId) -> bool {
        let member_reports = self.member_states.keys().flat_map(|&node| self.reports_of(node));
        let listed = member_reports.filter_map(|report| report.listed.as_ref()).flatten();
        let mut at_listed = listed.filter_map(|address| self.replies.get(address));
        at_listed.any(|report| report.state.directory == directory)
    }

    fn is_unlisted(&self, node: u64) -> bool {
        let address = peer_of(&self.member_states[&node].address);
        self.members().all(|it| it.listed.as_ref().is_some_and(|listed| !listed.contains(address)))
    }
}
