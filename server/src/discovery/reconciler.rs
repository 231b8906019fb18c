//! The `discovery` thread of a running node.
//!
//! On the leader, it performs the membership changes that `leader.rs` decides on. On every node, it finds members whose
//! address has changed, and detects the node's own removal.
//!
//! While the members match the listed nodes and the cluster is healthy, it only resolves the list.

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

use super::leader::{Decision, Seat, Situation};
use super::notice::Notice;
use super::redirect::Redirects;
use super::report::{Answers, DirectoryId, Place, Report, Rulings, peer_of};
use super::rules::{Verdict, stays_out, verdict_on};
use super::survey::{ReportService, Survey};
use crate::config::ListedMembers;

/// The pause between two rounds, and the shorter pause after a step of a membership change.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_IN_CHANGE: Duration = Duration::from_millis(50);
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader pursues one decision before it evaluates the situation again.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the node must end.
#[derive(Debug)]
pub(crate) enum Dismissal {
    /// The directory is to be set aside, for this reason.
    SetAside(&'static str),
    /// The node was removed, by an operator or by the leader. Its directory is to be set aside.
    Removed { is_by_hand: bool },
    /// Most listed nodes belong to other clusters. The fields identify one of those clusters.
    Foreign { cluster: u64, address: String },
}

pub(super) struct Reconciler {
    pub(super) members: ListedMembers,
    pub(super) place: Place,
    pub(super) groups: Arc<ShardedNode>,
    pub(super) reports: Arc<ReportService>,
    pub(super) redirects: Arc<Redirects>,
    pub(super) survey: Survey,
    pub(super) memory: Memory,
}

/// The state that the thread keeps between rounds.
#[derive(Default)]
pub(super) struct Memory {
    /// The term in which this node has chosen `numbers`.
    term: Term,
    numbers: BTreeMap<DirectoryId, u64>,
    released: BTreeSet<u64>,
    last_decision: Option<Decision>,
    /// When this node was last found in touch with a leader.
    led_at: Option<Instant>,
    /// Set once the node has learnt of its removal.
    is_removed_by_hand: Option<bool>,
    /// The leaders that members named in the last round.
    leaders: BTreeSet<String>,
    of_list: Notice,
    of_client_addrs: Notice,
    of_strangers: Notice,
    of_change: Notice,
}

impl Memory {
    /// The state before the first round. `placed_at` is when the node got its identity, if that happened since it
    /// started.
    pub(super) fn new(placed_at: Option<Instant>) -> Self {
        Self { led_at: placed_at, ..Self::default() }
    }

    /// Records that this node was removed, and returns whether an operator removed it.
    ///
    /// The leader automatically removes only a node that it replaces, or has not heard from for `remove_after`. So if
    /// this node was in contact with a leader more recently than that, it concludes that the removal was manual.
    fn note_removal(&mut self, remove_after: Duration) -> bool {
        let was_in_touch = self.led_at.is_some_and(|at| at.elapsed() < remove_after);
        *self.is_removed_by_hand.get_or_insert(was_in_touch)
    }
}

impl Reconciler {
    /// Runs until the node must stop, or until `stopped` is closed. The thread is not joined, because resolving the
    /// member list may hang.
    pub(super) fn run(mut self, stopped: &Receiver<()>) -> Option<Dismissal> {
        let mut look_up_at = Instant::now();
        loop {
            Thread::checkpoint();
            if Instant::now() >= look_up_at {
                let error = self.reports.refresh_list(&self.members);
                let warning = error.map(|error| format!("{error}; meanwhile no member is removed"));
                self.memory.of_list.set(warning);
                look_up_at = Instant::now() + LOOK_UP_INTERVAL;
            }
            match self.round() {
                Ok(pause) if stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) => {}
                Ok(_) => return None,
                Err(dismissal) => return Some(dismissal),
            }
        }
    }

