//! Decides which subscriber counts this node announces to each other node, and when.
//!
//! An *announcement* is a message with the counts that have changed. The heartbeat keeps at most
//! one announcement in flight to each node. Changes that occur meanwhile are batched into the next
//! one. After a failure or a refusal, the announcer starts over. It first sends an empty
//! announcement, which is cheap to repeat while that node is down, and sends all counts once that
//! has been accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;
use std::{iter, mem};

use oarlock_raft::PeerId;
use parking_lot::Mutex;

use super::tallies::{Announcement, Subject};
use crate::heartbeat::Heartbeat;

/// A client waits at most this long for another node.
pub(in crate::resp) const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a node with subscribers confirms that it is alive, and how often an unresponsive node
/// is retried.
pub(in crate::resp) const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// The most subjects in one announcement.
pub(super) const SUBJECTS_MAX: usize = 1024;

/// Counts the changes of this node's subscriptions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::resp) struct Version(u64);

/// The set of nodes that a subscriber's client library may query for subscriber counts, in order to
/// add them up.
///
/// If it queries several nodes, the subscriber is not announced and counts only at its own node. It
/// would otherwise be counted more than once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::resp) enum Counting {
    #[default]
    OneNode,
    AllMasters,
    AllNodes,
}

/// How an announcement has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum Outcome {
    Taken,
    /// The node lacks an earlier announcement.
    Refused,
    Unanswered,
}

#[derive(Default)]
pub(in crate::resp) struct Announcer {
    state: Mutex<State>,
    /// Absent in a front end that has no calls to other nodes.
    pub(in crate::resp) heartbeat: OnceLock<Arc<Heartbeat>>,
}

#[derive(Default)]
struct State {
    /// The subscriber counts of each subject, indexed by [`Counting`].
    counts: BTreeMap<Subject, [u32; 3]>,
    /// Subscribers with a wider counting are not announced.
    widest: Counting,
    version: Version,
    links: BTreeMap<PeerId, Link>,
    /// The clients that wait until the other nodes know a version, by their ids.
    waiters: BTreeMap<u64, (Version, Waker)>,
}

/// What one other node has been told.
#[derive(Default)]
struct Link {
    serial: u64,
    /// The channels and patterns whose current counts have not been sent to that node yet. `None`
    /// until the node has accepted the first, empty announcement.
    untold: Option<BTreeSet<Subject>>,
    known: Version,
    in_flight: Option<InFlight>,
    /// Whether an announcement is due even if no count has changed.
    is_probed: bool,
    /// Whether the node has closed a connection since the last announcement was sent.
    has_hung_up: bool,
}

struct InFlight {
    /// The version that the node knows once it has accepted this announcement.
    brings: Version,
    follows_hang_up: bool,
}

impl Announcer {
    /// Changes the number of subscribers of `subject`.
    pub(in crate::resp) fn count(&self, subject: Subject, counting: Counting, change: i32) {
        self.change(|state| {
            state.version.0 += 1;
            for untold in state.links.values_mut().filter_map(|link| link.untold.as_mut()) {
                untold.insert(subject.clone());
            }
            let mut counts = state.counts.remove(&subject).unwrap_or_default();
            counts[counting as usize] = counts[counting as usize].saturating_add_signed(change);
            if counts != [0; 3] {
                state.counts.insert(subject, counts);
            }
        });
    }

    /// Sets which subscribers are announced from now on: those whose `Counting` is not greater than
    /// `counting`.
    pub(in crate::resp) fn set_widest(&self, counting: Counting) {
        let State { counts, widest, links, .. } = &mut *self.state.lock();
        if mem::replace(widest, counting) != counting {
            for untold in links.values_mut().filter_map(|link| link.untold.as_mut()) {
                untold.extend(counts.keys().cloned());
            }
        }
    }

    pub(in crate::resp) fn version(&self) -> Version {
        self.state.lock().version
    }

    /// The number of other nodes, whether they answer or not.
    pub(in crate::resp) fn other_node_count(&self) -> usize {
        self.state.lock().links.len()
    }

    /// Whether all responsive nodes have received this node's subscriber counts up to `version`. If
    /// not, the client is woken when they have.
    pub(in crate::resp) fn is_known(
        &self,
        version: Version,
        (client, waker): (u64, Waker),
    ) -> bool {
        let mut state = self.state.lock();
        let is_known = version <= self.known_everywhere(&state);
        if !is_known {
            state.waiters.insert(client, (version, waker));
        }
        is_known
    }

    /// Sets the other nodes.
    pub(in crate::resp) fn set_nodes(&self, nodes: &BTreeSet<PeerId>) {
        // The serial number starts at a random value, so that a delayed announcement from an
        // earlier process is not mistaken for the next one from this process.
        let new_link = || Link { serial: getrandom::u64().unwrap_or(0), ..Link::default() };
        let links = &mut self.state.lock().links;
        links.retain(|node, _| nodes.contains(node));
        for node in nodes {
            links.entry(*node).or_insert_with(new_link);
        }
    }

