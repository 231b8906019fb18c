//! The calls between the front ends of a cluster, with which commands such as `CLIENT LIST` and `PUBSUB` cover all
//! nodes.
//!
//! The heartbeat announces this node's subscribers to the other nodes. The thread `resp-exchange`
//! sends three kinds of call. A *cluster query* asks every node about its clients. A second call
//! reports the keys on which this node's clients are blocked. A *barrier* waits until another
//! node's blocked clients have tried to pop a new element. The same thread also answers the cluster
//! queries of the other nodes.
//!
//! None of this goes through a log, because clients belong to one process and end with it. A node that does not reply
//! is left out of the result, and so is a node of a release that lacks these calls.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded, select, unbounded};
use oarlock_raft::{PeerId, Peers};
use oarlock_rpc::{Completion, Method, Service, UnknownMethod, codec};
use oarlock_sync::threads::Thread;

use super::server_state::FrontEnd;
use super::server_state::announcer::{Counting, Outcome, PEER_TIMEOUT, RENEWAL_INTERVAL};
use super::server_state::awaited::{Barrier, PeerCall, RETELL_INTERVAL};
use super::server_state::cluster_query::ClusterQuery;
use super::server_state::kills;
use super::server_state::question::{Findings, Question};
use super::server_state::subscriptions::Subscriptions;
use super::server_state::tallies::Announcement;
use crate::heartbeat::{Beat, Heartbeat, Section, Topic};

const ANNOUNCE: Method = Method::urgent("Clients.Announce");
const CLUSTER_QUERY: Method = Method::bulk("Clients.Survey");
const AWAIT: Method = Method::urgent("Clients.Await");
const BARRIER: Method = Method::urgent("Clients.Barrier");
const AWAIT_KILLS: Method = Method::urgent("Clients.AwaitKills");

/// The most bytes of findings in one reply, which must fit in a frame.
const REPLY_BYTES_MAX: usize = codec::MAX_BYTES / 2;

/// A node answers no further question of a cluster query after this time.
const ANSWERING_MAX: Duration = Duration::from_millis(250);

/// The service `Clients` of one front end.
#[doc(hidden)]
pub struct Exchange {
    me: PeerId,
    front: Arc<FrontEnd>,
    queue: Sender<Asked>,
    unanswered: Receiver<Asked>,
}

/// A cluster query of another node.
struct Asked {
    questions: Vec<Question>,
    reply: Completion,
    /// The time at which the asking node stops waiting.
    deadline: Instant,
}

impl Exchange {
    /// The exchange of the node `me`, whose `front` has no client yet.
    pub fn new(me: PeerId, front: Arc<FrontEnd>) -> Arc<Self> {
        front.clients.take_ids_of(me);
        front.cluster_queries.serve();
        let (queue, unanswered) = unbounded();
        Arc::new(Self { me, front, queue, unanswered })
    }

    /// Starts the thread, and takes part in the `heartbeat`, until the result is dropped.
    pub fn start(self: Arc<Self>, heartbeat: &Arc<Heartbeat>) -> io::Result<Thread> {
        self.front.subscriptions.announcer.heartbeat.get_or_init(|| Arc::clone(heartbeat));
        Arc::clone(&self).on_beat(&heartbeat.full_beat());
        let attachment = heartbeat.attach(Arc::clone(&self) as _);

        let (stop, stopped) = bounded(0);
        let heartbeat = Arc::clone(heartbeat);
        let thread =
            Thread::needed("resp-exchange").spawn(move || self.run(&heartbeat, &stopped))?;
        Ok(thread.stopped_by(move || drop((stop, attachment))))
    }

    fn run(&self, heartbeat: &Heartbeat, stopped: &Receiver<()>) {
        loop {
            Thread::checkpoint();
            select! {
                recv(self.front.awaited.unsent) -> call => {
                    self.make_call(&heartbeat.others(), call.expect("the calls have a sender"));
                }
                recv(self.front.cluster_queries.unsent) -> query => {
                    self.ask(&heartbeat.others(), &query.expect("the cluster queries have a sender"));
                }
                recv(self.unanswered) -> asked => self.answer(asked.expect("the exchange has a sender")),
                recv(stopped) -> _ => return,
            }
        }
    }

    /// Starts a new interval, and resends the keys on which clients are still blocked.
    fn retell(&self, now: Instant) {
        let FrontEnd { awaited, listeners, .. } = &*self.front;
        awaited.begin_interval(now);
        awaited.note_own(listeners.as_ref().map_or_default(|it| it.awaited_positions()), now);
    }

