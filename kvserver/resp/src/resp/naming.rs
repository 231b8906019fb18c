//! The calls with which the nodes agree on the master that they report to Sentinel clients.
//!
//! This *named master* need not be a Raft leader. The leader of the first Raft group chooses it. In
//! each regular heartbeat (a *round*), that leader sends every node a *notice* with its current
//! choice. Each node replies with its *candidacy*, which says whether the node is able to be the
//! master. A new leader keeps the current master, because every change disturbs clients.

mod chooser;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::task::Wake;
use std::time::{Duration, Instant};

use oarlock_raft::{PeerId, Peers, Term};
use oarlock_rpc::{Completion, Method, Service, UnknownMethod, codec};
use parking_lot::Mutex;

use self::chooser::Chooser;
use super::event_queue::SentinelEvent;
use super::server_state::FrontEnd;
use super::server_state::clients::Client;
use super::server_state::master::{Candidacy, Decision, Notice};
use crate::heartbeat::{Attachment, BEAT, Beat, Heartbeat, Section, Topic};
use crate::resp::libraries::Need;

const NOTICE: Method = Method::urgent("Master.Bulletin");

/// How many heartbeat rounds a node may be *cut off* before it disconnects its subscribers. A node
/// is cut off if it cannot reach a leader that other nodes reach. The delay is needed because a
/// node appears cut off briefly whenever it first hears of a new leader from the other nodes.
const CUT_OFF_ROUNDS_MAX: u32 = 20;

/// How long a Sentinel master that is shutting down waits for a successor to be chosen, which takes
/// two or three heartbeat rounds.
///
/// The longer timeout applies once any client has asked for the master, since such a client may
/// depend on the announcement of the switch.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);
const WATCHED_HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long clients take to follow a master switch. Some poll once per second, and others have
/// [`Need::LongDeparture`].
const DEPARTURE: Duration = Duration::from_millis(1300);
const LONG_DEPARTURE: Duration = Duration::from_millis(5500);

/// The service `Master` of one front end.
#[doc(hidden)]
pub struct MasterNaming {
    me: PeerId,
    front: Arc<FrontEnd>,
    /// Present while this node leads. It is locked before the [named master](FrontEnd::master).
    chooser: Mutex<Option<Chooser>>,
    /// The number of consecutive heartbeat rounds in which this node could not reach a leader that other nodes reach.
    cut_off_rounds: Mutex<u32>,
}

impl MasterNaming {
    /// The service of the node `me`. Its `sentinel_addr` is `host:port`, or `:port` for the host of its
    /// client address.
    pub fn new(me: PeerId, front: Arc<FrontEnd>, sentinel_addr: Option<String>) -> Arc<Self> {
        front.master.join(me, sentinel_addr);
        Arc::new(Self { me, front, chooser: Mutex::default(), cut_off_rounds: Mutex::default() })
    }

    /// Takes part in the `heartbeat`, until the result is dropped.
    pub fn start(self: Arc<Self>, heartbeat: &Arc<Heartbeat>) -> Attachment {
        self.begin_round(&heartbeat.others());
        heartbeat.attach(self)
    }

    /// Marks this node as shutting down, so that it is not chosen as the master.
    pub fn withdraw(&self) {
        self.front.master.retire(Instant::now());
    }

    /// Like [`withdraw`](Self::withdraw), but if this node is the Sentinel master, also waits
    /// briefly until a successor has been chosen.
    ///
    /// Returns how long the node should keep serving so that Sentinel clients can switch to the
    /// successor. Returns `None` if there was no handover, or if no client has asked for the
    /// master.
    pub fn hand_over(&self) -> Option<Duration> {
        let master = &self.front.master;
        let is_watched = !master.candidacy().names.is_empty();
        let timeout = if is_watched { WATCHED_HAND_OVER_TIMEOUT } else { HAND_OVER_TIMEOUT };
        master.retire(Instant::now() + timeout);
        if !master.has_handed_over() {
            return None;
        }

        // Blocked clients are disconnected when they wake.
        let clients = self.front.clients.all();
        clients.iter().for_each(Wake::wake_by_ref);
        let is_slow = |client: &Arc<Client>| {
            client.is_at_sentinel() && client.is_subscriber() && client.needs(Need::LongDeparture)
        };
        is_watched.then(|| if clients.iter().any(is_slow) { LONG_DEPARTURE } else { DEPARTURE })
    }

