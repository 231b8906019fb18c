//! The queue in front of the leader's log.
//!
//! Every request that reaches a peer goes through [`RequestQueue::check`]. That method lets the request run, rejects
//! it, or returns the reason why it must [`Wait`]. Every reason except `WriteInDoubt` can apply to a write. Between its
//! arrival at the leader and its append to the log, a write waits only here, or for the earlier pieces of its own
//! [upload](#uploads). [`RequestQueue::submit`] may also start a key eviction, but does not wait for it.
//!
//! When a reason to wait ends, the responsible code just calls [`RequestQueue::wake`], which checks all waiting
//! requests again in the order of their arrival. The leader watcher thread also calls it every 200 ms. A waiting
//! request does not block the requests behind it.
//!
//! # No attempt of a write waits for longer than a second
//!
//! The leader cannot see whether a client is still connected, and a write that its client has abandoned must not
//! overwrite a newer one. So within [`QUEUE_WAIT_MAX`] the leader replies [`KvReply::Superseded`], which means "not
//! executed; send it again". The sender does so until its deadline, so the client sees no error from this limit. A peer
//! that stops or loses its leadership rejects all waiting requests.
//!
//! The limit applies to each attempt. The longer times on this page (2 s, 5 s) are totals over several attempts.
//!
//! # Writes that are sent back without waiting
//!
//! In these cases a write does not wait here, but its sender retries it until the condition has passed:
//!
//! - The leader's process has resumed from a pause within the last 250 ms, so a call from the network may be stale.
//!   This does not apply to the leader's own front end, which checks its clients' writes for lateness itself.
//! - The write is a slow command from another node, and a reply of at least 64 KiB has not fitted into the leader's
//!   memory for unsent replies to nodes and gateways. The leader *throttles* the sender until a reply of that size
//!   would fit, and the sender's deadline clock is stopped meanwhile.
//! - Raft accepts no commands. During a leadership transfer, that lasts until another peer leads or the transfer times
//!   out (normally after 0.5 s). A leader that is in quarantine, or whose own disk is full while a majority has space,
//!   refuses commands until another peer leads or that condition ends. The first leader of a new cluster refuses them
//!   until the bootstrap is complete.
//! - The write would be the first timestamped entry of its group, and the leader has received no clock reading from
//!   another node for about 2 s. Until then, the write waits in the queue (`Wait::Clock`). Group 1 is an exception: its
//!   leader then uses its own clock instead of rejecting the write.
//! - The sender has omitted the request's metadata.
//!
//! A write is also sent back, without effect, if its entry commits but its timestamp turns out to be from an earlier
//! term.
//!
//! Raft refuses a write as `Busy` if too many entries are waiting to be applied. It refuses a write as `NoSpace` if so
//! many voters have full disks that the others are not a majority. The client then gets an error, unless an earlier
//! attempt may have been executed, in which case the sender retries. A write that has already been appended is not
//! refused, but waits until a majority can store it.
//!
//! # Uploads
//!
//! A request above 8 MiB is an *upload*. It is appended in pieces of 256 KiB, each after the previous one has been
//! applied. After an election, the upload starts again from the beginning. The one-second limit on waiting applies
//! while the request waits for another upload to finish, but not while its own pieces are appended.
//!
//! An upload continues if its client disconnects, and the request is executed with its last piece. A restart is a new
//! attempt, which the sender does not make once the write is late. A front end's upload holds the slow-command slot, so
//! newer writes of Redis clients wait behind it, and it cannot overwrite them. A clerk's short write does not wait.
//!
//! # Slow commands
//!
//! A group executes one request at a time, so a slow request blocks all its clients. A request may therefore run for
//! long only while it holds the [slow-command slot](slots). A group runs one slow command at a time. The slot is
//! unrelated to the front end's memory permits and to the applier's permit for large work.
//!
//! A command normally runs first as a *fast attempt* with a small work budget. If a Redis client's command exceeds that
//! budget, it returns to its front end, which resends it in a batch that [asks for the slot](Batch::takes_slow_slot). Other
//! requests that may be slow, such as a clerk's, have no front end. For those, this queue makes the [fast
//! attempt](Batch::fast_attempt), and then claims the slot itself.
//!
//! A front end's request above about 8 MiB skips the fast attempt, and waits for the slot from the start. It counts as a
//! slow command in every rule on this page.
//!
//! After a slow command, its slot is released only when the requests that waited behind the command have been served. A
//! short command therefore waits for at most one slow command, however many clients send slow ones. The slot is also
//! kept until the writes that timed out in the queue have had time to be retried. If the command has caused key expiry
//! to pause, the slot is kept until expiry resumes.
//!
//! A node has one slow-command slot for every two cores (at least one), and each group always uses the same slot. So a
//! slow command may also have to wait for a slow command of another group. It waits for at most 5 s behind each such
//! command, and then runs concurrently with it.
//!
//! A request keeps its place in the line for the slot across retries, even if its front end resends it with a new
//! request id. It is refused as `Busy` if 200 requests are already waiting, or if it would wait for more than 1 to 1.5
//! s behind runaway scripts, which run until a limit aborts them.