    fn make_call(&self, others: &Peers, call: PeerCall) {
        match call {
            PeerCall::Tell(telling) => {
                let keys = (self.me.0, self.front.awaited.take_unannounced());
                let args = codec::encode(&keys).expect("a node tells few keys");
                for end in others.values() {
                    let telling = Arc::clone(&telling);
                    end.start_inquiry(AWAIT, args.clone(), Completion::new(move |_| drop(telling)));
                }
            }
            PeerCall::AwaitKills(hold) => {
                let nodes = self.front.subscriptions.announcer.probe_all();
                for end in nodes.iter().filter_map(|node| others.get(node)) {
                    let hold = Arc::clone(&hold);
                    end.start(
                        AWAIT_KILLS,
                        Vec::new(),
                        Completion::new(move |_| drop(hold)).patient(),
                    );
                }
            }
            PeerCall::Pass(node, barrier) => {
                let Some(end) = others.get(&node) else { return };
                let args = codec::encode(&barrier.positions).expect("a barrier has few keys");
                let on_passed = move |reply: Option<Vec<u8>>| {
                    let sleepers = reply.and_then(|reply| codec::decode(&reply).ok());
                    barrier.sleepers.fetch_add(sleepers.unwrap_or(0), Ordering::Relaxed);
                };
                end.start(BARRIER, args, Completion::new(on_passed));
            }
        }
    }

    /// Decides which subscribers are announced to the other nodes. Some cluster clients add up the
    /// subscriber counts of several nodes, and would count an announced subscriber twice. This
    /// returns the widest `Counting` that still reaches only one node in the current cluster
    /// configuration.
    fn widest_counting(&self) -> Counting {
        match (self.front.store.settings().is_cluster_enabled(), self.front.slot_masters()) {
            (false, _) => Counting::AllNodes,
            (true, None) => Counting::AllMasters,
            (true, Some(_)) => Counting::OneNode,
        }
    }

    fn ask(&self, others: &Peers, query: &Arc<ClusterQuery>) {
        let bytes_max = self.front.tally_bytes_max();
        let Ok(args) = codec::encode(&query.questions) else {
            warn_of_omission();
            return query.on_sent(0);
        };

        let nodes = self.front.subscriptions.announcer.probe_all();
        let ends: Vec<_> = nodes.iter().filter_map(|node| others.get(node)).collect();
        query.on_sent(ends.len());
        for end in ends {
            let asker = Arc::downgrade(query);
            let done = Completion::new(move |reply| {
                let Some(query) = asker.upgrade() else { return };
                let found = reply.and_then(|reply| codec::decode(&reply).ok());
                if !query.on_reply(found.unwrap_or_default(), bytes_max) {
                    warn_of_omission();
                }
            });
            // The transport may deliver an inquiry (a call that waits for a reconnection) twice. So
            // only queries without side effects are sent as inquiries.
            if query.questions.iter().any(Question::has_effect) {
                end.start(CLUSTER_QUERY, args.clone(), done);
            } else {
                end.start_inquiry(CLUSTER_QUERY, args.clone(), done);
            }
        }
    }

    /// Answers the queued cluster queries whose deadlines have not passed. Those with side effects are executed in
    /// order of arrival. Of the others, identical queries share one result, which saves work when many queue workers
    /// start together and all send the same query.
    fn answer(&self, first: Asked) {
        let later = self.unanswered.try_iter().take(self.unanswered.len());
        let mut waiting: BTreeMap<Vec<Question>, Vec<_>> = BTreeMap::new();
        for Asked { questions, reply, deadline } in std::iter::once(first).chain(later) {
            if !questions.iter().any(Question::has_effect) {
                waiting.entry(questions).or_default().push((reply, deadline));
            } else if Instant::now() < deadline {
                reply.complete(codec::encode(&self.find(&questions)).ok());
            }
        }

        for (questions, askers) in waiting {
            let mut found = None;
            for (reply, _) in askers.into_iter().filter(|(_, deadline)| Instant::now() < *deadline)
            {
                if found.is_none() {
                    found = codec::encode(&self.find(&questions)).ok();
                }
                reply.complete(found.clone());
            }
        }
    }

