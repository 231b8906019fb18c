//! The queue in front of the leader's log.
//!
//! Every request that reaches a peer goes through [`RequestQueue::check`], which lets it run, rejects it, or names the
//! reason why it must [`Wait`]. A write waits nowhere else between its arrival at the leader and its append. All reasons
//! except `WriteInDoubt` apply to writes. The code that ends a wait only calls [`RequestQueue::wake`], which checks all
//! waiting requests again, in the order of their arrival. The leader watcher does so on each of its ticks too. A request
//! that must wait does not hold up the requests behind it.
//!
//! # No attempt of a write waits for longer than a second
//!
//! The leader cannot see whether a client is still connected, and a write that its client has abandoned must not
//! overwrite a newer one. So within [`QUEUE_WAIT_MAX`] the leader replies [`KvReply::Superseded`], which means "not
//! executed; send it again". The sender does so until its deadline, so the client sees no error from this limit. A peer
//! that stops or loses its leadership rejects all waiting requests.
//!
//! # Writes that are sent back without waiting
//!
//! In these cases a write does not wait here, but its sender retries it until the condition has passed:
//!
//! - The leader's process has resumed from a pause within the last 250 ms, so a call from the network may be stale.
//! - Raft accepts no commands, because the leader is transferring its leadership, or is about to give it up because it is
//!   in quarantine or its own disk is full. That ends when another peer leads, or when the transfer times out.
//! - The write needs the first timestamp of a group other than the first, and the leader has heard no other node's
//!   clock for about 2 s. Until then it waits in the queue. The first group uses its own clock after that time.
//! - The request needs a feature level that the first group has and this group is about to reach, or its sender has
//!   assumed a lower level than this group has.
//!
//! A write is also sent back, without effect, if its entry commits but its timestamp turns out to be from an earlier
//! term.
//!
//! If too many entries are waiting to be applied, Raft refuses the write as `Busy`. If the voters with full disks leave
//! no majority, it refuses the write as `NoSpace`. The client then gets an error, unless an earlier attempt may have
//! been executed, in which case the sender retries. A write that has already been appended is not refused, but waits
//! until a majority can store it.
//!
//! # Uploads
//!
//! A request above 8 MiB is an *upload*. It is appended in pieces of 256 KiB, each after the previous one has been applied,
//! and starts again after an election. The limit of one second covers only the wait for another upload, not its own pieces.
//!
//! # Slow commands
//!
//! All clients of a group wait while it executes a request. So a request may work for long only while it holds a
//! [slow-command slot](slots), and a group holds one slot at a time. A command first runs as a fast attempt with a
//! small budget. If a Redis client's command exceeds that, it returns to its front end, which sends it again in a batch
//! that [asks for the slot](Batch::takes_turn). For any other request that may be slow, such as a clerk's, this queue
//! makes the [fast attempt](Batch::trial) and then claims the slot itself. Some names in the code call a use of the
//! slot a *turn*, a fast attempt a *trial*, a timestamp a *stamp*, and request metadata a *note*.
//!
//! The slot is released only after the requests that waited behind its command have been served. A short command
//! therefore waits for at most one slow command, however many clients send slow ones. The next slow command also waits for
//! the retries of writes that were sent back, and for the end of the pause of key expiry that a long command causes.
//!
//! A node has one slow-command slot for every two cores (at least one), and each group always uses the same one. So a
//! slow command may also wait for that of another group. It waits for at most 5 s behind each such command, and then
//! runs concurrently with it. A request keeps its place in the line across retries. It is refused as `Busy` if 200 are
//! waiting, or if it would wait too long behind scripts that run until their limit.

mod line;
pub(crate) mod slots;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::{Answer, Batch, Level, OpError};
use oarlock_raft::EntryId;
use parking_lot::Mutex;

use self::line::ClaimState;
use self::slots::{SlotClaim, Slots};
use crate::service::executor::Executor;
use crate::service::in_doubt::{READ_WAIT_MAX, WritesInDoubt};
use crate::service::maintenance::Maintenance;
use crate::service::messages::{KvReply, REQUEST_BYTES_MAX};
use crate::service::request::{RequestOutcome, Scheduling, ServiceRequest};
use crate::service::timekeeper::NoStamp;
use crate::service::timing::{QUEUE_WAIT_MAX, TICK};

