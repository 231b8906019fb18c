//! The mutex around the rules, its condition variables, and the threads that drive the rules. This
//! is the only module that takes the peer's mutex.
//!
//! | thread | file | job |
//! |---|---|---|
//! | election | `election.rs` | Starts elections. At a leader, checks the quorum and the apply lag. |
//! | replication | `replication.rs` | Sends the leader's messages that no other thread sends (`senders.rs`). |
//! | log writer | `log_writer.rs` | Writes and syncs queued changes, and sends the replies that waited for them. |
//! | applier | `applier.rs` | Passes committed entries and reads to the state machine. |
//! | members | `members.rs` | Opens and closes connections as the membership changes. |
//! | snapshots | `snapshots.rs` | Writes large snapshots and compacts their files. Only a `Replicated` has it. |
//! | verifier | `verifier.rs` | Computes and compares digests. It runs only if the state machine provides views. |
//!
//! This module has no thread for incoming requests and replies. The transport's own thread takes the peer's mutex and
//! passes each message to the rules.
//!
//! | condition variable | predicate | changed by | waited for by |
//! |---|---|---|---|
//! | `election` | vote requests or a lag poll are to be sent, or the election deadline has passed | election rules, lag polls | election thread |
//! | `entries_to_send` | a message to a follower is due that no other thread sends, or the result of a short read | appends, replies, commits, reads | replication thread |
//! | `log_writer` | a mutation is queued, or a full disk is due to be checked | every rule that changes durable state | log writer |
//! | `durable` | a mutation is on disk, or a snapshot has failed | log writer, applier, snapshot thread | election thread, `Raft::snapshot`, `take_snapshot`, backups |
//! | `committed` | there are entries to apply, or reads to serve or fail | commits, read rounds, log writer, snapshot thread | applier |
//! | `applied` | the state machine has applied more entries, or a snapshot | applier | `wait_for_stale_state` |
//! | `members` | the members differ from the connected ones, or a change has progressed | configuration changes, learners that caught up, loss of leadership, replies to lag polls | members thread, `change_membership`, `transfer_leadership` |
//! | `leader` | the known leader has changed, or a leadership transfer timed out | role changes, new configurations | `wait_for_leader`, `Leadership` |
//! | `jobs` | a snapshot is to be written | applier | snapshot thread |
//! | `verifier` | a view is to be digested, a round has advanced, or the leader has changed | applier, the rules of comparisons | verifier, `verify`, `wait_for_comparison` |
//! | `joined` | no call of `kill` is still joining threads | `kill` | other calls of `kill` |
//!
//! Every wait also ends when the peer stops. The rules never notify a condition variable themselves. They only set
//! flags for what has changed, and the matching variables are notified at the end of each step, that is, of each call
//! into the rules under the mutex. All wake-ups thus happen in one place. Nothing that can block runs under the lock;
//! `docs/internals/locking.md` has the details.
#![expect(clippy::disallowed_methods, reason = "this is the module that locks and reads the clock")]

pub(crate) mod applier;
mod change_log;
pub(crate) mod compactions;
mod confirmations;
pub(crate) mod counters;
pub(crate) mod election;
pub(crate) mod jobs;
pub(crate) mod log_writer;
pub(crate) mod members;
mod pace;
pub(crate) mod replication;
mod senders;
pub(crate) mod snapshots;
pub(crate) mod threads;
pub(crate) mod verifier;
pub(crate) mod work_meter;

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_rpc_core::Completion;
use oarlock_rpc_core::codec::{self, Wire};
use oarlock_sync::stages::{self, Stage};
use oarlock_sync::threads::{LossHandler, LostThread, Panic, Thread, ThreadSupervisor};
use oarlock_sync::{Condvar, Mutex, MutexGuard};