    /// The findings for as many of the `questions` as memory and time allow.
    fn find(&self, questions: &[Question]) -> Vec<Findings> {
        let began = Instant::now();
        let bytes_max = self.front.tally_bytes_max().min(REPLY_BYTES_MAX);
        let mut bytes = 0;
        let mut all = Vec::new();
        for question in questions {
            let findings = self.front.answer(question);
            bytes += findings.bytes();
            if bytes > bytes_max || (!all.is_empty() && began.elapsed() > ANSWERING_MAX) {
                warn_of_omission();
                break;
            }
            all.push(findings);
        }
        all
    }

    fn take_announcement(&self, announcement: Announcement) -> bool {
        let subscriptions = &self.front.subscriptions;
        if announcement.is_first {
            subscriptions.announcer.on_first_announcement(announcement.node);
        }
        subscriptions.tallies.take(announcement, self.front.tally_bytes_max(), Instant::now())
    }
}

impl Section for Exchange {
    fn on_beat(self: Arc<Self>, beat: &Beat<'_>) {
        if beat.is_every(RENEWAL_INTERVAL) {
            self.front.subscriptions.announcer.set_widest(self.widest_counting());
            self.front.subscriptions.tallies.expire(Instant::now());
            self.front.remove_gateways(|gateway| gateway.is_silent(Instant::now()));
            self.front.stats.sample_rates();
        }
        if beat.is_every(RETELL_INTERVAL) {
            self.retell(Instant::now());
        }
        announce(&self.front.subscriptions, self.me, beat, ANNOUNCE);
    }
}

impl Service for Exchange {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == ANNOUNCE.name {
            let is_taken = codec::decode(args).map(|it| self.take_announcement(it));
            reply.complete(
                is_taken.ok().map(|it| codec::encode(&it).expect("the reply is one byte")),
            );
        } else if method == AWAIT.name {
            if let Ok((node, positions)) = codec::decode::<(u64, Vec<u64>)>(args) {
                self.front.awaited.hear(PeerId(node), &positions, Instant::now());
                reply.complete(Some(Vec::new()));
            }
        } else if method == BARRIER.name {
            let on_passed = move |sleepers| reply.complete(codec::encode(&sleepers).ok());
            self.front.pass_to_blocked_clients(Barrier::new(
                codec::decode(args).unwrap_or_default(),
                on_passed,
            ));
        } else if method == AWAIT_KILLS.name {
            self.front.kills.await_all(kills::hold(move || reply.reply(Vec::new())));
        } else if method != CLUSTER_QUERY.name {
            return Err(UnknownMethod(method.to_owned()));
        } else if let Ok(questions) = codec::decode(args) {
            let asked = Asked { questions, reply, deadline: Instant::now() + PEER_TIMEOUT };
            self.queue.send(asked).expect("the exchange has a receiver");
        }
        Ok(())
    }

    fn hung_up(&self, peer: u64) {
        self.front.subscriptions.announcer.on_hang_up(PeerId(peer).node());
    }
}

/// Sends the announcements of the node `me` that are due in this `beat`, by `method`.
pub(super) fn announce(
    subscriptions: &Arc<Subscriptions>,
    me: PeerId,
    beat: &Beat<'_>,
    method: Method,
) {
    let announcer = &subscriptions.announcer;
    announcer.set_nodes(&beat.others.keys().copied().collect());
    announcer.wake_blocked_clients();

    for (&node, end) in &beat.others {
        if !announcer.is_due(node, beat.is_every(RENEWAL_INTERVAL)) {
            continue;
        }
        let subscriptions = Arc::clone(subscriptions);
        let hear = move |reply: Option<Vec<u8>>| {
            let outcome = match reply.and_then(|reply| codec::decode(&reply).ok()) {
                Some(true) => Outcome::Taken,
                Some(false) => Outcome::Refused,
                None => Outcome::Unanswered,
            };
            if subscriptions.announcer.on_outcome(node, outcome) {
                subscriptions.tallies.forget(node);
            }
        };
        let args =
            || codec::encode(&announcer.take(me, node)).expect("an announcement has few subjects");
        beat.heartbeat.ask((node, &**end), Topic::inquiry(method), args, hear);
    }
}

/// Logs, once, that a reply is incomplete. Replying with an error instead would make RQ workers
/// exit, because they list the clients at startup.
fn warn_of_omission() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        log::warn!(
            target: "CLNT",
            "a CLIENT or PUBSUB reply omits a node whose results need too much memory or time; \
             narrow the query with a pattern, TYPE or ID, or give the nodes more memory"
        );
    });
}
