//! The leader watcher: the thread that notices a new leader, a lost leader, and a peer that is out of step.
//!
//! A peer is *out of step* while it hears a leader whose committed entries it does not get: its disk is
//! full, or it receives a snapshot. So is a peer in quarantine. Its requests still go to the leader, but its
//! own state cannot be trusted to wake a waiter or to bring a message. So the waiters ask the leader, and the
//! subscribers are cut off. The groups other than the first need neither, because their
//! [relay](super::group::relay) reads the leader's journal.
//!
//! The thread also watches the peer's workload, and at a leader appends the entries of its upkeep.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_raft::{Index, Stall};
use oarlock_sync::threads::Thread;

use crate::listeners::MISLED;
use crate::mistake::NodeMistake;
use crate::service::lag::LagWatch;
use crate::service::node::Node;
use crate::service::pending::{Leader, PendingRequests};
use crate::service::upkeep::Upkeep;

/// A peer is out of step once it has stalled for this long.
const STALL_MAX: Duration = Duration::from_millis(500);

/// How often the thread looks for a stall.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// While its applier stands still, a leader notes that in the log once in this time.
const STALL_ENTRY_INTERVAL: Duration = Duration::from_secs(2);

/// Expiry pauses until the applier has worked freely for this long after a stall. Not all writes that have waited
/// were at the leader: some were in a front end, or behind another command of their connection.
const GRACE: Duration = Duration::from_millis(500);

/// The pause ends this long after the last note of a stall, even if the applier stays slow.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The body of the thread. When the peer stops, it closes client and timekeeper.
pub(super) fn run(node: &Arc<Node>, requests: &PendingRequests, request_timeout: Duration) {
    let mut watcher = Watcher {
        node,
        requests,
        request_timeout,
        last_leader: (0, None),
        cut_off_at: None,
        polled_for: 0,
        heard_leader_at: Instant::now(),
        lag: LagWatch::default(),
        stall_noted_at: None,
        held_up_at: Instant::now(),
        upkeep_in_flight: Arc::default(),
    };

    let mut seen = (0, None);
    while node.replicated.raft().stopped().is_none() {
        Thread::checkpoint();
        let earlier_leader = seen.1;
        let had_leader = earlier_leader.is_some();
        seen = node.replicated.wait_for_leader_change(seen, Instant::now() + LOOK_INTERVAL);
        if had_leader && seen.1 != earlier_leader && node.journal.is_none() {
            node.turns.forget_giver();
        }
        match seen.1 {
            Some(_) => watcher.on_leader(seen),
            None => watcher.on_no_leader(had_leader),
        }
        // No node falls out of step while there is no leader, but none gets back in step by that.
        let may_stall = seen.1.is_some() || !node.is_in_step.load(Ordering::Acquire);
        let stall = node.replicated.raft().stall().filter(|_| may_stall);
        let stall = stall.filter(|stall| stall.duration >= STALL_MAX);
        watcher.judge_step(stall, node.replicated.is_quarantined());
        watcher.judge_staleness(Instant::now());
        watcher.keep_up(Instant::now());
    }
}

