//! Drives a node's [`NodeClock`] with the system's clocks.
//!
//! The clock thread has three jobs:
//!
//! - While the node leads, it appends *ticks*: entries that only advance the replicated clock, so that keys expire even
//!   if no client writes.
//! - It asks the other nodes for their time every 5 s, and whenever the leader changes. These polls are separate from
//!   the periodic heartbeat between nodes, for two reasons: a new leader must ask at once, and each reading needs the
//!   exact time at which it was requested.
//! - It wakes the leader's queue when a new leader may timestamp requests.
//!
//! A new leader creates no timestamps until it has readings from enough of the other nodes' clocks, but waits for about
//! half a second at most. The very first timestamp of a group is more critical, because it sets the group's Unix time.
//! For that one, the leader waits up to about 2 s for at least one other clock. If none replies, group 1 uses the
//! leader's own clock, and any other group rejects the request.
//!
//! Every group estimates Unix time from the wall clocks of the nodes that vote in group 1, and not from those of its
//! own members. So a group with a single replica does not depend on the clock of that one node.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::Op;
use oarlock_keyspace::clock::{Timestamp, Timing};
use oarlock_raft::{PeerId, Raft, Replicated, Term};
use oarlock_rpc::{Completion, End, codec};
use oarlock_sync::threads::Thread;
use parking_lot::{Condvar, Mutex};

use crate::machine::KvMachine;
use crate::service::clock::{ClockReport, NodeClock, Now};
use crate::service::messages::{KV_CLOCK, Request};

/// How often the other nodes are asked for their time. They are also asked when the leader changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between clock polls while a request or a tick is waiting for their replies. It is also the delay before
/// a failed tick is retried. Ticks fail, for example, while the disks are full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The number of polls for which a new leader waits for missing clock readings. After that, it uses the readings that
/// it has.
const DOUBTING_POLLS_MAX: u32 = 5;

/// The number of unanswered polls for which the first timestamp of a group waits for another node's clock. After that,
/// every group except group 1 rejects requests that need a timestamp.
///
/// Group 1 uses the leader's own clock instead. A leader that cannot reach a majority would have stepped down by then.
/// So the other nodes must be reachable, and their connections just do not serve `Kv.Clock`.
const UNANSWERED_POLLS_MAX: u32 = 20;

/// A node's clock, shared between the threads that timestamp requests and the clock thread.
pub(crate) struct Timekeeper {
    /// The zero of monotonic time.
    started: Instant,
    /// No other lock is taken under this one.
    state: Mutex<State>,
    /// Wakes the clock thread. It is notified when a task becomes due before `wakes_at`, and when `is_closed` is set.
    changed: Condvar,
}

/// All times are monotonic, and count from [`Timekeeper::started`].
#[derive(Default)]
struct State {
    clock: NodeClock,
    is_first_group: bool,
    /// The term in which this node leads, if it does.
    leads_in: Option<Term>,
    /// No tick is appended before this time, because one is in flight or has failed.
    paused_until: Duration,
    /// Whether the last tick has failed.
    has_tick_failed: bool,
    polls: Polls,
    /// When the clock thread wakes without a notification.
    wakes_at: Duration,
    is_closed: bool,
}

/// The progress of polling the other nodes' clocks.
#[derive(Default)]
struct Polls {
    /// When the last poll began; `None` if the next is due at once.
    last_at: Option<Duration>,
    /// The latest term in which this node has led.
    term: Term,
    /// The number of polls since that term began. Before the first poll, the node may not know which nodes' clocks it
    /// needs.
    in_term: u32,
    /// Whether this node has finished waiting for the other nodes' clocks, as every new leader does at the start of its
    /// term.
    is_wait_over: bool,
    /// The number of polls in that term since another node last replied with its wall clock.
    unanswered: u32,
    /// Whether a request is waiting for a timestamp. It is set when a timestamp is refused, and cleared when the queue
    /// is woken.
    is_timestamp_wanted: bool,
}

impl Polls {
    fn are_in_vain(&self) -> bool {
        self.unanswered > UNANSWERED_POLLS_MAX
    }
}

/// Why a leader cannot timestamp a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NoTimestamp {
    /// It waits for the other nodes' clocks. The clock thread wakes the queue when that wait is over.
    NotYet,
    /// The group's first timestamp needs a reading from another node's clock, and no other node replies.
    NoOtherClock,
}

/// A task of the clock thread.
enum ClockTask {
    /// Ask the other nodes. `term` is that of [`Polls`].
    Poll {
        term: Term,
    },
    /// Wake the leader's queue, because waiting requests can now either be timestamped or be rejected.
    WakeQueue,
    Tick(Timestamp),
}

impl State {
    /// Notes that this node leads in `term`.
    fn note_leading(&mut self, term: Term) {
        if term > self.polls.term {
            self.polls = Polls { term, ..Polls::default() };
        }
    }