use crate::error::{ReadError, Stopped};
use crate::mutation::{AfterDurable, Seq, Until};
use crate::peer::counters::Counters;
use crate::peer::jobs::{Job, TakenView};
use crate::peer::senders::PeerSenders;
use crate::peer_header::PeerHeader;
use crate::rules::{Confirmation, Due, Persisted, Rules, WriteReport};
use crate::types::Snapshot;
use crate::writer::LogWriter;

/// The callback of a short read (`confirmations.rs`). It gets `Ok` once a majority has confirmed this peer's
/// leadership, so that the result of the read is linearizable.
type Confirmed = Box<dyn FnOnce(Result<(), ReadError>) + Send>;

/// Everything that the peer's mutex guards.
struct State {
    rules: Rules,
    /// Replies that wait for the disk, oldest first.
    outbox: Vec<(Until, Completion, Vec<u8>)>,
    /// Callers whose results wait for a read round, oldest first.
    unconfirmed: VecDeque<(Confirmation, Confirmed)>,
    /// The log writer's storage handle, while that thread sleeps and its persister is non-blocking. Any thread that
    /// appends entries may then write them itself (`log_writer.rs`).
    lent_writer: Option<LogWriter>,
    stopped: Option<Stopped>,
    threads: Vec<Thread>,
    /// The number of callers that are joining this peer's threads.
    joining: usize,
    /// The connections to the other members.
    senders: PeerSenders,
    /// The snapshot thread's queue.
    jobs: VecDeque<Job>,
    /// The view that the verifier is to digest next.
    view: Option<TakenView>,
    /// Dropped when the peer stops, which disconnects every [`Shared::stop_signal`].
    stop_signal: Option<Sender<()>>,
    counters: Counters,
}

impl State {
    /// See [`Rules::on_written`].
    fn record_write(
        &mut self,
        through: Seq,
        written: WriteReport,
        now: Instant,
    ) -> Option<Snapshot> {
        self.counters.log_writes.record(self.rules.current_write_duration(now));
        self.counters.snapshots += u64::from(written.snapshot.is_some());
        let replaced = self.rules.on_written(through, written, now);
        stages::mark(Stage::Synced, self.rules.mutations().durable_index(), now);
        replaced
    }
}

/// The state that the threads of one peer share.
pub(crate) struct Shared {
    /// Lets the completion of a call hold on to this peer.
    this: Weak<Self>,
    state: Mutex<State>,
    pub(crate) election: Condvar,
    pub(crate) entries_to_send: Condvar,
    pub(crate) log_writer: Condvar,
    pub(crate) committed: Condvar,
    pub(crate) applied: Condvar,
    pub(crate) members: Condvar,
    pub(crate) leader: Condvar,
    pub(crate) durable: Condvar,
    pub(crate) verifier: Condvar,
    joined: Condvar,
    jobs: Condvar,
    stop_signal: Receiver<()>,
    /// The supervisor of the node that this peer belongs to.
    pub(crate) supervisor: ThreadSupervisor,
}

impl LossHandler for Shared {
    fn on_loss(&self, lost: &LostThread) {
        self.stop(Stopped(lost.to_string()));
    }
}

