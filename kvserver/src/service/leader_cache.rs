//! Finds the leader of a group.
//!
//! If this node has a healthy replica of the group, that replica knows the leader from Raft. Otherwise, and always at a
//! gateway, the cache uses the nodes' periodic reports ([`LeaderHint`]) and the redirections in `NotLeader` replies.
//! Without either, it tries the replicas in round-robin order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_raft::{Index, PeerId, Term};
use oarlock_rpc::SILENT_AFTER;
use parking_lot::Mutex;

use crate::service::node::{EndTo, Node, Route};

/// The maximum number of other nodes through which a gateway sends extra copies of a request (*hedges*) when the
/// leader's node does not respond. Two are enough if a single network link is down: at least one of them can still
/// reach the nodes at both ends of that link.
const DETOURS_MAX: usize = 2;

/// A term, and its leader as far as this peer knows.
pub(super) type Leader = (Term, Option<PeerId>);

/// What the remote node does with a request if it is not the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Followers {
    /// It names the leader, as a replica does for another node.
    Redirect,
    /// It passes the request on to the leader, as a node does for a gateway.
    Forward,
}

/// Whether a node can rely on its own member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaHealth {
    /// The member is a voter and is not being removed, so it learns of every new leader.
    Healthy,
    /// The member is catching up, has stalled, is being removed, or has lost its data.
    Doubtful,
}

/// What the nodes report of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderHint {
    /// The replica that leads, and its term.
    pub leader: Option<(Term, PeerId)>,
    /// The replicas that may lead.
    pub replicas: Vec<PeerId>,
    /// An index that the group has applied.
    pub applied: Index,
    /// Whether the leader's node seems to be cut off from another group: it knows no leader of that group, although
    /// other nodes do.
    #[doc(hidden)]
    pub is_cut_off: bool,
}

/// One sender's knowledge of a group's leader. No method blocks.
pub(super) struct LeaderCache {
    /// The group's number, for error messages. It is `None` in a cache that was created by `for_member`.
    group: Option<u64>,
    end_to: EndTo,
    followers: Followers,
    /// No lock of Raft is taken under this one.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    member: Option<(Arc<Node>, ReplicaHealth)>,
    leader_hint: LeaderHint,
    /// The replica that is asked next, if this node has no healthy replica.
    presumed_leader: Option<PeerId>,
    /// How many replicas were tried without a hint.
    guesses: usize,
    /// The index that the member had applied, and when that was read.
    applied_by_member: Option<(Index, Instant)>,
}

impl LeaderCache {
    pub(super) fn new(group: u64, end_to: EndTo, followers: Followers) -> Self {
        Self { group: Some(group), end_to, followers, state: Mutex::default() }
    }

    /// A cache that always takes the leader from `member`.
    pub(super) fn for_member(member: Arc<Node>) -> Self {
        let state = State { member: Some((member, ReplicaHealth::Healthy)), ..State::default() };
        Self {
            group: None,
            end_to: Box::new(|_| None),
            followers: Followers::Redirect,
            state: Mutex::new(state),
        }
    }

    pub(super) fn set_member(&self, member: Option<(Arc<Node>, ReplicaHealth)>) {
        let former = std::mem::replace(&mut self.state.lock().member, member);
        // Dropping a peer waits for its threads, so no lock may be held.
        drop(former);
    }

    /// Records the latest `leader_hint`. Returns true if the presumed leader has changed, in which case the caller
    /// should resend the pending requests.
    pub(super) fn hear(&self, leader_hint: LeaderHint) -> bool {
        let mut state = self.state.lock();
        let named = leader_hint.leader;
        let is_new = named != state.leader_hint.leader;
        state.leader_hint = leader_hint;
        let Some((_, leader)) = named else { return false };

        // A gateway may have fallen back to a follower. That follower forwards the requests and never replies with a
        // redirection. So switch back to the leader that the hint names, even if the hint has not changed.
        let has_strayed =
            self.followers == Followers::Forward && state.presumed_leader != Some(leader);
        if is_new || has_strayed {
            state.presumed_leader = Some(leader);
        }
        is_new || has_strayed
    }

    /// Some nodes other than `asked` that would forward a request to the leader, and the route to each.
    pub(super) fn detours(&self, asked: Option<PeerId>) -> Vec<(PeerId, Route)> {
        if self.followers == Followers::Redirect {
            return Vec::new();
        }
        let others = self.replicas().into_iter().filter(|(node, _)| Some(*node) != asked);
        others.take(DETOURS_MAX).collect()
    }

    /// See [`LeaderHint::is_cut_off`].
    pub(super) fn is_cut_off(&self) -> bool {
        self.state.lock().leader_hint.is_cut_off
    }

    /// The route to `replica`, or `None` if there is no open connection to it. A call without a connection would be
    /// reported as lost, and the sender would needlessly have to treat the write as possibly executed.
    fn route_to(&self, state: &State, replica: PeerId) -> Option<Route> {
        match &state.member {
            Some((node, _)) if node.me == replica => Some(Route::Here(Arc::clone(node))),
            _ => (self.end_to)(replica).filter(|end| end.is_connected()).map(Route::Peer),
        }
    }