mod line;
pub(crate) mod slots;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::{Answer, Batch, OpError};
use oarlock_raft::EntryId;
use parking_lot::Mutex;

use self::line::ClaimState;
use self::slots::{SlotClaim, Slots};
use crate::service::executor::Executor;
use crate::service::in_doubt::{READ_WAIT_MAX, WritesInDoubt};
use crate::service::messages::{KvReply, REQUEST_BYTES_MAX};
use crate::service::request::{RequestOutcome, Scheduling, ServiceRequest};
use crate::service::timekeeper::NoTimestamp;
use crate::service::timing::{QUEUE_WAIT_MAX, TICK};

/// The reasons why a request waits in the queue. Each variant also says what ends the wait. In any case, the wait ends
/// at the call's [deadline](Call::deadline).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// The group is below the oldest served level, or is new and must execute its first request at the highest level.
    /// Ends when the level thread has raised the level as far as it can. After a raise, the request also waits until the
    /// size limits have been applied, for at most 0.5 s.
    FeatureLevel,
    /// A new leader has not yet applied all entries of earlier leaders, and one of them is a slow command. Ends when a
    /// read barrier (an empty linearizable read) confirms that they are applied. This is unrelated to the front end's
    /// `CatchUp`, in which a subscriber waits for the change feed.
    CatchUp,
    /// A slow command of this group is running. If the write were appended now, its timestamp would be stale by the
    /// time it executes, and a lock that it takes could already be expired. Ends when the slow command is answered.
    SlowCommand,
    /// The request is itself a slow command, and another request holds the slow-command slot. Ends when the slot is
    /// released. The request then either gets the slot, keeps waiting, or is [rejected](line) because it would wait too
    /// long behind runaway scripts.
    Slot,
    /// The request must be appended in several pieces (an *upload*), and another upload is in progress. The state
    /// machine can hold the pieces of only one request. Ends when the other upload is answered.
    Upload,
    /// Applies only to reads. A write that may touch the same keys is [in doubt](WritesInDoubt): it has been in the log
    /// for a long time without being committed. Ends at the first periodic check after that write is committed.
    WriteInDoubt,
    /// The request needs a timestamp (it uses the time, any key has a TTL, the log is archived, or there are several
    /// groups), and a new leader has not yet received enough clock readings from the other nodes. Ends when the clock
    /// thread has those readings, or after about 0.5 s. For a group's first timestamp, the leader waits for up to about
    /// 2 s.
    Clock,
}

/// The result of [`RequestQueue::check`].
enum Verdict {
    /// Execute the request at once, with this timestamp.
    Run(Option<Timestamp>),
    Wait(Wait),
    Reject(KvReply),
}

type Done = Box<dyn FnOnce(KvReply) + Send>;

/// A request at the leader, and the callback for its reply.
struct Call {
    request: Arc<ServiceRequest>,
    done: Done,
    /// See [`KvCall::lacks_metadata`](super::messages::KvCall::lacks_metadata).
    lacks_metadata: bool,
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
            lacks_metadata: false,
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

