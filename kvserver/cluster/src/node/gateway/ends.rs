//! Routes the calls of a gateway's `GroupClient`s over its connections to the nodes.
//!
//! At a gateway, a `GroupClient` treats every node as if it hosted a replica of the client's Raft group. That works
//! because a node forwards the calls that it cannot serve itself.
//!
//! The gateway reads each group's change feed with long polls, which the code calls *questions*. A poll carries the
//! gateway's `Interest`: a filter for the keys and channels that the gateway's clients need. If a key or channel is
//! added to the filter while a poll is outstanding, the reply may lack its events. That reply is therefore discarded,
//! and the poll is sent again from the same log index.
//!
//! A long reply may take seconds on a slow link, and the filter may grow during every such transfer. Discarding it
//! would waste the link. So if a node denies a poll because its reply is long, the poll is repeated without a filter,
//! and that reply is valid however the filter grows. It may contain unneeded events, but no more than one batch of them.
//! The node keeps that reply within the gateway's limit too (`replies::shorten_feed_batch`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use oarlock_kvserver::sharding::{EndTo, Interest, KV_FEED_POLL, KV_WORKLOAD};
use oarlock_kvserver::{Listeners, NodeMistake};
use oarlock_raft::PeerId;
use oarlock_rpc::{Completion, End, Method, codec};
use parking_lot::Mutex;

use super::messages::{CallKind, FEED_POLL, FeedPoll, GROUP_CALL, LONG_FEED_POLL, append_trailer};
use super::nodes::Nodes;
use crate::config::GroupId;
use crate::node::back_pressure::ASK_INTERVAL;

/// The version of a poll whose long reply is being fetched with [`Interest::everything`]. No version of the gateway's
/// filter is newer, so such a poll is never resent.
const UNFILTERED: u64 = u64::MAX;

/// The state that the ends of all groups share.
pub(super) struct GroupEnds {
    nodes: Arc<Nodes>,
    listeners: Arc<Listeners>,
    /// The groups whose writes must wait for key eviction. For each group, the value is the node that last reported
    /// this state, and the time at which the gateway last polled for it.
    pressures: Mutex<BTreeMap<GroupId, (PeerId, Instant)>>,
    questions: Mutex<Questions>,
}

/// The outstanding change feed polls.
#[derive(Default)]
struct Questions {
    last_id: u64,
    open: BTreeMap<u64, OpenQuestion>,
}

struct OpenQuestion {
    node: PeerId,
    group: GroupId,
    args: Vec<u8>,
    /// The version of the `Interest` with which the poll was last sent.
    version: Option<u64>,
    done: Completion,
}

/// An `End` for one group at one node. It owns no connection, so it is safe to drop while holding any lock.
struct GroupEnd {
    ends: Weak<GroupEnds>,
    node: PeerId,
    group: GroupId,
}

impl GroupEnds {
    pub(super) fn new(nodes: Arc<Nodes>, listeners: Arc<Listeners>) -> Arc<Self> {
        Arc::new(Self {
            nodes,
            listeners,
            pressures: Mutex::default(),
            questions: Mutex::default(),
        })
    }

    /// Returns the function with which the client of `group` gets an `End` for a node.
    pub(super) fn for_group(self: &Arc<Self>, group: GroupId) -> EndTo {
        let ends = Arc::downgrade(self);
        Box::new(move |node| Some(Arc::new(GroupEnd { ends: Weak::clone(&ends), node, group })))
    }

    /// If writes to `group` must wait for key eviction, returns when they should check again.
    ///
    /// A node reports this back-pressure only in its replies to calls. While all writes wait, the gateway makes no
    /// calls and would never learn that it has ended. So this function also polls the node periodically.
    pub(super) fn back_pressure_until(self: &Arc<Self>, group: GroupId) -> Option<Instant> {
        let now = Instant::now();
        let mut pressures = self.pressures.lock();
        let (node, asked_at) = pressures.get_mut(&group)?;
        if *asked_at + ASK_INTERVAL <= now {
            *asked_at = now;
            let node = *node;
            drop(pressures);
            self.call((node, group), KV_WORKLOAD, Vec::new(), Completion::new(drop));
        }
        Some(now + ASK_INTERVAL)
    }

    /// Resends the outstanding polls that were sent with an older version of the `Interest`.
    pub(super) fn renew_questions(self: &Arc<Self>) {
        if NodeMistake::TakesEventsOfOldInterest.is_made() {
            return;
        }
        let ids: Vec<_> = self.questions.lock().open.keys().copied().collect();
        for id in ids {
            self.ask(id);
        }
    }