/// Why a request waits, and what ends the wait before its [deadline](Call::deadline) does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// The leader may be about to raise the feature level, and a new store must execute its first request at the
    /// highest level. Ends when the level thread has asked the members, and has raised the level if they agree.
    FeatureLevel,
    /// A new leader has not applied all entries of earlier leaders. They may raise the feature level, on which this
    /// request depends, or may be a slow command. Ends when a read barrier has passed those entries.
    CatchUp,
    /// A slow command of this group is under way. In the log behind it, a write's timestamp would be stale when the
    /// write executes, so that a lock could expire before it is granted. Ends when that command is answered.
    SlowCommand,
    /// The request is slow itself, and another request holds the slot. Ends when that slot is released, which also
    /// [rejects](line) a backlog behind endless scripts.
    Slot,
    /// The request needs several log entries, and the state holds the pieces of only one such request. Ends when
    /// the upload that is under way is answered.
    Upload,
    /// Reads only: a write that may touch the same keys is [in doubt](WritesInDoubt). Ends on the first tick that finds
    /// that write committed.
    WriteInDoubt,
    /// The request needs a timestamp, and a new leader has not heard enough of the other nodes' clocks. Ends when the
    /// clock thread has their answers, or gives up on them.
    Clock,
}

/// The result of [`RequestQueue::check`].
enum Verdict {
    /// Execute the request at once, with this timestamp.
    Run(Option<Stamp>),
    Wait(Wait),
    Reject(KvReply),
}

type Done = Box<dyn FnOnce(KvReply) + Send>;

/// A request at the leader, and the callback for its reply.
struct Call {
    request: Arc<ServiceRequest>,
    done: Done,
    /// The feature level that the sender assumed, if it has left metadata out of the request because of that.
    assumed_level: Option<Level>,
    arrived_at: Instant,
    waits_for: Option<Wait>,
    /// The last write in doubt that a read waits for.
    awaited_write: Option<EntryId>,
    has_failed_fast_attempt: bool,
    /// Whether the request has turned out to be too long for one log entry.
    needs_upload: bool,
    claim: Option<SlotClaim>,
}

impl Call {
    fn new(request: Arc<ServiceRequest>, done: Done) -> Self {
        Self {
            request,
            done,
            assumed_level: None,
            arrived_at: Instant::now(),
            waits_for: None,
            awaited_write: None,
            has_failed_fast_attempt: false,
            needs_upload: false,
            claim: None,
        }
    }

    /// When the call is sent back to its sender if it is still waiting.
    fn deadline(&self) -> Instant {
        self.arrived_at + self.awaited_write.map_or(QUEUE_WAIT_MAX, |_| READ_WAIT_MAX)
    }

    fn scheduling(&self, level: Level) -> Scheduling {
        if self.has_failed_fast_attempt || self.claim.is_some() {
            return Scheduling::Slot;
        }
        self.request.scheduling(level)
    }
}

/// The queue of one group's peer.
pub(crate) struct RequestQueue {
    pub(crate) executor: Executor,
    pub(crate) slots: Arc<Slots>,
    /// The number of the group, or 0 for the first.
    pub(crate) group: u64,
    in_doubt: WritesInDoubt,
    /// The last term in which a read barrier has passed at this peer.
    caught_up_in: AtomicU64,
    is_catching_up: AtomicBool,
    is_uploading: AtomicBool,
    /// Counts the calls of [`wake`](Self::wake). A change tells a thread that its verdicts may be outdated.
    wakes: AtomicU64,
    /// No callback runs, no claim is dropped and no other lock is taken under this one.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Oldest first. The thread that checks them has taken them out meanwhile.
    waiting: Vec<Call>,
    /// Only one thread checks the waiting requests at a time, so a callback that wakes the queue does not recurse.
    is_checking: bool,
    /// The slot of a command that is answered, until the requests behind that command have been served.
    used_slot: Option<SlotClaim>,
    /// That command has paused expiry. Its slot is kept until the pause is over, so that no other command extends it.
    is_slot_resting: bool,
    /// The slot is also kept until this time, by which the writes that timed out behind its command are back.
    retries_due_at: Option<Instant>,
    is_closed: bool,
}

