//! The `discovery` thread of a running node.
//!
//! On the leader, it performs the membership changes that `leader.rs` decides on. On every node, it finds members whose
//! address has changed, and detects the node's own removal.
//!
//! While the cluster is healthy and its members match the member list, the thread contacts no other node. It only
//! resolves the member list periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use oarlock_raft::{
    Change, ChangeError, ChangeState, Configuration, HealthIssue, PeerId, Raft, Status, Stopped,
    Term,
};
use oarlock_rpc::SILENT_AFTER;
use oarlock_shards::node::ShardedNode;
use oarlock_sync::threads::Thread;

use super::exchange::{ReportClient, ReportService};
use super::leader::{Decision, MemberState, Situation};
use super::notice::Notice;
use super::redirect::Redirects;
use super::report::{DirectoryId, LeaderDecisions, NodeIdentity, Replies, Report, peer_of};
use super::rules::{Verdict, stays_out, verdict_on};
use crate::config::ListedMembers;

/// The pause between two rounds, and the shorter pause after a step of a membership change.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_IN_CHANGE: Duration = Duration::from_millis(50);
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader pursues one decision before it evaluates the situation again.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the node must end.
#[derive(Debug)]
pub(crate) enum ExitReason {
    /// The directory is to be set aside, for this reason.
    SetAside(&'static str),
    /// The node was removed, by an operator or by the leader. Its directory is to be set aside.
    Removed { is_by_hand: bool },
    /// Most nodes in the member list belong to other clusters. The fields identify one of those clusters.
    Foreign { cluster: u64, address: String },
}

pub(super) struct Reconciler {
    pub(super) members: ListedMembers,
    pub(super) identity: NodeIdentity,
    pub(super) groups: Arc<ShardedNode>,
    pub(super) reports: Arc<ReportService>,
    pub(super) redirects: Arc<Redirects>,
    pub(super) report_client: ReportClient,
    pub(super) state: ReconcilerState,
}

/// The state that the thread keeps between rounds.
#[derive(Default)]
pub(super) struct ReconcilerState {
    /// The term in which this node has chosen `assigned_ids`.
    term: Term,
    assigned_ids: BTreeMap<DirectoryId, u64>,
    released: BTreeSet<u64>,
    last_decision: Option<Decision>,
    /// When this node was last found in touch with a leader.
    led_at: Option<Instant>,
    /// Set once the node has learnt of its removal.
    is_removed_by_hand: Option<bool>,
    /// The leaders that members named in the last round.
    leaders: BTreeSet<String>,
    list_warning: Notice,
    client_addr_warning: Notice,
    foreign_node_warning: Notice,
    change_warning: Notice,
}

impl ReconcilerState {
    /// The state before the first round. `identified_at` is when the node got its identity, if that happened since it
    /// started.
    pub(super) fn new(identified_at: Option<Instant>) -> Self {
        Self { led_at: identified_at, ..Self::default() }
    }

    /// Records that this node was removed, and returns whether an operator removed it.
    ///
    /// The node is not told who removed it, so it infers that. The leader automatically removes a node only if it
    /// replaces that node, or has not heard from it for `remove_after`. So if this node was in contact with a leader
    /// more recently than that, the removal must have been manual.
    fn note_removal(&mut self, remove_after: Duration) -> bool {
        let was_in_touch = self.led_at.is_some_and(|at| at.elapsed() < remove_after);
        *self.is_removed_by_hand.get_or_insert(was_in_touch)
    }
}

impl Reconciler {
    /// Runs until the node must stop, or until `stopped` is closed. The thread is not joined, because resolving the
    /// member list may hang.
    pub(super) fn run(mut self, stopped: &Receiver<()>) -> Option<ExitReason> {
        let mut look_up_at = Instant::now();
        loop {
            Thread::checkpoint();
            if Instant::now() >= look_up_at {
                let error = self.reports.refresh_list(&self.members);
                let warning = error.map(|error| format!("{error}; meanwhile no member is removed"));
                self.state.list_warning.set(warning);
                look_up_at = Instant::now() + LOOK_UP_INTERVAL;
            }
            match self.round() {
                Ok(pause) if stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) => {}
                Ok(_) => return None,
                Err(exit_reason) => return Some(exit_reason),
            }
        }
    }

