//! This node's view of the *named master*: the node to which the Sentinel interface of every node
//! sends its clients.
//!
//! Every node accepts every command, so no data guarantee depends on this choice. It is kept in
//! memory only.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_keyspace::Bytes;
use oarlock_raft::{PeerId, Term};
use oarlock_rpc::codec::Wire;
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

use super::clients::Client;
use crate::resp::event_queue::SentinelEvent;
use crate::status::NodeStatus;

/// The master name used in Redis's own examples. Any other name refers to the same master.
pub(in crate::resp) const MASTER_NAME: &str = "mymaster";

/// A master switch is also announced under the names that clients have used. These constants limit
/// their number and length.
const NAMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

/// A node that has had no leader for this long no longer expects an election to end.
const ELECTION_MAX: Duration = Duration::from_millis(800);

/// How long other nodes may keep reporting a node as the master after it has become unable to
/// serve.
const NAMED_ELSEWHERE_MAX: Duration = Duration::from_millis(2500);

/// The choice of a master by the leader of `term`. Namings are ordered by term and then by serial
/// number, and a later one replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::resp) struct Naming {
    pub(in crate::resp) term: Term,
    pub(in crate::resp) serial: u64,
    pub(in crate::resp) node: PeerId,
}

/// Whether a node is suitable to receive clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::resp) enum Fitness {
    Fit,
    /// It has no leader, or lags.
    #[default]
    Unfit,
    Stopping,
}

/// The addresses that a node advertises for itself. Each is `host:port` or `:port`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::resp) struct Addresses {
    pub(in crate::resp) client: Option<String>,
    pub(in crate::resp) sentinel: Option<String>,
}

/// The leader's latest decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::resp) struct Decision {
    pub(in crate::resp) naming: Option<Naming>,
    /// Whether that master is about to be replaced.
    pub(in crate::resp) is_ending: bool,
}

/// What the leader tells each node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::resp) struct Notice {
    pub(in crate::resp) decision: Decision,
    fit: BTreeSet<PeerId>,
    addresses: BTreeMap<PeerId, Addresses>,
    names: BTreeSet<Bytes>,
}

/// A node's reply to a notice.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::resp) struct Candidacy {
    pub(in crate::resp) fitness: Fitness,
    pub(in crate::resp) naming: Option<Naming>,
    /// The naming that `SENTINEL FAILOVER` has asked to replace.
    pub(in crate::resp) unwanted: Option<Naming>,
    pub(in crate::resp) addresses: Addresses,
    /// The names by which clients have asked for the master.
    pub(in crate::resp) names: BTreeSet<Bytes>,
}

impl Wire for Notice {}
impl Wire for Candidacy {}

#[derive(Default)]
pub(in crate::resp) struct NamedMaster {
    state: Mutex<State>,
    /// Predicate: this node is not the master, or has been without a leader for too long.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// This node's id. `None` in a front end that makes no calls to other nodes, which reports
    /// itself as the master.
    me: Option<PeerId>,
    own: Candidacy,
    has_other_members: bool,
    stops_as_master: bool,
    leaderless_since: Option<Instant>,
    fit: BTreeSet<PeerId>,
    addresses: BTreeMap<PeerId, Addresses>,
    /// When this node was last a fit master.
    named_at: Option<Instant>,
    ousted_at: Option<Instant>,
    /// The clients that will treat this node as a replica until they reconnect, by client id.
    replica_clients: BTreeMap<u64, Weak<Client>>,
    /// The clients that wait for a naming, by their ids.
    waiters: BTreeMap<u64, Waker>,
}

/// The methods that serve clients.
impl NamedMaster {
    /// The master, as far as a node with this `status` knows.
    pub(in crate::resp) fn node(&self, status: &NodeStatus) -> PeerId {
        let state = self.state.lock();
        let leader = status.leader.filter(|_| state.me.is_some());
        state.master().or(leader).unwrap_or(status.id)
    }

