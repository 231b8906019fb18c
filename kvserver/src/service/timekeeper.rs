//! Runs a node's [`NodeClock`] on the system's clocks.
//!
//! The clock thread has two jobs. While the node leads, it appends *ticks*: entries that only
//! advance the replicated clock, so that keys expire even if no client writes. And it regularly
//! asks the other voters for their time.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use oarlock_keyspace::Op;
use oarlock_keyspace::clock::{Stamp, Timing};
use oarlock_raft::{PeerId, Raft, Replicated, StateMachine, Term};
use oarlock_rpc::{Completion, codec};
use oarlock_sync::threads::Thread;
use parking_lot::{Condvar, Mutex};

use crate::service::clock::{ClockReport, NodeClock, Now};
use crate::service::messages::KV_CLOCK;

/// How often the other voters are asked for their time. They are also asked when the leader
/// changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A report whose round trip took longer says too little about the member's wall clock, and is
/// ignored.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The pause after a tick that failed, as ticks do while the disks are full.
const FAILED_TICK_PAUSE: Duration = Duration::from_millis(100);

/// A node's clock, shared between the threads that stamp requests and the clock thread.
pub(crate) struct Timekeeper {
    /// The zero of monotonic time.
    started: Instant,
    /// No other lock is taken under this one.
    state: Mutex<State>,
    /// Predicate: a task is due before `wakes_at`, or `is_closed`.
    changed: Condvar,
}

/// All times are monotonic, and count from [`Timekeeper::started`].
#[derive(Default)]
struct State {
    clock: NodeClock,
    /// The term in which this node leads, if it does.
    leads_in: Option<Term>,
    /// No tick is appended before this time, because one is in flight or has failed.
    paused_until: Duration,
    /// When the other voters are next asked for their time.
    polls_at: Duration,
    /// When the clock thread wakes without a notification.
    wakes_at: Duration,
    is_closed: bool,
}

/// A task of the clock thread.
enum ClockTask {
    PollVoters,
    Tick(Stamp),
}

impl State {
    /// When the next tick is due; `Duration::MAX` if none is needed.
    fn ticks_at(&self, now: Now) -> Duration {
        let delay = self.leads_in.and_then(|term| self.clock.next_tick(term, now));
        delay.map_or(Duration::MAX, |delay| self.paused_until.max(now.monotonic + delay))
    }

    fn next_task_at(&self, now: Now) -> Duration {
        self.ticks_at(now).min(self.polls_at)
    }
}

impl Timekeeper {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), state: Mutex::default(), changed: Condvar::new() })
    }

    /// Records the state machine's clock and its next expiry, after an entry has changed them.
    pub(crate) fn observe(&self, timing: Timing) {
        self.update(|state, now| state.clock.observe(timing, now));
    }

    /// Records a change of the leader. `leads_in` is the new term if this node is that leader.
    pub(crate) fn set_leader(&self, leads_in: Option<Term>) {
        self.update(|state, _| {
            state.leads_in = leads_in;
            state.polls_at = Duration::ZERO;
            state.paused_until = Duration::ZERO;
        });
    }

    /// See [`NodeClock::must_stamp`].
    pub(crate) fn must_stamp(&self, ops: &[Op]) -> bool {
        self.state.lock().clock.must_stamp(ops)
    }

    /// A stamp with the current time. The caller has just seen that this node leads in `term`.
    pub(crate) fn stamp(&self, term: Term) -> Stamp {
        self.state.lock().clock.stamp(term, self.now())
    }

    /// See [`NodeClock::report`].
    pub(crate) fn report(&self) -> ClockReport {
        self.state.lock().clock.report(self.now())
    }

    /// Lets [`run`](Self::run) return.
    pub(crate) fn close(&self) {
        self.update(|state, _| state.is_closed = true);
    }

    /// The body of the clock thread of the node `me`. `tick` makes the command for a stamp.
    pub(crate) fn run<M: StateMachine>(
        self: &Arc<Self>,
        me: PeerId,
        replicated: &Replicated<M>,
        tick: fn(Stamp) -> M::Command,
    ) {
        Thread::checkpoint();
        while let Some(task) = self.wait_for_task() {
            match task {
                ClockTask::PollVoters => self.poll_voters(me, replicated.raft()),
                ClockTask::Tick(stamp) if replicated.leader() == (stamp.term, Some(me)) => {
                    self.submit_tick(replicated, &tick(stamp));
                }
                // This node has stepped down. Ticks stay paused until `set_leader` is called.
                ClockTask::Tick(_) => {}
            }
        }
    }

    /// Submits a tick, and allows the next one when its result is known.
    fn submit_tick<M: StateMachine>(
        self: &Arc<Self>,
        replicated: &Replicated<M>,
        tick: &M::Command,
    ) {
        let timekeeper = Arc::clone(self);
        replicated.submit_with(tick, move |result| {
            let pause = if result.is_ok() { Duration::ZERO } else { FAILED_TICK_PAUSE };
            timekeeper.update(|state, now| state.paused_until = now.monotonic + pause);
        });
    }

    /// Asks each other voter for its [`ClockReport`], without waiting for the replies.
    fn poll_voters(self: &Arc<Self>, me: PeerId, raft: &Raft) {
        let mut others = raft.configuration().voters().clone();
        others.remove(&me);
        self.state.lock().clock.set_members(others.iter().copied());

        for peer in others {
            let Some(end) = raft.end_to(peer) else { continue };
            let timekeeper = Arc::clone(self);
            let sent = Instant::now();
            let on_reply = move |reply: Option<Vec<u8>>| {
                if let Some(Ok(report)) = reply.map(|bytes| codec::decode(&bytes))
                    && sent.elapsed() <= ROUND_TRIP_MAX
                {
                    timekeeper.update(|state, now| state.clock.hear(peer, report, now));
                }
            };
            end.start(KV_CLOCK, Vec::new(), Completion::new(on_reply));
        }
    }

    /// Blocks until a task is due. Returns `None` after [`close`](Self::close).
    fn wait_for_task(&self) -> Option<ClockTask> {
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = self.now();
            if state.polls_at <= now.monotonic {
                state.polls_at = now.monotonic + POLL_INTERVAL;
                return Some(ClockTask::PollVoters);
            }

            let due_at = state.next_task_at(now);
            if let Some(term) = state.leads_in
                && due_at <= now.monotonic
            {
                // Only one tick is in flight at a time.
                state.paused_until = Duration::MAX;
                return Some(ClockTask::Tick(state.clock.stamp(term, now)));
            }

            state.wakes_at = due_at;
            self.changed.wait_until(&mut state, self.started + due_at);
        }
        None
    }

    /// Applies `change`, and wakes the clock thread if that makes a task due sooner.
    fn update(&self, change: impl FnOnce(&mut State, Now)) {
        let mut state = self.state.lock();
        let now = self.now();
        change(&mut state, now);
        if state.is_closed || state.next_task_at(now) < state.wakes_at {
            self.changed.notify_all();
        }
    }

    fn now(&self) -> Now {
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Now { monotonic: self.started.elapsed(), wall }
    }
}

#[cfg(test)]
mod tests;