    fn call(
        self: &Arc<Self>,
        (node, group): (PeerId, GroupId),
        method: Method,
        mut args: Vec<u8>,
        done: Completion,
    ) {
        let kind = if method == KV_WORKLOAD { CallKind::Workload } else { CallKind::Request };
        append_trailer(&mut args, kind, group);

        let ends = Arc::downgrade(self);
        let done = Completion::new(move |mut reply: Option<Vec<u8>>| {
            let holds_writes = reply.as_mut().and_then(Vec::pop) == Some(1);
            ends.upgrade()
                .iter()
                .for_each(|it| it.note_pressure(group, holds_writes.then_some(node)));
            done.complete(reply);
        });
        if let Some(end) = self.nodes.end_to(node) {
            // Exempt the call from the transport's normal timeout. It cannot hang forever: the `GroupClient` has its
            // own deadline, and the gateway closes the connection to an unresponsive node.
            end.start(Method { name: GROUP_CALL, lane: method.lane }, args, done.patient());
        }
    }

    fn note_pressure(&self, group: GroupId, told_by: Option<PeerId>) {
        let mut pressures = self.pressures.lock();
        match told_by {
            Some(node) => pressures.entry(group).or_insert_with(|| (node, Instant::now())).0 = node,
            None => drop(pressures.remove(&group)),
        }
    }

    fn open_question(self: &Arc<Self>, question: OpenQuestion) {
        let mut questions = self.questions.lock();
        questions.last_id += 1;
        let id = questions.last_id;
        questions.open.insert(id, question);
        drop(questions);
        self.ask(id);
    }

    /// Sends the change feed poll `id` with the current `Interest` filter. Does nothing if the poll was already sent
    /// with that version of the filter, or without a filter.
    fn ask(self: &Arc<Self>, id: u64) {
        self.ask_with(id, FEED_POLL, |ends| ends.listeners.interest.get());
    }

    /// Like [`ask`](Self::ask), with `method`, and with the filter and the version that `filter` returns.
    fn ask_with(self: &Arc<Self>, id: u64, method: Method, filter: fn(&Self) -> (Interest, u64)) {
        let mut questions = self.questions.lock();
        let (interest, version) = filter(self);
        let is_due = |it: &&mut OpenQuestion| it.version < Some(version);
        let Some(open) = questions.open.get_mut(&id).filter(is_due) else { return };
        open.version = Some(version);
        let (node, question) =
            (open.node, FeedPoll { group: open.group, interest, question: open.args.clone() });
        drop(questions);

        let args = codec::encode(&question).expect("an interest has a fixed size");
        let ends = Arc::downgrade(self);
        let done = Completion::with_denial(move |verdict| match (verdict, ends.upgrade()) {
            (Err(_), Some(ends)) if method == FEED_POLL => {
                ends.ask_with(id, LONG_FEED_POLL, |_| (Interest::everything(), UNFILTERED));
            }
            (verdict, Some(ends)) => ends.on_feed_reply(id, version, verdict.unwrap_or_default()),
            (_, None) => {}
        });
        if let Some(end) = self.nodes.end_to(node) {
            end.start(method, args, done);
        }
    }

    /// Completes the poll `id`. A reply for an older `version` of the `Interest` may lack events, so in that case the
    /// poll is resent instead.
    fn on_feed_reply(self: &Arc<Self>, id: u64, version: u64, reply: Option<Vec<u8>>) {
        if version < self.listeners.interest.version()
            && !NodeMistake::TakesEventsOfOldInterest.is_made()
        {
            return self.ask(id);
        }
        let answered = self.questions.lock().open.remove(&id);
        if let Some(question) = answered {
            question.done.complete(reply);
        }
    }
}

impl End for GroupEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let Self { node, group, .. } = *self;
        match self.ends.upgrade() {
            Some(ends) if method == KV_FEED_POLL => {
                ends.open_question(OpenQuestion { node, group, args, version: None, done });
            }
            Some(ends) => ends.call((node, group), method, args, done),
            None => {}
        }
    }

    fn is_connected(&self) -> bool {
        self.ends.upgrade().is_some_and(|ends| ends.nodes.is_connected(self.node))
    }

    /// The transport notices a transfer only after it has lasted for some time. A long change feed reply counts from
    /// the moment at which it is requested, so that the feed reader does not request it again in that interval.
    fn is_transferring(&self) -> bool {
        let fetches_long_reply = |it: &OpenQuestion| {
            it.version == Some(UNFILTERED) && (it.node, it.group) == (self.node, self.group)
        };
        self.ends.upgrade().is_some_and(|ends| {
            ends.nodes.is_transferring(self.node)
                || ends.questions.lock().open.values().any(fetches_long_reply)
        })
    }
}