    fn scheduling(&self) -> Scheduling {
        if self.has_failed_fast_attempt || self.claim.is_some() {
            return Scheduling::Slot;
        }
        self.request.scheduling()
    }
}

/// The queue of one group's peer.
pub(crate) struct RequestQueue {
    pub(crate) executor: Executor,
    pub(crate) slots: Arc<Slots>,
    /// The index of the group, counted from 0, so group 1 has the index 0.
    pub(crate) group: u64,
    in_doubt: WritesInDoubt,
    is_catching_up: AtomicBool,
    is_uploading: AtomicBool,
    /// Counts the calls of [`wake`](Self::wake). If the count changes while a thread is checking requests, a reason to
    /// wait may just have ended, so the thread must check them again.
    wakes: AtomicU64,
    /// While this lock is held, do not run a callback, drop a `SlotClaim` or acquire another lock.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The waiting requests, oldest first. While `wake` checks them, it has moved them out of this list.
    waiting: Vec<Call>,
    /// Only one thread checks the waiting requests at a time, so a callback that wakes the queue does not recurse.
    is_checking: bool,
    /// The slow-command slot of a command that has finished. It is kept here until the requests that waited behind that
    /// command have been served.
    used_slot: Option<SlotClaim>,
    /// Whether the finished slow command has caused key expiry to pause. If so, `used_slot` is kept until expiry
    /// resumes, so that the next slow command cannot extend the pause.
    is_slot_resting: bool,
    /// `used_slot` is kept at least until this time. Writes that timed out behind the slow command should have been
    /// retried by then, so they run before the next slow command.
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
        lacks_metadata: bool,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        self.executor.evictor.evict_if_due();
        self.admit(Call { lacks_metadata, ..Call::new(request, Box::new(done)) });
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

        if call.lacks_metadata {
            let outcome = RequestOutcome::LevelIsHigher(level_manager.level.get());
            return Verdict::Reject(KvReply::Answers(outcome.into()));
        }

        if is_read && self.in_doubt.holds(request, &mut call.awaited_write, now) {
            // A slow read may have claimed the slot already. Holding it unused would block other groups' slow commands.
            call.claim = None;
            return Verdict::Wait(Wait::WriteInDoubt);
        }

        // Only a front end's write, which is a batch, waits here for a slow command to end. A clerk's write skips this
        // wait, because a clerk has its own deadline and keeps resending the write.
        let scheduling = call.scheduling();
        let is_batched_write = !is_read && request.batch.is_some();
        if scheduling == Scheduling::AtOnce && is_batched_write {
            if workload.has_slow_request() {
                return Verdict::Wait(Wait::SlowCommand);
            }
            if workload.commands.running().is_some() {
                return Verdict::Wait(Wait::CatchUp);
            }
        }