    /// Runs one round before the node serves clients, if it is the only voter of a cluster that is expected to have
    /// more.
    ///
    /// A restored node is in that situation, and would otherwise accept writes before the background thread could stop
    /// it.
    pub(super) fn check_if_alone(&mut self) -> Result<(), Dismissal> {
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
    fn round(&mut self) -> Result<Duration, Dismissal> {
        let status = self.raft().status();
        let is_led = self.raft().stopped().is_none() && self.raft().hears_leader();
        if is_led && status.trouble == Some(HealthIssue::LostMemory) {
            return Err(Dismissal::SetAside(
                "its directory has lost data that it had acknowledged",
            ));
        }

        if is_led {
            self.memory.led_at = Some(Instant::now());
        } else if self.raft().stopped() == Some(Stopped::removed()) {
            self.memory.note_removal(self.members.remove_after);
        }

        let leader = status.leader.and_then(|leader| status.configuration.address(leader));
        self.reports.update(|report| report.leader = leader.map(|it| peer_of(it).to_owned()));
        self.publish_rulings();

        let own = self.reports.report();
        self.memory.of_client_addrs.set(listed_client_addr(&own, &status.configuration));
        let addresses = self.addresses_to_ask(&own, &status, is_led);
        let answers = self.survey.round(&own, addresses);
        self.reports.update(|report| report.stays_out = stays_out(&own, &answers));
        match verdict_on(&own, &answers) {
            Some(Verdict::Released) => {
                let is_by_hand = self.memory.note_removal(self.members.remove_after);
                return Err(Dismissal::Removed { is_by_hand });
            }
            Some(Verdict::Void) => {
                return Err(Dismissal::SetAside(
                    "the other nodes have bootstrapped a cluster without it",
                ));
            }
            Some(Verdict::Foreign { cluster, address }) => {
                return Err(Dismissal::Foreign { cluster, address });
            }
            None => self.learn_from(&own, &answers),
        }

        let has_acted = own.rulings.is_some() && self.lead(&answers);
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
        let is_well = if status.leader == Some(status.id) {
            let all_answer = status.peers.iter().all(|peer| peer.last_contact < SILENT_AFTER);
            let has_guests = !callers.is_empty() || !listed.is_subset(&recorded);
            all_answer && !has_guests && configuration.learners().is_empty()
        } else {
            is_led && configuration.is_voter(status.id)
        };
        if is_well && is_recorded {
            return BTreeSet::new();
        }
        [recorded, listed, callers, self.memory.leaders.clone()].into_iter().flatten().collect()
    }

    /// Redirects connections to members whose address has changed, and warns about listed nodes of other clusters.
    fn learn_from(&mut self, own: &Report, answers: &Answers) {
        let mut strangers = Vec::new();
        let mut of_strangers = BTreeSet::new();
        self.memory.leaders.clear();
        for (address, report) in answers {
            let Some(Place { cluster, node }) = report.standing.place else { continue };
            if cluster == self.place.cluster {
                self.redirects.point(PeerId(node), peer_of(&report.address));
                self.memory.leaders.extend(report.leader.clone());
            } else if own.listed.as_ref().is_some_and(|listed| listed.contains(address)) {
                of_strangers.insert(address.clone());
                strangers.push(format!(
                    "the listed node at {address} belongs to cluster {cluster}, not to {}, and is ignored: remove it \
                     from the member list, or start it with an empty directory",
                    self.place.cluster
                ));
            }
        }
        self.reports.set_strangers(of_strangers);
        self.memory.of_strangers.set((!strangers.is_empty()).then(|| strangers.join("; ")));
    }

    /// Returns the committed configuration, if this node is the leader and no membership change is in progress.
    ///
    /// Also forgets the node ids that were assigned in another term, or that no longer belong to learners.
    fn settled_configuration(&mut self) -> Option<Configuration> {
        let (term, _) = self.raft().get_state();
        let state = self.raft().pursue_change(&Change::default());
        if std::mem::replace(&mut self.memory.term, term) != term {
            self.memory.numbers.clear();
        }

        let Ok(ChangeState::Done(configuration)) = state else { return None };
        if self.raft().get_state() != (term, true) {
            return None;
        }
        self.memory.numbers.retain(|_, node| configuration.is_learner(PeerId(*node)));
        Some(configuration)
    }

    /// Updates the leader's decisions (`Rulings`) in this node's report. They are left unchanged while a membership
    /// change is in progress.
    fn publish_rulings(&mut self) {
        let Some(configuration) = self.settled_configuration() else {
            if !self.raft().get_state().1 {
                self.reports.update(|report| report.rulings = None);
            }
            return;
        };

        let retired = configuration.retired();
        if retired.len() > self.memory.released.len()
            && let Some(groups) = self.groups.members_of_led_groups()
        {
            let released =
                retired.iter().filter(|&&it| self.is_spared(it, &configuration, &groups));
            let released: Vec<u64> = released.map(|node| node.0).collect();
            self.memory.released.extend(released);
        }

        let rulings = Rulings {
            numbers: self.memory.numbers.clone(),
            released: self.memory.released.clone(),
            level: self.groups.first().required_level().number(),
        };
        self.reports.update(|report| report.rulings = Some(rulings));
    }

    /// Whether the other `groups` can do without the retired `node`.
    ///
    /// Each group must either have removed it from its voters, or have a majority on nodes that are reachable voters of
    /// the `first` group. Requiring the removal would be too strict, because a group may be unable to remove the node
    /// until it has joined again.
    fn is_spared(&self, node: PeerId, first: &Configuration, groups: &[Configuration]) -> bool {
        let status = self.raft().status();
        let is_present = |replica: PeerId| {
            let voter = replica.node();
            let mut peers = status.peers.iter();
            let answers = peers.any(|peer| peer.id == voter && peer.last_contact < SILENT_AFTER);
            first.is_voter(voter) && (voter == status.id || answers)
        };
        groups.iter().all(|members| {
            let has_vote =
                members.members().into_iter().any(|it| it.node() == node && members.is_voter(it));
            !has_vote || members.has_majority(is_present)
        })
    }

    /// Performs the next step of a membership change, if one is due. Returns whether a step succeeded, or the
    /// configuration is not settled yet.
    fn lead(&mut self, answers: &Answers) -> bool {
        let Some(configuration) = self.settled_configuration() else { return true };
        let status = self.raft().status();
        let seat_of = |member: PeerId| {
            let progress = status.peers.iter().find(|peer| peer.id == member);
            let seat = Seat {
                address: configuration.address(member).unwrap_or_default().to_owned(),
                is_voter: configuration.is_voter(member),
                silence: progress.map_or(Duration::ZERO, |peer| peer.last_contact),
                match_index: progress.map_or(0, |peer| peer.match_index),
            };
            (member.0, seat)
        };
        let seats = configuration.members().into_iter().map(seat_of).collect();
        // Only a silent voter can leave, so the groups are not asked while all members answer.
        let are_led = status.peers.iter().any(|peer| peer.last_contact >= SILENT_AFTER)
            && self.groups.members_of_led_groups().is_some();
        let situation = Situation {
            cluster: self.place.cluster,
            seats: &seats,
            retired: &configuration.retired().iter().map(|node| node.0).collect(),
            numbers: &self.memory.numbers,
            answers,
            level: self.groups.first().required_level().number(),
            have_all_groups_leaders: are_led,
            remove_after: self.members.remove_after,
        };

        let decision = situation.decide();
        let mut error = None;
        if let Some(decision) = &decision {
            if self.memory.last_decision.as_ref() != Some(decision) {
                log::info!("{}", describe(decision));
            }
            error = self.carry_out(decision, &seats).err();
        }
        let has_acted = decision.is_some() && error.is_none();
        self.memory
            .of_change
            .set(error.map(|error| format!("the membership change has failed: {error}")));
        self.memory.last_decision = decision;
        has_acted
    }

    fn carry_out(
        &mut self,
        decision: &Decision,
        seats: &BTreeMap<u64, Seat>,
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
                    self.memory.numbers.insert(directory, node);
                }
                return Ok(());
            }
            Decision::Move { node, ref address } => {
                change = change.relocating(PeerId(node), address);
            }
            Decision::Promote { node, replaces } => {
                change = change.adding(PeerId(node), &seats[&node].address);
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

/// Returns a warning if the list contains a member's client address instead of its peer address, because that member
/// would count as no longer listed.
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
    fn a_node_that_is_removed_right_after_it_has_joined_was_removed_by_hand() {
        assert!(Memory::new(Some(Instant::now())).note_removal(Duration::MAX));
        assert!(!Memory::new(Some(Instant::now())).note_removal(Duration::ZERO), "it was cut off");
        assert!(!Memory::new(None).note_removal(Duration::MAX), "it was stopped");
    }
}