struct Watcher<'a> {
    node: &'a Arc<Node>,
    requests: &'a PendingRequests,
    request_timeout: Duration,
    last_leader: Leader,
    /// When the subscribers have been without a leader for as long as a request would wait.
    cut_off_at: Option<Instant>,
    /// The leader's commit index when the waiters were last told to ask the leader.
    polled_for: Index,
    heard_leader_at: Instant,
    lag: LagWatch,
    stall_noted_at: Option<Instant>,
    /// When writes were last seen to wait.
    held_up_at: Instant,
    /// Each entry but those of a stall holds a reference until it is applied.
    upkeep_in_flight: Arc<()>,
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
        // The writes that have waited at the earlier leader get their grace at this one.
        if self.node.capacity.state.is_expiry_paused() {
            self.held_up_at = Instant::now() + GRACE;
            self.stall_noted_at = Some(Instant::now());
        }
        self.requests.renew_excuse(Instant::now(), self.request_timeout);
        self.requests.retry_all();
        if let Some(on_new_leader) = self.node.on_new_leader.get() {
            on_new_leader();
        }
    }

    fn on_no_leader(&mut self, had_leader: bool) {
        let Node { listeners, journal, .. } = &**self.node;
        if had_leader {
            listeners.wake_all();
            self.cut_off_at =
                Instant::now().checked_add(self.request_timeout).filter(|_| journal.is_none());
        } else if self.cut_off_at.take_if(|at| *at <= Instant::now()).is_some() {
            listeners.on_gap("this node has no leader");
        }
    }

    /// Empties the clients' caches again and again while the group may go on without this peer, or far ahead of it.
    /// A learner that is cut off keeps its leader's name, so this goes by what the peer hears.
    fn judge_staleness(&mut self, now: Instant) {
        let Node { me, listeners, journal, replicated, is_in_step, .. } = &**self.node;
        let is_in_step = is_in_step.load(Ordering::Acquire);
        if replicated.raft().hears_leader() {
            self.heard_leader_at = now;
        }
        let is_cut_off = now - self.heard_leader_at >= self.request_timeout;

        let stall = replicated.raft().stall();
        let status = replicated.status();
        let committed = stall.map_or(status.commit_index, |it| it.leader_commit);
        let lags = status.last_applied < self.lag.sample(committed, now);

        let is_stale = if journal.is_some() {
            // The relay gets news only from such a member.
            lags && is_in_step && !is_cut_off && status.configuration.voters().contains(me)
        } else {
            let is_stale = lags || !is_in_step || is_cut_off;
            listeners.set_stale(is_stale);
            is_stale
        };
        if is_stale {
            listeners.caches.invalidate_all();
        }
    }

    /// Looks at the workload, and at a leader appends the [`Upkeep`] that is due.
    fn keep_up(&mut self, now: Instant) {
        let Node { me, replicated, workload, capacity, timekeeper, level_keeper, .. } =
            &**self.node;
        let status = replicated.status();
        workload.observe(&status, now);

        let stalled_for = workload.stalled_for().max(self.node.gate.closed_for());
        if stalled_for >= LOOK_INTERVAL / 2 {
            self.held_up_at = now;
        }
        let noted_for = self.stall_noted_at.map_or(Duration::MAX, |at| now - at);
        let is_grace_over = now >= self.held_up_at + GRACE || noted_for >= GRACE_MAX;
        let is_paused = capacity.state.is_expiry_paused();
        if is_paused
            && noted_for < GRACE_MAX + GRACE
            && status.has_room
            && self.node.gate.is_resting()
        {
            workload.sightings.note_own(now);
        }
        if is_grace_over && (!is_paused || noted_for >= GRACE_MAX) {
            self.node.end_rest();
        }
        if status.leader != Some(*me) || !level_keeper.may_reach(Upkeep::LEVEL) {
            return;
        }

        if stalled_for.min(noted_for) >= STALL_ENTRY_INTERVAL
            && let Some(stamp) = timekeeper.stamp(status.term)
        {
            self.stall_noted_at = Some(now);
            workload.has_noted_stall.store(true, Ordering::Relaxed);
            self.node.append_upkeep(&Upkeep::Stall(stamp), || ());
        }

        if Arc::strong_count(&self.upkeep_in_flight) == 1 {
            let has_orphans = capacity.state.has_pieces() && self.node.uploads.is_idle();
            let is_pause_over = is_paused && is_grace_over && stalled_for < STALL_ENTRY_INTERVAL;

            let mut entries = self.node.due_limits();
            entries.extend(has_orphans.then_some(Upkeep::DropPieces));
            entries.extend(is_pause_over.then_some(Upkeep::Resume));
            for entry in entries {
                let in_flight = Arc::clone(&self.upkeep_in_flight);
                self.node.append_upkeep(&entry, move || drop(in_flight));
            }
        }
        self.node.evict_if_due();
        capacity.ask_if_due(*me, replicated.raft(), status.term, status.commit_index);
    }

    /// Takes the two things that put the peer out of step.
    fn judge_step(&mut self, stall: Option<Stall>, is_quarantined: bool) {
        let Node { is_in_step, listeners, journal, replicated, .. } = &**self.node;
        let is_out_of_step = stall.is_some() || is_quarantined;
        is_in_step.store(
            !is_out_of_step || NodeMistake::InvitesWhileStalled.is_made(),
            Ordering::Release,
        );
        if journal.is_some() {
            return;
        }

        listeners.limit_withholding(self.request_timeout);
        listeners.set_blind(is_out_of_step);
        listeners.set_misled(is_quarantined);
        if !is_out_of_step {
            return;
        }

        let committed =
            stall.map_or_else(|| replicated.status().commit_index, |it| it.leader_commit);
        if std::mem::replace(&mut self.polled_for, committed) != committed
            && !NodeMistake::WaitersStayBlind.is_made()
        {
            listeners.on_unseen_writes();
        }
        if is_quarantined {
            listeners.on_gap(MISLED);
        } else if stall.is_some_and(|stall| stall.duration >= self.request_timeout)
            && !NodeMistake::KeepsBlindSubscribers.is_made()
        {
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
        self.node.workload.has_noted_stall.store(false, Ordering::Relaxed);
        self.node.end_rest();
    }
}