    /// Returns false while a node with this `status` is waiting for a new leader to choose the
    /// master. The client is then woken when that may have changed.
    pub(in crate::resp) fn is_settled(
        &self,
        status: &NodeStatus,
        (client, waker): (u64, Waker),
        now: Instant,
    ) -> bool {
        let is_current = |Naming { term, node, .. }| {
            term >= status.term && status.members.iter().any(|member| member.id == node)
        };
        let mut state = self.state.lock();
        let is_settled = match status.leader {
            _ if state.me.is_none() => true,
            Some(_) => state.own.naming.is_some_and(is_current),
            None => state.is_leaderless(now),
        };
        if !is_settled {
            state.waiters.insert(client, waker);
        }
        is_settled
    }

    pub(in crate::resp) fn addresses_of(&self, node: PeerId) -> Addresses {
        self.state.lock().addresses.get(&node).cloned().unwrap_or_default()
    }

    /// Whether the leader has found `node` fit.
    pub(in crate::resp) fn is_fit(&self, node: PeerId) -> bool {
        let state = self.state.lock();
        state.me.is_none() || state.fit.contains(&node)
    }

    /// Records that a client calls the master `name`.
    pub(in crate::resp) fn note_name(&self, name: &Bytes) {
        self.state.lock().add_names([name.clone()]);
    }

    /// The names under which a change is announced.
    pub(in crate::resp) fn names(&self) -> BTreeSet<Bytes> {
        let mut names = self.state.lock().own.names.clone();
        names.insert(MASTER_NAME.as_bytes().into());
        names
    }

    /// Records that a client was referred to this node as the master.
    pub(in crate::resp) fn note_referral(&self, now: Instant) {
        self.state.lock().named_at = Some(now);
    }

    /// Whether a client that `connected` at this time may have been sent here by a Sentinel,
    /// because this node was the master at about that time or later.
    pub(in crate::resp) fn may_have_referred(&self, connected: Instant) -> bool {
        self.state.lock().named_at.is_some_and(|at| connected <= at + NAMED_ELSEWHERE_MAX)
    }

    /// Whether a client that `connected` at this time may have asked a Sentinel for the master.
    ///
    /// The nodes tell each other once any client has asked for the master, and from then on this
    /// returns true. But a node that was partitioned at about the time of the first such query has
    /// not heard of it. So this also returns true for a client that connected at about the time
    /// when this node was last the master.
    pub(in crate::resp) fn may_be_asked_for(&self, connected: Instant) -> bool {
        let state = self.state.lock();
        let is_near = |at: Instant| at.max(connected) - at.min(connected) <= NAMED_ELSEWHERE_MAX;
        !state.own.names.is_empty() || state.named_at.is_some_and(is_near)
    }

    /// When this node last learned that another node is replacing it as the master.
    pub(in crate::resp) fn ousted_at(&self) -> Option<Instant> {
        self.state.lock().ousted_at
    }

    /// Disconnects `client` once this node is the master, as Redis's Sentinels do.
    pub(in crate::resp) fn disconnect_at_promotion(&self, client: &Arc<Client>) {
        let mut state = self.state.lock();
        if state.me.is_some() {
            state.replica_clients.insert(client.id, Arc::downgrade(client));
        }
    }

    /// Asks the leader for another master. Returns false if no other node is fit.
    pub(in crate::resp) fn request_change(&self) -> bool {
        let mut state = self.state.lock();
        state.own.unwanted = state.own.naming.filter(|_| state.has_successor());
        state.own.unwanted.is_some()
    }
}

/// The methods that serve calls between nodes.
impl NamedMaster {
    /// Makes this node, with the id `me`, follow the cluster's choice of master instead of
    /// reporting itself.
    pub(in crate::resp) fn join(&self, me: PeerId, sentinel_addr: Option<String>) {
        let mut state = self.state.lock();
        state.me = Some(me);
        state.own.addresses.sentinel = sentinel_addr;
    }

    /// Updates whether this node is able to serve clients (`is_fit`), and its client address. If it
    /// is able to and is the master, disconnects the clients that still treat it as a replica.
    pub(in crate::resp) fn review(&self, status: &NodeStatus, is_fit: bool, now: Instant) {
        let own = status.members.iter().find(|member| member.id == status.id);
        self.change(|state| {
            state.leaderless_since =
                status.leader.is_none().then(|| state.leaderless_since.unwrap_or(now));
            state.has_other_members = status.members.len() > 1;
            state.own.addresses.client = own.and_then(|own| own.client_addr.clone());
            if state.own.fitness != Fitness::Stopping {
                state.own.fitness = if is_fit { Fitness::Fit } else { Fitness::Unfit };
            }
            if is_fit && state.master() == state.me {
                state.named_at = Some(now);
                for client in
                    mem::take(&mut state.replica_clients).values().filter_map(Weak::upgrade)
                {
                    client.disconnect();
                }
            }
            state.replica_clients.retain(|_, client| client.strong_count() > 0);
        });
    }