    /// The presumed leader, and the route to it.
    pub(super) fn route(&self) -> (Leader, Route) {
        if let Some(member) = self.healthy_member() {
            let (term, leader) = member.replicated.leader();
            return ((term, leader), member.route_to(leader));
        }

        let mut state = self.state.lock();
        let term = state.leader_hint.leader.map_or(0, |(term, _)| term);
        let replicas = &state.leader_hint.replicas;
        let in_turn = replicas.iter().cycle().skip(state.guesses % replicas.len().max(1));
        let mut candidates = state.presumed_leader.iter().chain(in_turn.take(replicas.len()));
        let found = candidates.find_map(|&it| Some((it, self.route_to(&state, it)?)));

        let (leader, route) = found.unzip();
        state.presumed_leader = leader;
        ((term, leader), route.unwrap_or(Route::Nowhere))
    }

    /// The leader and its term, according to this node's replica or else to the other nodes' reports.
    pub(super) fn known_leader(&self) -> Option<(Term, PeerId)> {
        let Some(member) = self.healthy_member() else {
            return self.state.lock().leader_hint.leader;
        };
        let (term, leader) = member.replicated.leader();
        Some((term, leader?))
    }

    /// Records that an attempt that was sent to `asked` has not reached the leader. `hint` is the leader that the reply
    /// has named, if any. Returns whether an immediate retry is likely to succeed.
    pub(super) fn on_miss(&self, (_, asked): Leader, hint: Option<PeerId>) -> bool {
        if self.healthy_member().is_some() {
            return false;
        }

        let mut state = self.state.lock();
        let hint = hint.filter(|it| Some(*it) != asked && self.route_to(&state, *it).is_some());
        if state.presumed_leader == asked {
            state.presumed_leader = hint;
            state.guesses += usize::from(hint.is_none());
        }
        hint.is_some()
    }

    /// This node's replica of the group, if it can be relied on to know the leader.
    pub(super) fn healthy_member(&self) -> Option<Arc<Node>> {
        let member = self.state.lock().member.clone();
        member
            .filter(|(_, replica_health)| *replica_health == ReplicaHealth::Healthy)
            .map(|(node, _)| node)
    }

    /// The replicas that this node can reach now, and the route to each.
    pub(super) fn replicas(&self) -> Vec<(PeerId, Route)> {
        if let Some(member) = self.healthy_member() {
            let others = member.replicated.raft().ends().into_iter();
            let reached = others.filter(|(id, end)| *id != member.me && end.is_connected());
            let own = (member.me, Route::Here(Arc::clone(&member)));
            return reached.map(|(id, end)| (id, Route::Peer(end))).chain([own]).collect();
        }

        let state = self.state.lock();
        let known: BTreeSet<_> =
            state.leader_hint.replicas.iter().chain(&state.presumed_leader).collect();
        known.into_iter().filter_map(|&id| Some((id, self.route_to(&state, id)?))).collect()
    }

    /// Returns a log index that the group is known to have applied, from the local replica or from the nodes' reports.
    /// Reading the local replica's index takes Raft's lock, so that value is cached for `age_max`.
    pub(super) fn applied(&self, age_max: Duration) -> Index {
        let state = self.state.lock();
        let hinted = state.leader_hint.applied;
        let recent = state.applied_by_member.filter(|(_, read_at)| read_at.elapsed() < age_max);
        drop(state);
        if let Some((applied, _)) = recent {
            return hinted.max(applied);
        }

        let applied =
            self.healthy_member().map_or(0, |member| member.replicated.status().last_applied);
        self.state.lock().applied_by_member = Some((applied, Instant::now()));
        hinted.max(applied)
    }

    /// Builds the error for a request that has timed out: `Busy` if a leader is reachable, and otherwise `NoLeader`
    /// with a reason. `asked` is the leader whose reply the request was still waiting for, if any.
    pub(super) fn why_unanswered(&self, asked: Option<PeerId>, timeout: Duration) -> ExecuteError {
        let reason = match self.healthy_member() {
            Some(member) => self.why_no_leader_at(&member, asked, timeout),
            None => self.why_no_leader_by_hint(asked),
        };
        reason.map_or(ExecuteError::Busy, |reason| ExecuteError::NoLeader { reason })
    }

    /// `None` if the leader is merely busy.
    fn why_no_leader_at(
        &self,
        member: &Node,
        asked: Option<PeerId>,
        timeout: Duration,
    ) -> Option<String> {
        let status = member.status();
        let silent_after = SILENT_AFTER.min(timeout / 2);

        // A leader drops replies while too many are queued, so a missing reply does not prove that it has failed. If it
        // is connected and its Raft messages still arrive, it counts as reachable.
        let is_connected = matches!(self.route(), (_, Route::Peer(end)) if end.is_connected());
        let is_in_touch = is_connected && member.replicated.raft().hears_leader();
        let in_touch = if is_in_touch { status.leader } else { asked.map(PeerId::node) };
        if status.is_leader_busy(in_touch, silent_after) {
            return None;
        }
        let place = self.group.map_or_default(|group| format!("in group {group}, "));
        Some(place + &status.why_no_leader(silent_after))
    }

    /// `None` if the leader is merely busy.
    fn why_no_leader_by_hint(&self, asked: Option<PeerId>) -> Option<String> {
        let LeaderHint { leader, replicas, .. } = self.state.lock().leader_hint.clone();
        // Some node has the request, and the nodes report a leader, so the leader is only busy. `asked` need not be
        // that leader: after a slow attempt at the leader, the last attempt may have gone to a follower.
        if asked.is_some() && leader.is_some() {
            return None;
        }
        let Some(group) = self.group else { return Some(ExecuteError::Stopped.to_string()) };
        let nodes: Vec<_> = replicas.iter().map(|it| format!("n{it}")).collect();
        Some(format!(
            "no replica of group {group} ({}) leads; see `oarlock health`",
            nodes.join(", ")
        ))
    }
}