    fn begin_round(&self, others: &Peers) {
        let status = self.front.store.status();
        self.front.master.review(&status, self.front.is_fit(&status), Instant::now());
        let mut cut_off_rounds = self.cut_off_rounds.lock();
        self.disconnect_subscribers_if_cut_off(&mut cut_off_rounds);

        let leads = status.leader == Some(self.me);
        let mut chooser = self.chooser.lock();
        chooser.take_if(|chooser| !leads || chooser.term != status.term);
        if leads {
            let nodes = others.keys().copied().chain([self.me]).collect();
            let chooser = chooser.get_or_insert_with(|| Chooser::new(self.me, status.term));
            chooser.begin_round(&nodes, status.majority());
        }
    }

    /// Disconnects subscribers if this node cannot reach a leader that other nodes reach, since
    /// they can get that group's messages at those nodes.
    ///
    /// If the group has no leader at all, subscribers stay and wait.
    fn disconnect_subscribers_if_cut_off(&self, cut_off_rounds: &mut u32) {
        *cut_off_rounds =
            if self.front.is_cut_off() { cut_off_rounds.saturating_add(1) } else { 0 };
        if let Some(listeners) = &self.front.listeners
            && *cut_off_rounds > CUT_OFF_ROUNDS_MAX
        {
            listeners
                .disconnect_subscribers("this node does not reach the leader of one of the groups");
        }
    }

    /// This node's term as the leader and its decision, if `node` is due for a notice.
    fn due_for(&self, node: PeerId) -> Option<(Term, Decision)> {
        let chooser = self.chooser.lock();
        chooser.as_ref().filter(|it| it.is_due(node)).map(|it| (it.term, it.decision()))
    }

    /// The notice that is now sent to `node`.
    fn notice_for(&self, node: PeerId) -> Notice {
        let status = self.front.store.status();
        let mut chooser = self.chooser.lock();
        let chooser = chooser.as_mut().expect("only the next round ends the leadership");
        chooser.on_sent(node);
        self.front.master.notice(&status, chooser.decision(), chooser.fit_nodes())
    }

    /// Handles the reply of `node` to a notice that this node sent as the leader of `term`.
    fn take_reply(&self, term: Term, node: PeerId, candidacy: Option<Candidacy>) {
        let mut chooser = self.chooser.lock();
        let Some(chooser) = chooser.as_mut().filter(|chooser| chooser.term == term) else { return };
        chooser.on_reply(node, candidacy.as_ref());
        if let Some(candidacy) = candidacy {
            self.front.master.take_candidacy(node, candidacy);
        }
    }

    fn take_notice(&self, notice: Notice) -> Candidacy {
        self.front.master.take_notice(notice, Instant::now(), |event| self.announce(event));
        self.front.master.candidacy()
    }

    fn announce(&self, event: SentinelEvent) {
        if let SentinelEvent::Switch { from, to } = event {
            log::info!(target: "CLNT", "Sentinel clients are now sent to node {to}, and no longer to node {from}");
        }
        for client in self.front.clients.all() {
            if let Some(handle) = client.handle.as_ref().filter(|_| client.is_subscriber()) {
                handle.announce(event);
            }
        }
    }
}

impl Section for MasterNaming {
    fn on_beat(self: Arc<Self>, beat: &Beat<'_>) {
        if beat.is_every(BEAT) {
            self.begin_round(&beat.others);
        }
        while let Some((term, _)) = self.due_for(self.me) {
            let candidacy = self.take_notice(self.notice_for(self.me));
            self.take_reply(term, self.me, Some(candidacy));
        }

        for (&node, end) in &beat.others {
            let Some((term, decision)) = self.due_for(node) else { continue };
            // An inquiry is a call that fails only if the node is down, so it detects a dead master
            // quickly. But it costs a connection attempt each time that the node is down. So it is
            // used only for a node that may be the master.
            let may_be_master = decision.naming.is_none_or(|naming| naming.node == node);
            let topic = if may_be_master { Topic::inquiry(NOTICE) } else { Topic::call(NOTICE) };

            let args = || codec::encode(&self.notice_for(node)).expect("a notice is short");
            let naming = Arc::downgrade(&self);
            let hear = move |reply: Option<Vec<u8>>| {
                let Some(naming) = naming.upgrade() else { return };
                naming.take_reply(term, node, reply.and_then(|it| codec::decode(&it).ok()));
            };
            beat.heartbeat.ask((node, &**end), topic, args, hear);
        }
    }
}

impl Service for MasterNaming {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != NOTICE.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        let candidacy = codec::decode(args).ok().map(|notice| self.take_notice(notice));
        reply.complete(candidacy.map(|it| codec::encode(&it).expect("a candidacy is short")));
        Ok(())
    }
}