    /// Runs one discovery round before the node serves clients, if the node is the only voter although the member list
    /// expects more nodes.
    ///
    /// A node that was just restored from a backup is in that situation, and the other listed nodes may still belong to
    /// the old cluster. Being its own majority, the node would accept writes before the background thread could detect
    /// the conflict and stop it.
    pub(super) fn check_if_alone(&mut self) -> Result<(), ExitReason> {
        if self.raft().configuration().voters().len() != 1 || self.members.expected() == 1 {
            return Ok(());
        }
        self.reports.refresh_list(&self.members);
        self.round().map(drop)
    }

    fn raft(&self) -> &Raft {
        self.groups.first().replicated().raft()
    }

    /// Queries the other nodes if necessary, and acts on their reports. Returns the pause until the next round.
    fn round(&mut self) -> Result<Duration, ExitReason> {
        let status = self.raft().status();
        let is_led = self.raft().stopped().is_none() && self.raft().hears_leader();
        if is_led && status.trouble == Some(HealthIssue::LostMemory) {
            return Err(ExitReason::SetAside(
                "its directory has lost data that it had acknowledged",
            ));
        }

        if is_led {
            self.state.led_at = Some(Instant::now());
        } else if self.raft().stopped() == Some(Stopped::removed()) {
            self.state.note_removal(self.members.remove_after);
        }

        let leader = status.leader.and_then(|leader| status.configuration.address(leader));
        self.reports.update(|report| report.leader = leader.map(|it| peer_of(it).to_owned()));
        self.publish_decisions();

        let own = self.reports.report();
        self.state.client_addr_warning.set(listed_client_addr(&own, &status.configuration));
        let addresses = self.addresses_to_ask(&own, &status, is_led);
        let replies = self.report_client.round(&own, addresses);
        self.reports.update(|report| report.stays_out = stays_out(&own, &replies));
        match verdict_on(&own, &replies) {
            Some(Verdict::Released) => {
                let is_by_hand = self.state.note_removal(self.members.remove_after);
                return Err(ExitReason::Removed { is_by_hand });
            }
            Some(Verdict::Void) => {
                return Err(ExitReason::SetAside(
                    "the other nodes have bootstrapped a cluster without it",
                ));
            }
            Some(Verdict::Foreign { cluster, address }) => {
                return Err(ExitReason::Foreign { cluster, address });
            }
            None => self.learn_from(&own, &replies),
        }

        let has_acted = own.decisions.is_some() && self.lead(&replies);
        Ok(if has_acted { PAUSE_IN_CHANGE } else { PAUSE })
    }

    /// The addresses to query in this round. Empty while this node sees nothing that needs attention.
    fn addresses_to_ask(&self, own: &Report, status: &Status, is_led: bool) -> BTreeSet<String> {
        let configuration = &status.configuration;
        let members = configuration.members();
        let recorded = members.iter().filter_map(|&member| configuration.address(member));
        let recorded: BTreeSet<String> = recorded.map(|it| peer_of(it).to_owned()).collect();
        let listed = own.listed.clone().unwrap_or_default();
        let callers = self.reports.callers();

        let is_recorded = configuration.address(status.id) == Some(&own.address);
        let is_healthy = if status.leader == Some(status.id) {
            let all_answer = status.peers.iter().all(|peer| peer.last_contact < SILENT_AFTER);
            let has_non_members = !callers.is_empty() || !listed.is_subset(&recorded);
            all_answer && !has_non_members && configuration.learners().is_empty()
        } else {
            is_led && configuration.is_voter(status.id)
        };
        if is_healthy && is_recorded {
            return BTreeSet::new();
        }
        [recorded, listed, callers, self.state.leaders.clone()].into_iter().flatten().collect()
    }