    /// Whether an announcement should be sent to `node` now. `at_renewal` is true once per
    /// `RENEWAL_INTERVAL`. Only then are unchanged counts renewed, and unresponsive nodes retried.
    pub(in crate::resp) fn is_due(&self, node: PeerId, at_renewal: bool) -> bool {
        let state = self.state.lock();
        let Some(link) = state.links.get(&node) else { return false };
        let is_silent = self.is_silent(node);
        let has_updates = link.untold.as_ref().map_or(!is_silent, |untold| !untold.is_empty());
        has_updates || link.is_probed || (at_renewal && (is_silent || !state.counts.is_empty()))
    }

    /// The next announcement of the node `me` to `node`. The caller must report its [outcome](Self::on_outcome) before
    /// it takes another.
    pub(in crate::resp) fn take(&self, me: PeerId, node: PeerId) -> Announcement {
        let State { counts, widest, version, links, .. } = &mut *self.state.lock();
        let link = links.get_mut(&node).expect("a node that is due has a link");
        let subjects = iter::from_fn(|| link.untold.as_mut()?.pop_first()).take(SUBJECTS_MAX);
        let with_count = |subject| {
            let count = counts.get(&subject).map_or(0, |it| it[..=*widest as usize].iter().sum());
            (subject, count)
        };
        let told = subjects.map(with_count).collect();

        let is_complete = link.untold.as_ref().is_some_and(BTreeSet::is_empty);
        link.in_flight = Some(InFlight {
            brings: if is_complete { *version } else { link.known },
            follows_hang_up: mem::take(&mut link.has_hung_up),
        });
        link.is_probed = false;
        link.serial = link.serial.wrapping_add(1);
        Announcement {
            node: me,
            serial: link.serial,
            is_first: link.untold.is_none(),
            counts: told,
        }
    }

    /// Handles the outcome of the announcement to `node`. Returns whether that node is presumed
    /// dead: it has closed a connection, and then failed to reply.
    pub(in crate::resp) fn on_outcome(&self, node: PeerId, outcome: Outcome) -> bool {
        self.change(|State { counts, links, .. }| {
            let Some(link) = links.get_mut(&node) else { return false };
            let Some(sent) = link.in_flight.take() else { return false };

            match outcome {
                Outcome::Taken if link.untold.is_some() => link.known = sent.brings,
                Outcome::Taken => {
                    link.untold = Some(counts.keys().cloned().collect());
                    link.is_probed = true;
                }
                Outcome::Refused => *link = Link { serial: link.serial, ..Link::default() },
                Outcome::Unanswered => link.untold = None,
            }
            outcome == Outcome::Unanswered && sent.follows_hang_up
        })
    }

    /// Handles a first announcement from `node`, which is starting over and may have restarted.
    /// Sends it an announcement to find out: a restarted node refuses that, and then gets all
    /// counts again.
    pub(in crate::resp) fn on_first_announcement(&self, node: PeerId) {
        if let Some(heartbeat) = self.heartbeat.get() {
            heartbeat.note_call_from(node);
        }
        self.probe(node, |_| {});
    }

    /// Handles the event that `node` has closed a connection. If it has crashed, the next
    /// announcement fails.
    pub(in crate::resp) fn on_hang_up(&self, node: PeerId) {
        self.probe(node, |link| link.has_hung_up = true);
    }

    /// Returns the responsive nodes, and schedules an announcement to each to check that it still
    /// responds.
    pub(in crate::resp) fn probe_all(&self) -> Vec<PeerId> {
        self.change(|state| {
            let mut nodes = Vec::new();
            for (node, link) in state.links.iter_mut().filter(|(node, _)| !self.is_silent(**node)) {
                link.is_probed = true;
                nodes.push(*node);
            }
            nodes
        })
    }

    /// Wakes the clients whose waits are over.
    pub(in crate::resp) fn wake_blocked_clients(&self) {
        let mut state = self.state.lock();
        let known = self.known_everywhere(&state);
        let (over, waiting): (BTreeMap<_, _>, _) =
            mem::take(&mut state.waiters).into_iter().partition(|(_, (it, _))| *it <= known);
        state.waiters = waiting;
        drop(state);
        for (_, waker) in over.into_values() {
            waker.wake();
        }
    }

    /// Changes the link to `node`, and makes an announcement to it due.
    fn probe(&self, node: PeerId, change: impl FnOnce(&mut Link)) {
        self.change(|state| {
            if let Some(link) = state.links.get_mut(&node) {
                link.is_probed = true;
                change(link);
            }
        });
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.lock());
        if let Some(heartbeat) = self.heartbeat.get() {
            heartbeat.hurry();
        }
        result
    }

    fn is_silent(&self, node: PeerId) -> bool {
        self.heartbeat.get().is_some_and(|heartbeat| heartbeat.is_silent(node))
    }

    /// The latest version that all responsive nodes know.
    fn known_everywhere(&self, state: &State) -> Version {
        let answering = state.links.iter().filter(|(node, _)| !self.is_silent(**node));
        answering.map(|(_, link)| link.known).min().unwrap_or(state.version)
    }
}