    /// Ends a new leader's wait for the other nodes' clocks, if its estimate of the time is conclusive or it has polled
    /// more than `DOUBTING_POLLS_MAX` times.
    fn review_wait(&mut self, now: Now) {
        let Polls { in_term, is_wait_over, .. } = &mut self.polls;
        *is_wait_over = *is_wait_over
            || *in_term > DOUBTING_POLLS_MAX
            || (*in_term > 0 && self.clock.is_sure_of_wall(now));
    }

    fn may_timestamp(&self, now: Now) -> bool {
        let is_alone = self.is_first_group && self.polls.are_in_vain();
        NodeMistake::TrustsFoundersClock.is_made()
            || (self.polls.is_wait_over && (is_alone || self.clock.may_timestamp(now)))
    }

    fn timestamp(&mut self, term: Term, now: Now) -> Result<Timestamp, NoTimestamp> {
        self.note_leading(term);
        if self.may_timestamp(now) {
            return Ok(self.clock.timestamp(term, now));
        }
        self.polls.is_timestamp_wanted = true;
        Err(if self.polls.are_in_vain() { NoTimestamp::NoOtherClock } else { NoTimestamp::NotYet })
    }

    /// When the next tick is due; `None` if none is needed.
    fn ticks_at(&self, now: Now) -> Option<Duration> {
        let delay = self.clock.next_tick(self.leads_in?, now)?;
        Some(self.paused_until.max(now.monotonic + delay))
    }

    /// When a request or a tick next needs a timestamp; `Duration::MAX` if none does.
    fn timestamps_at(&self, now: Now) -> Duration {
        if self.polls.is_timestamp_wanted {
            now.monotonic
        } else {
            self.ticks_at(now).unwrap_or(Duration::MAX)
        }
    }

    fn polls_at(&self, now: Now) -> Duration {
        let is_urgent = !self.may_timestamp(now) && self.timestamps_at(now) != Duration::MAX;
        let interval = if is_urgent { RETRY_INTERVAL } else { POLL_INTERVAL };
        self.polls.last_at.map_or(Duration::ZERO, |last_at| last_at + interval)
    }

    fn next_task_at(&self, now: Now) -> Duration {
        let timestamps_at =
            if self.may_timestamp(now) { self.timestamps_at(now) } else { Duration::MAX };
        timestamps_at.min(self.polls_at(now))
    }

    /// Takes the task that is due, if one is.
    fn take_task(&mut self, now: Now) -> Option<ClockTask> {
        if self.polls_at(now) <= now.monotonic {
            self.polls.last_at = Some(now.monotonic);
            return Some(ClockTask::Poll { term: self.polls.term });
        }
        if self.polls.is_timestamp_wanted && (self.may_timestamp(now) || self.polls.are_in_vain()) {
            self.polls.is_timestamp_wanted = false;
            return Some(ClockTask::WakeQueue);
        }
        if self.next_task_at(now) > now.monotonic {
            return None;
        }

        // Only one tick is in flight at a time.
        self.paused_until = Duration::MAX;
        Some(ClockTask::Tick(self.clock.timestamp(self.leads_in?, now)))
    }

    /// Records the start of a poll of the nodes `others`. The poll was scheduled in `term`, and is counted only if this
    /// node has not begun to lead a newer term since.
    fn begin_poll(&mut self, term: Term, others: impl IntoIterator<Item = PeerId>) {
        self.clock.set_members(others);
        if term == self.polls.term {
            self.polls.in_term = self.polls.in_term.saturating_add(1);
            self.polls.unanswered = self.polls.unanswered.saturating_add(1);
        }
    }
}