    /// Redirects connections to members whose address has changed, and warns about listed nodes of other clusters.
    fn learn_from(&mut self, own: &Report, replies: &Replies) {
        let mut strangers = Vec::new();
        let mut foreign_addresses = BTreeSet::new();
        self.state.leaders.clear();
        for (address, report) in replies {
            let Some(NodeIdentity { cluster, node }) = report.state.identity else { continue };
            if cluster == self.identity.cluster {
                self.redirects.point(PeerId(node), peer_of(&report.address));
                self.state.leaders.extend(report.leader.clone());
            } else if own.listed.as_ref().is_some_and(|listed| listed.contains(address)) {
                foreign_addresses.insert(address.clone());
                strangers.push(format!(
                    "the listed node at {address} belongs to cluster {cluster}, not to {}, and is ignored: remove it \
                     from the member list, or start it with an empty directory",
                    self.identity.cluster
                ));
            }
        }
        self.reports.set_strangers(foreign_addresses);
        self.state.foreign_node_warning.set((!strangers.is_empty()).then(|| strangers.join("; ")));
    }

    /// Returns the committed configuration, if this node is the leader and no membership change is in progress.
    ///
    /// Also forgets the node ids that were assigned in another term, or that no longer belong to learners.
    fn settled_configuration(&mut self) -> Option<Configuration> {
        let (term, _) = self.raft().get_state();
        let state = self.raft().pursue_change(&Change::default());
        if std::mem::replace(&mut self.state.term, term) != term {
            self.state.assigned_ids.clear();
        }

        let Ok(ChangeState::Done(configuration)) = state else { return None };
        if self.raft().get_state() != (term, true) {
            return None;
        }
        self.state.assigned_ids.retain(|_, node| configuration.is_learner(PeerId(*node)));
        Some(configuration)
    }

    /// Updates the `LeaderDecisions` in this node's report, from which joining nodes learn their ids and removed nodes
    /// learn that they may leave. The decisions are left unchanged while a membership change is in progress, and are
    /// cleared if this node is not the leader.
    fn publish_decisions(&mut self) {
        let Some(configuration) = self.settled_configuration() else {
            if !self.raft().get_state().1 {
                self.reports.update(|report| report.decisions = None);
            }
            return;
        };

        let retired = configuration.retired();
        if retired.len() > self.state.released.len()
            && let Some(groups) = self.groups.members_of_led_groups()
        {
            let released =
                retired.iter().filter(|&&it| self.is_dispensable(it, &configuration, &groups));
            let released: Vec<u64> = released.map(|node| node.0).collect();
            self.state.released.extend(released);
        }

        let decisions = LeaderDecisions {
            assigned_ids: self.state.assigned_ids.clone(),
            released: self.state.released.clone(),
            level: self.groups.first().required_level().number(),
        };
        self.reports.update(|report| report.decisions = Some(decisions));
    }

    /// Whether the other Raft `groups` can keep working without `node`, which group 1 has already removed. `first` is
    /// the configuration of group 1.
    ///
    /// A group can do so if `node` is no longer one of its voters. It can also do so if a majority of its voters are on
    /// nodes that are reachable and are voters of group 1. The second case is needed because a group may be unable to
    /// remove the node until that machine has joined again under a new id.
    fn is_dispensable(
        &self,
        node: PeerId,
        first: &Configuration,
        groups: &[Configuration],
    ) -> bool {
        let status = self.raft().status();
        let is_present = |replica: PeerId| {
            let voter = replica.node();
            let mut peers = status.peers.iter();
            let is_reachable =
                peers.any(|peer| peer.id == voter && peer.last_contact < SILENT_AFTER);
            first.is_voter(voter) && (voter == status.id || is_reachable)
        };
        groups.iter().all(|members| {
            let has_vote =
                members.members().into_iter().any(|it| it.node() == node && members.is_voter(it));
            !has_vote || members.has_majority(is_present)
        })
    }