impl RequestQueue {
    pub(crate) fn new(
        executor: Executor,
        in_doubt: WritesInDoubt,
        slots: Arc<Slots>,
        group: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            executor,
            slots,
            group,
            in_doubt,
            caught_up_in: 0.into(),
            is_catching_up: false.into(),
            is_uploading: false.into(),
            wakes: 0.into(),
            state: Mutex::default(),
        })
    }

    /// Executes `request` as soon as it may run. `done` runs once, possibly on the applier, and must not block.
    ///
    /// For a read, the caller must keep a reference to `request`. Dropping it cancels the read.
    pub(crate) fn submit(
        self: &Arc<Self>,
        request: Arc<ServiceRequest>,
        assumed_level: Option<Level>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        self.executor.evictor.evict_if_due();
        self.admit(Call { assumed_level, ..Call::new(request, Box::new(done)) });
    }

    /// Decides whether `call` may run now.
    fn check(self: &Arc<Self>, call: &mut Call, now: Instant) -> Verdict {
        let Executor { level_manager, workload, timekeeper, .. } = &self.executor;
        let request = &*call.request;
        let is_read = request.is_read();

        if request.has_raise() {
            let answers = vec![Answer::Error(OpError::LeaderOnly); request.list_len()];
            return Verdict::Reject(KvReply::Answers(answers.into()));
        }

        if level_manager.holds_requests() {
            return Verdict::Wait(Wait::FeatureLevel);
        }

        // Metadata that the known feature level cannot store is left out of a request. But entries of earlier leaders
        // may have raised the level, so a new leader applies those before it accepts such a request.
        let lacks_metadata =
            call.assumed_level.is_some() || !(is_read || request.fits(level_manager.known.get()));
        if lacks_metadata && !self.has_caught_up() {
            return Verdict::Wait(Wait::CatchUp);
        }
        let level = level_manager.known.get();
        if call.assumed_level.is_some_and(|assumed| assumed < level)
            && !NodeMistake::GoesByOwnLevel.is_made()
        {
            return Verdict::Reject(KvReply::Answers(RequestOutcome::LevelIsHigher(level).into()));
        }

        if is_read && self.in_doubt.holds(request, &mut call.awaited_write, now) {
            // A slow read may have claimed the slot already. Holding it unused would block other groups' slow commands.
            call.claim = None;
            return Verdict::Wait(Wait::WriteInDoubt);
        }

        // A clerk's write, which is no batch, does not wait: the clerk has its own deadline, and keeps resending it.
        let scheduling = call.scheduling(level);
        let is_batched_write = !is_read && request.batch.is_some();
        if scheduling == Scheduling::AtOnce && is_batched_write && level >= Maintenance::LEVEL {
            if workload.has_slow_request() {
                return Verdict::Wait(Wait::SlowCommand);
            }
            if workload.commands.running().is_some() {
                return Verdict::Wait(Wait::CatchUp);
            }
        }

        if scheduling == Scheduling::Slot {
            // The slot is shared with other groups, so a follower's claim could be refused although its leader is idle.
            if let Err(not_leader) = self.executor.leader_term() {
                return Verdict::Reject(not_leader);
            }
            match call.claim.get_or_insert_with(|| self.claim_slot(request)).state() {
                ClaimState::Granted { .. } => {}
                ClaimState::Refused => return Verdict::Reject(KvReply::Busy),
                ClaimState::Waiting | ClaimState::Away { .. } => return Verdict::Wait(Wait::Slot),
            }
        }

        if call.needs_upload && self.is_uploading() {
            return Verdict::Wait(Wait::Upload);
        }

        // The timestamp comes last, so that it is the time of the append.
        if !request.needs_time() && (is_read || !timekeeper.must_stamp(request.ops())) {
            return Verdict::Run(None);
        }
        match self.executor.leader_term().map(|term| timekeeper.stamp(term)) {
            Ok(Ok(stamp)) => Verdict::Run(Some(stamp)),
            Ok(Err(NoStamp::NotYet)) => Verdict::Wait(Wait::Clock),
            Ok(Err(NoStamp::NoOtherClock)) => Verdict::Reject(KvReply::NotLeader { leader: None }),
            Err(not_leader) => Verdict::Reject(not_leader),
        }
    }

    /// Claims this group's slot. If the claim must wait, the queue is woken when it is granted or refused.
    fn claim_slot(self: &Arc<Self>, request: &ServiceRequest) -> SlotClaim {
        let queue = Arc::downgrade(self);
        let wake = Box::new(move || queue.upgrade().iter().for_each(Self::wake));
        self.slots.claim(self.group, request, Arc::clone(&self.executor.workload.claims), wake)
    }

    /// Checks a new call, and queues it if it must wait.
    fn admit(self: &Arc<Self>, call: Call) {
        let wakes = self.wakes.load(Ordering::SeqCst);
        let now = call.arrived_at;
        let Some(call) = self.advance(call, now) else { return };

        self.state.lock().waiting.push(call);
        if self.wakes.load(Ordering::SeqCst) != wakes {
            self.wake();
        }
    }

    /// Checks all waiting requests again. Call it under no lock.
    pub(crate) fn wake(self: &Arc<Self>) {
        self.wakes.fetch_add(1, Ordering::SeqCst);
        if mem::replace(&mut self.state.lock().is_checking, true) {
            return;
        }

        loop {
            let wakes = self.wakes.load(Ordering::SeqCst);
            let mut state = self.state.lock();
            let calls = mem::take(&mut state.waiting);
            let was_slot_used = state.used_slot.is_some();
            drop(state);

            let advance = |call| self.advance(call, Instant::now());
            let still_waiting: Vec<Call> = calls.into_iter().filter_map(advance).collect();
            if was_slot_used {
                self.release_used_slot();
            }

            let mut state = self.state.lock();
            state.waiting.splice(..0, still_waiting);
            if self.wakes.load(Ordering::SeqCst) == wakes {
                state.is_checking = false;
                return;
            }
        }
    }

    /// Runs, rejects or times out `call`. Returns it if it must go on waiting.
    fn advance(self: &Arc<Self>, mut call: Call, now: Instant) -> Option<Call> {
        if now > call.deadline() {
            self.time_out(call, now);
            return None;
        }

        let reason = match self.check(&mut call, now) {
            Verdict::Run(stamp) => {
                call = self.run(call, stamp)?;
                Wait::Upload
            }
            Verdict::Wait(reason) => reason,
            Verdict::Reject(reply) => {
                (call.done)(reply);
                return None;
            }
        };
        call.waits_for = Some(reason);

        let is_closed = self.state.lock().is_closed;
        if is_closed {
            (call.done)(KvReply::Stopped { may_have_taken_effect: false });
        } else if let Err(not_leader) = self.executor.leader_term() {
            (call.done)(not_leader);
        } else if now + TICK > call.deadline() {
            // The next tick would come too late.
            self.time_out(call, now);
        } else {
            if reason == Wait::CatchUp {
                self.catch_up();
            }
            return Some(call);
        }
        None
    }

    /// Sends `call` back to its sender, and sees to it that a retry is not put at a disadvantage.
    fn time_out(&self, call: Call, now: Instant) {
        if call.waits_for == Some(Wait::SlowCommand) {
            self.state.lock().retries_due_at = Some(now + TICK / 2);
        }
        if let Some(claim) = call.claim {
            claim.keep_place();
        }
        (call.done)(KvReply::Superseded);
    }

    /// Serves `call` as a read, or appends it. Returns it if it turns out to need an upload while one is under way.
    fn run(self: &Arc<Self>, mut call: Call, stamp: Option<Stamp>) -> Option<Call> {
        let level = self.executor.level_manager.known.get();
        if let Err(refusal) = self.executor.fit_to_level(&mut call.request, level) {
            (call.done)(refusal);
            return None;
        }

        let is_fast_attempt = call.scheduling(level) == Scheduling::FastAttempt;
        let fast_attempt = is_fast_attempt.then(|| Arc::new(call.request.to_trial()));
        let attempt = Arc::clone(fast_attempt.as_ref().unwrap_or(&call.request));
        let entry = (!attempt.is_read()).then(|| attempt.encode_stamped(stamp.or(attempt.stamp)));
        call.needs_upload = matches!(&entry, Some(Ok(bytes)) if bytes.len() > REQUEST_BYTES_MAX);
        if call.needs_upload && self.is_uploading.swap(true, Ordering::SeqCst) {
            return Some(call);
        }

        let mut done = call.done;
        if let Some(fast_attempt) = fast_attempt {
            done = self.after_fast_attempt(fast_attempt, call.request, done);
        }
        if let Some(slot) = call.claim {
            self.executor.workload.set_slow_request(true);
            done = self.after_slow_command(slot, done);
        }
        if call.needs_upload {
            done = self.after_upload(done);
        }

        match entry {
            Some(entry) => self.executor.append(&attempt, entry, stamp, done),
            None => self.executor.read(&attempt, stamp, done),
        }
        None
    }

    /// The callback of a fast `attempt`. If that exceeds its budget, `request` arrives again, and asks for a slot.
    fn after_fast_attempt(
        self: &Arc<Self>,
        attempt: Arc<ServiceRequest>,
        request: Arc<ServiceRequest>,
        done: Done,
    ) -> Done {
        let queue = Arc::downgrade(self);
        let pending_read = attempt.is_read().then_some(attempt);
        Box::new(move |reply| {
            drop(pending_read);
            let needs_slot = match &reply {
                KvReply::Answers(answers) => Batch::trial().is_postponed_trial(answers),
                // The request may fit into an entry without the metadata of a fast attempt.
                KvReply::TooLarge => true,
                _ => false,
            };
            match (needs_slot, queue.upgrade()) {
                (false, _) => done(reply),
                (true, Some(queue)) => {
                    queue.admit(Call { has_failed_fast_attempt: true, ..Call::new(request, done) });
                }
                (true, None) => done(KvReply::Stopped { may_have_taken_effect: false }),
            }
        })
    }

    /// The callback of a request that holds `slot`. It ends [`Wait::SlowCommand`].
    fn after_slow_command(self: &Arc<Self>, mut slot: SlotClaim, done: Done) -> Done {
        let queue = Arc::downgrade(self);
        let overruns = self.executor.workload.commands.overruns();
        Box::new(move |reply| {
            let Some(queue) = queue.upgrade() else { return done(reply) };
            let Executor { workload, level_manager, .. } = &queue.executor;

            // Below `Maintenance::LEVEL`, some nodes' requests may not wait for a slow command. Every use of the slot
            // then counts as wasted, so that the backlog of slow commands stays short.
            let is_wasted = workload.commands.overruns() != overruns
                || level_manager.level.get() < Maintenance::LEVEL;
            let counted = slot.finish(is_wasted);
            workload.set_slow_request(false);

            let mut state = queue.state.lock();
            state.used_slot = Some(slot);
            state.is_slot_resting = workload.has_noted_stall.swap(false, Ordering::Relaxed);
            drop(state);

            queue.wake();
            done(reply);
            drop(counted);
        })
    }

    /// The callback of an upload. It ends [`Wait::Upload`].
    fn after_upload(self: &Arc<Self>, done: Done) -> Done {
        let queue = Arc::downgrade(self);
        Box::new(move |reply| {
            done(reply);
            if let Some(queue) = queue.upgrade() {
                queue.is_uploading.store(false, Ordering::SeqCst);
                queue.wake();
            }
        })
    }

    /// Ends [`Wait::Slot`] for the next slow request, unless the slot must be kept a little longer.
    fn release_used_slot(&self) {
        let mut state = self.state.lock();
        let expects_retries = state.retries_due_at.is_some_and(|at| Instant::now() < at);
        if (state.is_slot_resting || expects_retries) && !state.is_closed {
            return;
        }
        let slot = state.used_slot.take();
        drop(state);

        // Reads are served in order, so all reads that have waited for the slow command come before this one.
        self.executor.replicated.read_with(move |_| drop(slot));
    }

    /// Whether this peer leads, and has applied the entries of all earlier terms.
    fn has_caught_up(&self) -> bool {
        self.executor.leader_term() == Ok(self.caught_up_in.load(Ordering::Acquire))
    }

    /// Begins the read barrier that ends [`Wait::CatchUp`], unless one is under way.
    fn catch_up(self: &Arc<Self>) {
        if self.is_catching_up.swap(true, Ordering::SeqCst) {
            return;
        }
        let (term, _) = self.executor.replicated.leader();
        let queue = Arc::downgrade(self);
        self.executor.replicated.read_with(move |machine| {
            let Some(queue) = queue.upgrade() else { return };
            queue.is_catching_up.store(false, Ordering::SeqCst);
            // A barrier can fail at once, so after a failure the next one is left to the next tick.
            if machine.is_ok() {
                queue.caught_up_in.store(term, Ordering::Release);
                queue.wake();
            }
        });
    }

    /// The leader watcher calls this once per [`TICK`], and whenever the leader changes.
    pub(super) fn tick(self: &Arc<Self>) {
        self.slots.tick(self.group);
        self.wake();
    }

    pub(super) fn is_uploading(&self) -> bool {
        self.is_uploading.load(Ordering::SeqCst)
    }

    pub(super) fn is_slot_resting(&self) -> bool {
        self.state.lock().is_slot_resting
    }

    /// Tells the queue that the pause of expiry is over. The next tick releases the slot.
    pub(super) fn end_rest(&self) {
        self.state.lock().is_slot_resting = false;
    }

    /// Rejects all requests that wait, or would wait from now on.
    pub(super) fn close(self: &Arc<Self>) {
        self.state.lock().is_closed = true;
        self.wake();
    }
}

#[cfg(test)]
mod tests;