impl Timekeeper {
    /// The timekeeper that follows the clock of `machine`.
    pub(crate) fn new(machine: &mut KvMachine, is_first_group: bool) -> Arc<Self> {
        let mut state = State { is_first_group, ..State::default() };
        state.clock.dates_log = machine.log_hook.is_some();
        let timekeeper = Arc::new(Self {
            started: Instant::now(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        });

        let observer = Arc::clone(&timekeeper);
        machine.on_timing(move |timing| observer.observe(timing));
        timekeeper
    }

    /// Records the state machine's clock and its next expiry, after an entry has changed them.
    pub(crate) fn observe(&self, timing: Timing) {
        self.update(|state, now| state.clock.observe(timing, now));
    }

    /// Records a change of the leader. `leads_in` is the new term if this node is that leader.
    pub(crate) fn set_leader(&self, leads_in: Option<Term>) {
        self.update(|state, _| {
            state.leads_in = leads_in;
            if let Some(term) = leads_in {
                state.note_leading(term);
            }
            state.polls.last_at = None;
            state.paused_until = Duration::ZERO;
            state.has_tick_failed = false;
        });
    }

    /// See [`NodeClock::must_timestamp`].
    pub(crate) fn must_timestamp(&self, ops: &[Op]) -> bool {
        self.state.lock().clock.must_timestamp(ops)
    }

    /// Whether the replicated Unix time is still behind because of an outage, and this leader's first tick is about to
    /// correct it. Returns false if the last tick has failed, so that reads do not wait for a tick that may never
    /// commit.
    pub(crate) fn awaits_first_tick(&self) -> bool {
        let state = self.state.lock();
        !state.has_tick_failed && state.clock.is_from_before_outage(state.leads_in, self.now())
    }

    /// A timestamp with the current time. The caller has just seen that this node leads in `term`.
    pub(crate) fn timestamp(&self, term: Term) -> Result<Timestamp, NoTimestamp> {
        let mut state = self.state.lock();
        let timestamp = state.timestamp(term, self.now());
        drop(state);
        if timestamp.is_err() {
            // The next poll has become urgent.
            self.update(|_, _| ());
        }
        timestamp
    }

    /// See [`NodeClock::report`].
    pub(crate) fn report(&self) -> ClockReport {
        self.state.lock().clock.report(self.now())
    }

    /// Lets [`run`](Self::run) return.
    pub(crate) fn close(&self) {
        self.update(|state, _| state.is_closed = true);
    }

    /// The body of the clock thread of the peer `me`. `first_group` is this node's Raft peer in group 1, whose voters
    /// supply the wall clocks. It is `None` if this is group 1 itself.
    pub(crate) fn run(
        self: &Arc<Self>,
        me: PeerId,
        replicated: &Replicated<KvMachine>,
        first_group: Option<&Raft>,
        wake_queue: impl Fn(),
        before_tick: impl Fn(Timestamp),
    ) {
        Thread::checkpoint();
        while let Some(task) = self.wait_for_task() {
            match task {
                ClockTask::Poll { term } => self.poll(me, term, replicated.raft(), first_group),
                ClockTask::WakeQueue => wake_queue(),
                ClockTask::Tick(timestamp) if replicated.leader() == (timestamp.term, Some(me)) => {
                    before_tick(timestamp);
                    self.submit_tick(replicated, &Request::tick(timestamp));
                }
                // This node has stepped down. Ticks stay paused until `set_leader` is called.
                ClockTask::Tick(_) => {}
            }
        }
    }

    /// Submits a tick, and allows the next one when its result is known.
    fn submit_tick(self: &Arc<Self>, replicated: &Replicated<KvMachine>, tick: &Request) {
        let timekeeper = Arc::clone(self);
        replicated.submit_with(tick, move |result| {
            let pause = if result.is_ok() { Duration::ZERO } else { RETRY_INTERVAL };
            timekeeper.update(|state, now| {
                state.paused_until = now.monotonic + pause;
                state.has_tick_failed = result.is_err();
            });
        });
    }

    /// Asks the other nodes for their wall clocks, and the other voters of `group` for their readings of
    /// its replicated clock. Does not wait for the replies.
    fn poll(self: &Arc<Self>, me: PeerId, term: Term, group: &Raft, first_group: Option<&Raft>) {
        let is_first = first_group.is_none();
        let nodes =
            first_group.filter(|_| !NodeMistake::TrustsFoundersClock.is_made()).unwrap_or(group);
        let other_nodes = other_voters(nodes, if is_first { me } else { me.node() });
        self.update(|state, _| state.begin_poll(term, other_nodes.iter().copied()));

        for node in other_nodes {
            let Some(end) = nodes.end_to(node) else { continue };
            let asked_at = self.now().monotonic;
            self.ask(&*end, move |state, report, now| {
                state.polls.unanswered = 0;
                state.clock.hear_wall(node, report, asked_at, now);
                if is_first {
                    state.clock.hear_reading(report, now);
                }
            });
        }

        if !is_first {
            for end in other_voters(group, me).into_iter().filter_map(|peer| group.end_to(peer)) {
                self.ask(&*end, |state, report, now| state.clock.hear_reading(report, now));
            }
        }
    }

    /// Asks the peer behind `end` for its report. Without an answer `hear` is not called, and the next
    /// poll asks again.
    fn ask(
        self: &Arc<Self>,
        end: &dyn End,
        hear: impl FnOnce(&mut State, ClockReport, Now) + Send + 'static,
    ) {
        let timekeeper = Arc::clone(self);
        let on_reply = move |reply: Option<Vec<u8>>| {
            if let Some(Ok(report)) = reply.map(|bytes| codec::decode(&bytes)) {
                timekeeper.update(|state, now| hear(state, report, now));
            }
        };
        end.start(KV_CLOCK, Vec::new(), Completion::new(on_reply));
    }

    /// Blocks until a task is due. Returns `None` after [`close`](Self::close).
    fn wait_for_task(&self) -> Option<ClockTask> {
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = self.now();
            if let Some(task) = state.take_task(now) {
                return Some(task);
            }

            let due_at = state.next_task_at(now);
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
        state.review_wait(now);
        if state.is_closed || state.next_task_at(now) < state.wakes_at {
            self.changed.notify_all();
        }
    }

    fn now(&self) -> Now {
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Now { monotonic: self.started.elapsed(), wall }
    }
}

fn other_voters(raft: &Raft, me: PeerId) -> Vec<PeerId> {
    raft.configuration().voters().iter().copied().filter(|voter| *voter != me).collect()
}

#[cfg(test)]
mod tests;
