//! The leader watcher: the thread that notices a new leader, a lost leader, and a peer that is out of step.
//!
//! A peer is *out of step* while it hears a leader whose committed entries it does not get: its disk is
//! full, or it receives a snapshot. Its requests still go to the leader, but its own state wakes no waiter
//! and brings no message. So the waiters ask the leader, and the subscribers are cut off. The groups other
//! than the first need neither, because their [relay](super::group::relay) reads the leader's journal.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_raft::{Index, Stall};
use oarlock_sync::threads::Thread;

use crate::service::node::Node;
use crate::service::pending::{Leader, PendingRequests};

/// A peer is out of step once it has stalled for this long.
const STALL_MAX: Duration = Duration::from_millis(500);

/// How often the thread looks for a stall.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The body of the thread. When the peer stops, it closes client and timekeeper.
pub(super) fn run(node: &Node, requests: &PendingRequests, request_timeout: Duration) {
    let mut watcher = Watcher {
        node,
        requests,
        request_timeout,
        last_leader: (0, None),
        cut_off_at: None,
        polled_for: 0,
    };

    let mut seen = (0, None);
    while node.replicated.raft().stopped().is_none() {
        Thread::checkpoint();
        let had_leader = seen.1.is_some();
        seen = node.replicated.wait_for_leader_change(seen, Instant::now() + LOOK_INTERVAL);
        match seen.1 {
            Some(_) => watcher.on_leader(seen),
            None => watcher.on_no_leader(had_leader),
        }
        let stall = seen.1.and_then(|_| node.replicated.raft().stall());
        watcher.on_stall(stall.filter(|stall| stall.duration >= STALL_MAX));
    }
}

struct Watcher<'a> {
    node: &'a Node,
    requests: &'a PendingRequests,
    request_timeout: Duration,
    last_leader: Leader,
    /// When the subscribers have been without a leader for as long as a request would wait.
    cut_off_at: Option<Instant>,
    /// The leader's commit index when the waiters were last told to ask the leader.
    polled_for: Index,
}

impl Watcher<'_> {
    /// Tells the timekeeper of a new leader, and sends all pending requests to it: the previous one may
    /// never answer them.
    fn on_leader(&mut self, leader: Leader) {
        self.cut_off_at = None;
        if std::mem::replace(&mut self.last_leader, leader) == leader {
            return;
        }

        let (term, id) = leader;
        self.node.timekeeper.set_leader((id == Some(self.node.me)).then_some(term));
        self.requests.retry_all();
        if let Some(on_new_leader) = self.node.on_new_leader.get() {
            on_new_leader();
        }
    }

    fn on_no_leader(&mut self, had_leader: bool) {
        let Node { listeners, journal, .. } = self.node;
        if had_leader {
            listeners.wake_all();
            self.cut_off_at =
                Instant::now().checked_add(self.request_timeout).filter(|_| journal.is_none());
        } else if self.cut_off_at.take_if(|at| *at <= Instant::now()).is_some() {
            listeners.on_gap("this node has no leader");
        }
    }

    /// Takes the stall that puts the peer out of step, or `None` if the peer is in step.
    fn on_stall(&mut self, stall: Option<Stall>) {
        let Node { is_in_step, listeners, journal, .. } = self.node;
        is_in_step.store(stall.is_none(), Ordering::Release);
        if journal.is_some() {
            return;
        }

        listeners.set_blind(stall.is_some());
        let Some(stall) = stall else { return };
        if std::mem::replace(&mut self.polled_for, stall.leader_commit) != stall.leader_commit {
            listeners.on_unseen_writes();
        }
        if stall.duration >= self.request_timeout {
            listeners.on_gap("this node does not get the entries that its leader has committed");
        }
    }
}

/// Closes client and timekeeper when the thread ends, even by a panic.
impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        self.requests.close();
        self.node.listeners.wake_all();
        self.node.timekeeper.close();
    }
}