    pub(in crate::resp) fn candidacy(&self) -> Candidacy {
        self.state.lock().own.clone()
    }

    /// On the leader, stores the addresses and master names that `node` reported, for the next
    /// notices to distribute.
    pub(in crate::resp) fn take_candidacy(&self, node: PeerId, candidacy: Candidacy) {
        let mut state = self.state.lock();
        state.addresses.insert(node, candidacy.addresses);
        state.add_names(candidacy.names);
    }

    /// The notice of a leader with this `status`.
    pub(in crate::resp) fn notice(
        &self,
        status: &NodeStatus,
        decision: Decision,
        fit: BTreeSet<PeerId>,
    ) -> Notice {
        let state = self.state.lock();
        let known = |node| Some((node, state.addresses.get(&node)?.clone()));
        let addresses = status.members.iter().filter_map(|member| known(member.id)).collect();
        Notice { decision, fit, addresses, names: state.own.names.clone() }
    }

    /// Applies `notice`, unless it is outdated. `announce` runs under the lock, so that changes are
    /// announced in order.
    pub(in crate::resp) fn take_notice(
        &self,
        notice: Notice,
        now: Instant,
        mut announce: impl FnMut(SentinelEvent),
    ) {
        let Decision { naming, is_ending } = notice.decision;
        self.change(|state| {
            let Some(naming) = naming.filter(|it| Some(*it) >= state.own.naming) else { return };
            state.addresses.extend(notice.addresses);
            state.add_names(notice.names);

            let previous = state.own.naming.replace(naming).map(|it| it.node);
            if Some(naming.node) == state.me && !is_ending {
                state.ousted_at = None;
                if previous != state.me {
                    state.named_at = Some(now);
                }
            } else if previous == state.me {
                state.ousted_at = Some(now);
            }
            if let Some(from) = previous.filter(|from| *from != naming.node) {
                announce(SentinelEvent::Switch { from, to: naming.node });
            }
            notice.fit.difference(&state.fit).copied().map(SentinelEvent::Up).for_each(announce);
            state.fit = notice.fit;
        });
    }

    /// Marks this node as shutting down. If it is the master, waits for a successor until
    /// `deadline`.
    pub(in crate::resp) fn retire(&self, deadline: Instant) {
        let mut state = self.state.lock();
        state.own.fitness = Fitness::Stopping;
        state.stops_as_master |= state.master() == state.me;

        // Wait without checking whether a successor is available. The leadership has just moved, so
        // it is not known yet which nodes are able to serve.
        let waits = |state: &mut State| {
            state.master() == state.me
                && state.has_other_members
                && !state.is_leaderless(Instant::now())
        };
        self.changed.wait_while_until(&mut state, waits, deadline);
    }

    /// Whether this node is shutting down, and another node has therefore replaced it as the
    /// master.
    pub(in crate::resp) fn has_handed_over(&self) -> bool {
        let state = self.state.lock();
        state.stops_as_master && state.master() != state.me
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let waiters = mem::take(&mut state.waiters);
        drop(state);

        self.changed.notify_all();
        waiters.into_values().for_each(Waker::wake);
    }
}

impl State {
    fn master(&self) -> Option<PeerId> {
        self.own.naming.map(|naming| naming.node)
    }

    fn is_leaderless(&self, now: Instant) -> bool {
        self.leaderless_since.is_some_and(|since| since + ELECTION_MAX <= now)
    }

    fn has_successor(&self) -> bool {
        self.fit.iter().any(|node| Some(*node) != self.master())
    }

    fn add_names(&mut self, names: impl IntoIterator<Item = Bytes>) {
        for name in names {
            // The words of an announcement are separated by spaces.
            let is_word = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(&b' ');
            if is_word && self.own.names.len() < NAMES_MAX {
                self.own.names.insert(name);
            }
        }
    }
}