        if scheduling == Scheduling::Slot {
            // Check for leadership before claiming the slot. The slot is shared with this node's other groups, so a
            // follower could reply `Busy` although its own group's leader is idle.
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
        if !request.needs_time() && (is_read || !timekeeper.must_timestamp(request.ops())) {
            return Verdict::Run(None);
        }
        match self.executor.leader_term().map(|term| timekeeper.timestamp(term)) {
            Ok(Ok(timestamp)) => Verdict::Run(Some(timestamp)),
            Ok(Err(NoTimestamp::NotYet)) => Verdict::Wait(Wait::Clock),
            Ok(Err(NoTimestamp::NoOtherClock)) => {
                Verdict::Reject(KvReply::NotLeader { leader: None })
            }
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

    /// Checks `call`, and runs it, rejects it or times it out. Returns the call if it must keep waiting.
    fn advance(self: &Arc<Self>, mut call: Call, now: Instant) -> Option<Call> {
        if now > call.deadline() {
            self.time_out(call, now);
            return None;
        }

        let reason = match self.check(&mut call, now) {
            Verdict::Run(timestamp) => {
                call = self.run(call, timestamp)?;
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

    /// Tells the sender of `call` to retry, because the call has waited too long. The retry does not lose its position:
    /// its place in the line for the slow-command slot is kept, and a write that waited behind a slow command gets time
    /// to return before the next slow command starts.
    fn time_out(&self, call: Call, now: Instant) {
        if call.waits_for == Some(Wait::SlowCommand) {
            self.state.lock().retries_due_at = Some(now + TICK / 2);
        }
        if let Some(claim) = call.claim {
            claim.keep_place();
        }
        (call.done)(KvReply::Superseded);
    }

    /// Serves `call` if it is a read, and otherwise appends it to the log. Returns the call unexecuted if it turns out
    /// to be too large for one log entry while another such request is being appended.
    fn run(self: &Arc<Self>, mut call: Call, timestamp: Option<Timestamp>) -> Option<Call> {
        if let Err(refusal) = self.executor.check_shard_command(&call.request) {
            (call.done)(refusal);
            return None;
        }

        let is_fast_attempt = call.scheduling() == Scheduling::FastAttempt;
        let fast_attempt = is_fast_attempt.then(|| Arc::new(call.request.to_fast_attempt()));
        let attempt = Arc::clone(fast_attempt.as_ref().unwrap_or(&call.request));
        let entry = (!attempt.is_read())
            .then(|| attempt.encode_with_timestamp(timestamp.or(attempt.timestamp)));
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
            Some(entry) => self.executor.append(&attempt, entry, timestamp, done),
            None => self.executor.read(&attempt, timestamp, done),
        }
        None
    }

    /// Wraps `done` for the fast `attempt` of `request`. If that attempt exceeds its work budget, the wrapper queues
    /// `request` again as a slow command instead of calling `done`.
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
                KvReply::Answers(answers) => {
                    Batch::fast_attempt().is_postponed_fast_attempt(answers)
                }
                // A fast attempt adds metadata to the request. The request may fit into a log entry without it, so
                // retry it as a slow command.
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

    /// Wraps `done` for a request that holds the slow-command `slot`. When the request finishes, the wrapper wakes the
    /// requests that are in [`Wait::SlowCommand`].
    fn after_slow_command(self: &Arc<Self>, mut slot: SlotClaim, done: Done) -> Done {
        let queue = Arc::downgrade(self);
        let overruns = self.executor.workload.commands.overruns();
        Box::new(move |reply| {
            let Some(queue) = queue.upgrade() else { return done(reply) };
            let workload = &queue.executor.workload;

            // A use of the slot is *wasted* if a limit has aborted the command, and waiting slow commands may then be
            // refused.
            let is_wasted = workload.commands.overruns() != overruns;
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

    /// Releases the slot of the finished slow command, which ends [`Wait::Slot`] for the next one. Does nothing while
    /// the slot must still be kept, because key expiry is paused or retries of writes are expected.
    fn release_used_slot(&self) {
        let mut state = self.state.lock();
        let expects_retries = state.retries_due_at.is_some_and(|at| Instant::now() < at);
        if (state.is_slot_resting || expects_retries) && !state.is_closed {
            return;
        }
        let slot = state.used_slot.take();
        drop(state);

        // Release the slot from the callback of an empty read. Reads are served in order, so all reads that have waited
        // behind the slow command are served first.
        self.executor.replicated.read_with(move |_| drop(slot));
    }

    /// Starts a read barrier, unless one is in progress. The barrier is an empty linearizable read, which completes
    /// once all entries of earlier leaders are applied. That ends [`Wait::CatchUp`].
    fn catch_up(self: &Arc<Self>) {
        if self.is_catching_up.swap(true, Ordering::SeqCst) {
            return;
        }
        let queue = Arc::downgrade(self);
        self.executor.replicated.read_with(move |machine| {
            let Some(queue) = queue.upgrade() else { return };
            queue.is_catching_up.store(false, Ordering::SeqCst);
            // Wake the queue only on success. A barrier can fail immediately, and waking would then start the next one
            // in a tight loop. After a failure, the next periodic check starts a new barrier.
            if machine.is_ok() {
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

    /// Tells the queue that key expiry has resumed after a slow command. The next periodic check then releases that
    /// command's slot.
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