impl Shared {
    /// Wraps the rules of a starting peer. Also registers the peer with its node's thread supervisor, which stops the
    /// peer if an essential thread of the node fails.
    pub(crate) fn new(rules: Rules) -> Arc<Self> {
        let (sender, receiver) = bounded(0);
        let state = State {
            rules,
            outbox: Vec::new(),
            unconfirmed: VecDeque::new(),
            lent_writer: None,
            stopped: None,
            threads: Vec::new(),
            joining: 0,
            senders: PeerSenders::default(),
            jobs: VecDeque::new(),
            view: None,
            stop_signal: Some(sender),
            counters: Counters::default(),
        };
        let shared = Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            state: Mutex::new(state),
            election: Condvar::new(),
            entries_to_send: Condvar::new(),
            log_writer: Condvar::new(),
            committed: Condvar::new(),
            applied: Condvar::new(),
            members: Condvar::new(),
            leader: Condvar::new(),
            durable: Condvar::new(),
            verifier: Condvar::new(),
            joined: Condvar::new(),
            jobs: Condvar::new(),
            stop_signal: receiver,
            supervisor: ThreadSupervisor::current().unwrap_or_default(),
        });
        shared.supervisor.stop_on_loss(&shared);
        shared
    }

    /// The current time, for code that may not read the clock itself.
    pub(crate) fn now() -> Instant {
        oarlock_sync::now()
    }

    /// Runs `f` on the rules under the lock, as one step of the protocol. Then wakes the threads that have new work,
    /// and sends any small messages that the step has made due. Fails if the peer has stopped.
    pub(crate) fn step<T>(&self, f: impl FnOnce(&mut Rules, Instant) -> T) -> Result<T, Stopped> {
        let mut state = self.running()?;
        let now = oarlock_sync::now();
        let value = f(&mut state.rules, now);
        self.end_step_and_send(state, now);
        Ok(value)
    }

    /// Reads the rules under the lock. This also works after the peer has stopped.
    pub(crate) fn look<T>(&self, f: impl FnOnce(&Rules, Instant) -> T) -> T {
        f(&self.state.lock().rules, oarlock_sync::now())
    }

    /// Like [`look`](Self::look), but returns `None` if the lock is held, perhaps by this thread.
    pub(crate) fn try_look<T>(&self, f: impl FnOnce(&Rules) -> T) -> Option<T> {
        self.state.try_lock().map(|state| f(&state.rules))
    }

    /// Like [`look`](Self::look), and also tells `f` whether the peer still runs.
    pub(crate) fn look_while_running<T>(&self, f: impl FnOnce(&Rules, bool) -> T) -> T {
        let state = self.state.lock();
        f(&state.rules, state.stopped.is_none())
    }

    /// Runs a step that answers a request. The reply is sent as soon as the state it depends on is
    /// durable: at once, or later by the log writer. The caller never waits.
    pub(crate) fn answer<R: Wire>(
        &self,
        slot: Completion,
        f: impl FnOnce(&mut Rules, Instant) -> AfterDurable<(R, PeerHeader)>,
    ) {
        let Ok(mut state) = self.running() else { return };
        let now = oarlock_sync::now();
        let AfterDurable { value: (reply, header), until } = f(&mut state.rules, now);
        let mut bytes = codec::encode(&reply).expect("replies are far below their limit");
        header.append_to(&mut bytes);
        self.write_instantly(&mut state, now);
        if state.rules.mutations().has(until) {
            self.end_step_and_send(state, now);
            slot.reply(bytes);
        } else {
            state.outbox.push((until, slot, bytes));
            self.end_step_and_send(state, now);
        }
    }

    /// Sleeps on `wake` until `look` returns work. Calls `look` at once, after each notification,
    /// and at each deadline that `look` returns.
    fn wait<T>(
        &self,
        wake: &Condvar,
        mut look: impl FnMut(&mut State, Instant) -> Due<T>,
    ) -> Result<T, Stopped> {
        Thread::checkpoint();
        let mut state = self.running()?;
        loop {
            let now = oarlock_sync::now();
            let deadline = match look(&mut state, now) {
                Due::Now(found) => {
                    self.end_step_and_send(state, now);
                    return Ok(found);
                }
                Due::At(deadline) => Some(deadline),
                Due::WhenWoken => None,
            };
            self.end_step(&mut state);
            match deadline {
                Some(deadline) => {
                    debug_assert!(deadline > now, "a wait for a moment that has passed is a spin");
                    wake.wait_until(&mut state, deadline);
                }
                None => wake.wait(&mut state),
            }
            if let Some(stopped) = &state.stopped {
                return Err(stopped.clone());
            }
        }
    }

    /// Sleeps on `wake` until `due`, a step of the rules, returns a value.
    pub(crate) fn take<T>(
        &self,
        wake: &Condvar,
        mut due: impl FnMut(&mut Rules, Instant) -> Due<T>,
    ) -> Result<T, Stopped> {
        self.wait(wake, |state, now| due(&mut state.rules, now))
    }

    /// Records the log writer's result up to the mutation `through`, and sends the replies that
    /// were waiting for it.
    pub(crate) fn on_written(&self, through: Seq, written: WriteReport) {
        let is_stalled = written.persisted != Persisted::All;
        let Ok(mut guard) = self.running() else { return };
        let state = &mut *guard;
        let now = oarlock_sync::now();
        let replaced = state.record_write(through, written, now);
        let is_durable = |(until, ..): &mut (Until, _, _)| state.rules.mutations().has(*until);
        let answers: Vec<_> = state.outbox.extract_if(.., is_durable).collect();

        // If the disk is full, the remaining replies might wait for ever. Drop them, so that their
        // calls fail and the senders retry.
        let abandoned = if is_stalled { std::mem::take(&mut state.outbox) } else { Vec::new() };
        self.end_step_and_send(guard, now);
        self.durable.notify_all();
        drop((replaced, abandoned));
        for (_, slot, bytes) in answers {
            slot.reply(bytes);
        }
    }

    /// Blocks until the mutations that `out` depends on are on disk, and returns its value.
    pub(crate) fn wait_until_durable<T>(&self, out: AfterDurable<T>) -> Result<T, Stopped> {
        self.take(&self.durable, |rules, _| {
            if rules.mutations().has(out.until) { Due::Now(()) } else { Due::WhenWoken }
        })?;
        Ok(out.value)
    }

    /// Reports that the snapshot under way could not be written.
    pub(crate) fn snapshot_failed(&self) {
        drop(self.step(Rules::snapshot_failed));
        self.durable.notify_all();
    }

    /// Calls `step` repeatedly until it returns a value or `deadline` passes. `step` is called whenever the membership
    /// may have changed. It is also called once per election timeout, because no notification arrives when a member
    /// merely stops replying.
    pub(crate) fn wait_for_members<T>(
        &self,
        deadline: Instant,
        mut step: impl FnMut(&mut Rules, Instant) -> Option<T>,
    ) -> Result<Option<T>, Stopped> {
        self.take(&self.members, |rules, now| {
            let look_again = now + rules.election_timeout_max();
            Due::by(deadline, now, step(rules, now)).or_at(Some(look_again))
        })
    }

    /// Stops the peer for `reason`, unless it has stopped already, and wakes every thread and every
    /// waiting caller. Replies that wait for the disk are never sent.
    pub(crate) fn stop(&self, reason: Stopped) {
        let mut state = self.state.lock();
        if state.stopped.is_some() {
            return;
        }

        state.stopped = Some(reason.clone());
        let unconfirmed = std::mem::take(&mut state.unconfirmed);
        let unsent_replies = std::mem::take(&mut state.outbox);
        let unfinished_jobs = (std::mem::take(&mut state.jobs), state.view.take());
        state.stop_signal = None;
        drop(state);
        let threads = [&self.election, &self.entries_to_send, &self.log_writer, &self.committed];
        let others = [&self.members, &self.leader, &self.jobs, &self.durable, &self.verifier];
        for wake in threads.into_iter().chain(others).chain([&self.applied]) {
            wake.notify_all();
        }

        // Dropping a reply slot runs the network's code, so it happens outside the lock.
        drop(unsent_replies);
        for (_, done) in unconfirmed {
            done(Err(reason.clone().into()));
        }

        // A job can be as large as the state machine, and slow to drop.
        drop(unfinished_jobs);
    }

    /// Logs `error` and stops the peer.
    pub(crate) fn fail(&self, error: &impl Display) {
        log::error!(target: "PERS", "{error}; this node stops");
        self.stop(Stopped(error.to_string()));
    }

    /// What has happened at this peer since its start.
    pub(crate) fn counters(&self) -> Counters {
        let state = self.state.lock();
        let mut counters = state.counters.clone();
        counters.writing_for = state.rules.current_write_duration(oarlock_sync::now());
        counters
    }

    /// Why the peer stopped, if it has.
    pub(crate) fn stopped(&self) -> Option<Stopped> {
        self.state.lock().stopped.clone()
    }

    /// A channel that is disconnected when the peer stops, for threads that wait on channels.
    pub(crate) fn stop_signal(&self) -> Receiver<()> {
        self.stop_signal.clone()
    }

    /// Keeps a thread of this peer, to be joined when it is killed.
    pub(crate) fn keep_thread(&self, thread: Thread) {
        self.state.lock().threads.push(thread);
    }

    /// Joins all threads of this peer. Concurrent callers all wait until the last thread has ended.
    /// Returns the first panic that the caller must raise again.
    pub(crate) fn join_threads(&self) -> Option<Panic> {
        let threads = {
            let mut state = self.state.lock();
            state.joining += 1;
            std::mem::take(&mut state.threads)
        };
        let panic = threads.into_iter().map(Thread::finish).fold(None, Option::or);
        let mut state = self.state.lock();
        state.joining -= 1;
        self.joined.notify_all();
        while state.joining > 0 {
            self.joined.wait(&mut state);
        }
        panic
    }

    /// Queues `job` for the snapshot thread.
    pub(crate) fn queue_job(&self, job: Job) {
        let mut state = self.state.lock();
        if state.stopped.is_some() {
            drop(state);
            return drop(job);
        }
        state.jobs.push_back(job);
        drop(state);
        self.jobs.notify_all();
    }

    /// Queues `view`, a view of the state machine, for the verifier thread to compute its digest. If an earlier view is
    /// still queued, that one is discarded.
    pub(crate) fn queue_view(&self, view: TakenView) {
        let Ok(mut state) = self.running() else { return };
        let replaced = state.view.replace(view);
        drop(state);
        self.verifier.notify_all();
        drop(replaced);
    }

    /// Sleeps until there is a job, or until the `deadline` if there is one.
    pub(crate) fn take_job(&self, deadline: Option<Instant>) -> Result<Option<Job>, Stopped> {
        self.wait(&self.jobs, |state, now| match (state.jobs.pop_front(), deadline) {
            (job, Some(deadline)) => Due::by(deadline, now, job),
            (None, None) => Due::WhenWoken,
            (job, None) => Due::Now(job),
        })
    }

    /// Lets the snapshot thread sleep for `pause`. Returns false as soon as the peer stops.
    pub(crate) fn pause(&self, pause: Duration) -> bool {
        let until = oarlock_sync::now() + pause;
        self.wait(&self.jobs, |_, now| Due::by(until, now, None::<()>)).is_ok()
    }

    fn running(&self) -> Result<MutexGuard<'_, State>, Stopped> {
        let state = self.state.lock();
        match &state.stopped {
            Some(stopped) => Err(stopped.clone()),
            None => Ok(state),
        }
    }

    /// Ends a step: checks the invariants, and wakes the threads that have something to do.
    fn end_step(&self, state: &mut State) {
        if cfg!(debug_assertions) {
            state.rules.check_invariants();
        }

        let wake = state.rules.take_wake();
        if wake.leader && state.rules.leader().is_some() {
            state.counters.note_leader(state.rules.current_term());
        }

        let woken = [
            (wake.election, &self.election),
            (wake.entries_to_send || state.has_settled_reads(), &self.entries_to_send),
            (wake.log_writer, &self.log_writer),
            (wake.committed, &self.committed),
            (wake.applied, &self.applied),
            (wake.members || wake.leader, &self.members),
            (wake.leader, &self.leader),
            ((wake.verifier || wake.leader) && state.rules.is_verifying(), &self.verifier),
        ];
        for (_, condvar) in woken.into_iter().filter(|(wake, _)| *wake) {
            condvar.notify_all();
        }
    }
}