    /// Performs the next step of a membership change, if one is due. Returns whether a step succeeded, or the
    /// configuration is not settled yet.
    fn lead(&mut self, replies: &Replies) -> bool {
        let Some(configuration) = self.settled_configuration() else { return true };
        let status = self.raft().status();
        let state_of = |member: PeerId| {
            let progress = status.peers.iter().find(|peer| peer.id == member);
            let member_state = MemberState {
                address: configuration.address(member).unwrap_or_default().to_owned(),
                is_voter: configuration.is_voter(member),
                silence: progress.map_or(Duration::ZERO, |peer| peer.last_contact),
                match_index: progress.map_or(0, |peer| peer.match_index),
            };
            (member.0, member_state)
        };
        let member_states = configuration.members().into_iter().map(state_of).collect();
        // Whether all other groups have leaders matters only for removing an unreachable voter. So the groups are not
        // queried while all members respond.
        let are_led = status.peers.iter().any(|peer| peer.last_contact >= SILENT_AFTER)
            && self.groups.members_of_led_groups().is_some();
        let situation = Situation {
            cluster: self.identity.cluster,
            member_states: &member_states,
            retired: &configuration.retired().iter().map(|node| node.0).collect(),
            assigned_ids: &self.state.assigned_ids,
            replies,
            level: self.groups.first().required_level().number(),
            have_all_groups_leaders: are_led,
            remove_after: self.members.remove_after,
        };

        let decision = situation.decide();
        let mut error = None;
        if let Some(decision) = &decision {
            if self.state.last_decision.as_ref() != Some(decision) {
                log::info!("{}", describe(decision));
            }
            error = self.carry_out(decision, &member_states).err();
        }
        let has_acted = decision.is_some() && error.is_none();
        self.state
            .change_warning
            .set(error.map(|error| format!("the membership change has failed: {error}")));
        self.state.last_decision = decision;
        has_acted
    }

    fn carry_out(
        &mut self,
        decision: &Decision,
        member_states: &BTreeMap<u64, MemberState>,
    ) -> Result<(), ChangeError> {
        let mut change = Change::default();
        match *decision {
            Decision::Retire { learner } => {
                self.raft().retire_learner(PeerId(learner));
                return Ok(());
            }
            Decision::Admit { node, directory, ref address } => {
                // The first step of this change only adds the learner.
                let state = self.raft().pursue_change(&change.adding(PeerId(node), address))?;
                if matches!(state, ChangeState::CatchingUp(_)) {
                    self.state.assigned_ids.insert(directory, node);
                }
                return Ok(());
            }
            Decision::Move { node, ref address } => {
                change = change.relocating(PeerId(node), address);
            }
            Decision::Promote { node, replaces } => {
                change = change.adding(PeerId(node), &member_states[&node].address);
                change.remove.extend(replaces.map(PeerId));
            }
            Decision::Remove { voter } => change = change.removing(PeerId(voter)),
        }

        self.raft().pursue_change_for(&change, STEP_TIMEOUT).map(drop)
    }
}

fn describe(decision: &Decision) -> String {
    match decision {
        Decision::Move { node, address } => format!("node {node} has moved to {address}"),
        Decision::Admit { node, address, .. } => {
            format!("the node at {address} joins as node {node}")
        }
        Decision::Promote { node, replaces: None } => {
            format!("node {node} becomes a voter once it has caught up")
        }
        Decision::Promote { node, replaces: Some(old) } => {
            format!("node {node} replaces node {old} once it has caught up")
        }
        Decision::Retire { learner } => {
            format!("node {learner} has not finished joining, and is removed")
        }
        Decision::Remove { voter } => {
            format!("node {voter} is unreachable and not expected to return, and is removed")
        }
    }
}

/// Returns a warning if the member list contains a member's client address instead of its peer address. That member
/// would count as no longer listed, and so could be removed automatically while it is down.
fn listed_client_addr(own: &Report, configuration: &Configuration) -> Option<String> {
    let listed = own.listed.as_ref()?;
    configuration.members().into_iter().find_map(|member| {
        let (peer, client) = configuration.address(member)?.split_once('/')?;
        listed.contains(client).then(|| {
            format!(
                "the listed {client} is the client address of node {member}; list {peer} instead"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_right_after_joining_is_attributed_to_an_operator() {
        assert!(ReconcilerState::new(Some(Instant::now())).note_removal(Duration::MAX));
        assert!(
            !ReconcilerState::new(Some(Instant::now())).note_removal(Duration::ZERO),
            "it was cut off"
        );
        assert!(!ReconcilerState::new(None).note_removal(Duration::MAX), "it was stopped");
    }
}
