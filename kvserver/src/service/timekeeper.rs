//! A node's [`NodeClock`] on the clocks of the system, and the thread that appends ticks while the node leads and asks the
//! other members for their time.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use oarlock_keyspace::Op;
use oarlock_keyspace::clock::{Stamp, Timing};
use oarlock_raft::{PeerId, Raft, Replicated, StateMachine, Term};
use oarlock_rpc::{Completion, codec};
use parking_lot::{Condvar, Mutex};

use crate::service::clock::{ClockReport, NodeClock, Now};
use crate::service::messages::KV_CLOCK;

/// The other members are asked for their time so often, and whenever the leader changes.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// A report that took longer than this says too little of the member's wall clock.
const REPORT_AGE_MAX: Duration = Duration::from_millis(500);

/// The pause after a tick that was refused, as it is while the disks are full.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// The time of one node.
pub(crate) struct Timekeeper {
    started: Instant,
    /// No other lock is taken under it.
    state: Mutex<State>,
    /// Predicate: a tick is due before `wakes_at`, `asks_at` has come, or `is_closed`.
    changed: Condvar,
}

/// Times are monotonic, since the start.
#[derive(Default)]
struct State {
    clock: NodeClock,
    /// The term in which this node leads.
    leads_in: Option<Term>,
    /// No tick is appended before this: one is under way, or was refused.
    paused_until: Duration,
    asks_at: Duration,
    wakes_at: Duration,
    is_closed: bool,
}

enum Work {
    Ask,
    Tick(Stamp),
}

impl State {
    fn ticks_at(&self, now: Now) -> Duration {
        let pause = self.leads_in.and_then(|term| self.clock.next_tick(term, now));
        pause.map_or(Duration::MAX, |pause| self.paused_until.max(now.monotonic + pause))
    }
}

impl Timekeeper {
    pub(crate) fn new() -> Arc<Self> {
        let (state, changed) = Default::default();
        Arc::new(Self { started: Instant::now(), state, changed })
    }

    /// The machine has this timing now.
    pub(crate) fn observe(&self, timing: Timing) {
        self.update(|state, now| state.clock.observe(timing, now));
    }

    /// Another leader is known: this node, in the term `leads_in`, or another member.
    pub(crate) fn set_leader(&self, leads_in: Option<Term>) {
        self.update(|state, _| {
            state.leads_in = leads_in;
            (state.asks_at, state.paused_until) = Default::default();
        });
    }

    pub(crate) fn must_stamp(&self, ops: &[Op]) -> bool {
        self.state.lock().clock.must_stamp(ops)
    }

    /// The stamp of this node, which has just seen that it leads in `term`.
    pub(crate) fn stamp(&self, term: Term) -> Stamp {
        self.state.lock().clock.stamp(term, self.now())
    }

    pub(crate) fn report(&self) -> ClockReport {
        self.state.lock().clock.report(self.now())
    }

    /// Lets [`run`](Self::run) return.
    pub(crate) fn close(&self) {
        self.update(|state, _| state.is_closed = true);
    }

    /// The thread of the node `me`. `tick` makes the command for a stamp.
    pub(crate) fn run<M: StateMachine>(
        self: &Arc<Self>,
        me: PeerId,
        replicated: &Replicated<M>,
        tick: fn(Stamp) -> M::Command,
    ) {
        while let Some(work) = self.next() {
            let keeper = Arc::clone(self);
            match work {
                Work::Ask => self.ask(me, replicated.raft()),
                Work::Tick(stamp) if replicated.leader() == (stamp.term, Some(me)) => replicated
                    .submit_with(&tick(stamp), move |result| {
                        let pause = if result.is_ok() { Duration::ZERO } else { REFUSED_PAUSE };
                        keeper.update(|state, now| state.paused_until = now.monotonic + pause);
                    }),
                // This node has stepped down. The next leader that is known ends the pause.
                Work::Tick(_) => {}
            }
        }
    }

    fn ask(self: &Arc<Self>, me: PeerId, raft: &Raft) {
        let mut others = raft.configuration().voters().clone();
        others.remove(&me);
        self.state.lock().clock.set_members(others.iter().copied());
        for peer in others {
            let Some(end) = raft.end_to(peer) else { continue };
            let (keeper, asked) = (Arc::clone(self), Instant::now());
            let hear = move |reply: Option<Vec<u8>>| {
                if let Some(Ok(report)) = reply.map(|bytes| codec::decode(&bytes))
                    && asked.elapsed() <= REPORT_AGE_MAX
                {
                    keeper.update(|state, now| state.clock.hear(peer, report, now));
                }
            };
            end.start(KV_CLOCK, Vec::new(), Completion::new(hear));
        }
    }

    /// Sleeps until there is something to do.
    fn next(&self) -> Option<Work> {
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = self.now();
            if state.asks_at <= now.monotonic {
                state.asks_at = now.monotonic + ASK_EVERY;
                return Some(Work::Ask);
            }
            let wakes_at = state.ticks_at(now).min(state.asks_at);
            if let Some(term) = state.leads_in.filter(|_| wakes_at <= now.monotonic) {
                state.paused_until = Duration::MAX;
                return Some(Work::Tick(state.clock.stamp(term, now)));
            }
            state.wakes_at = wakes_at;
            self.changed.wait_until(&mut state, self.started + wakes_at);
        }
        None
    }

    fn update(&self, change: impl FnOnce(&mut State, Now)) {
        let mut state = self.state.lock();
        let now = self.now();
        change(&mut state, now);
        if state.is_closed || state.ticks_at(now).min(state.asks_at) < state.wakes_at {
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
