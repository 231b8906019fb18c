//! Makes one attempt to execute a request: at this peer if it leads, or else at the leader. Nothing
//! here blocks or retries.

use std::collections::BTreeMap;
use std::convert::identity;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::eviction::Chooser;
use oarlock_keyspace::{Answer, Answers, Batch, Level, OpError, SizeLimits};
use oarlock_raft::{HealthIssue, PeerId, Raft, ReadError, Replicated, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, End, promise};
use oarlock_sessions::table::Refused;
use oarlock_sync::large_work::TRANSFER_BYTES_MIN;
use parking_lot::Mutex;

use crate::heartbeat::Heartbeat;
use crate::listeners::Listeners;
use crate::listeners::journal::Journal;
use crate::machine::sharded::CommandCheck;
use crate::machine::{
    ApplyResult, Gauges, KeyCounts, KvMachine, PublishedLevel, PublishedSettings,
};
use crate::service::capacity::{CapacityKeeper, Recorded};
use crate::service::level::keeper::LevelKeeper;
use crate::service::maintenance::Maintenance;
use crate::service::messages::{KV_LONG_REQUEST, KvCall, KvReply, QueuedCall, REQUEST_BYTES_MAX};
use crate::service::pauses::Pauses;
use crate::service::request::{Action, RequestOutcome, Scheduling, ServiceRequest};
use crate::service::step::SharedStep;
use crate::service::timekeeper::Timekeeper;
use crate::service::turns::gate::Gate;
use crate::service::turns::lane::{Lanes, Turn};
use crate::service::uploads::Uploads;
use crate::service::workload::{Workload, WorkloadWatch};
use crate::status::NodeStatus;

/// A request's encoding may be this many times as long as the commands that its client has sent.
const ENCODING_FACTOR: usize = 2;

/// A clerk that has waited this long for a turn has sent its request again.
const CLERK_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long the first requests of a level wait for the limits that come with it.
const FIRST_LIMITS_WAIT_MAX: Duration = Duration::from_millis(500);

/// A reply takes twice its length while it is decoded. So a process decodes one long reply at a time, however many
/// leaders send it one. The reply's callback decodes it further, and so runs under this lock too.
static LONG_DECODING: Mutex<()> = Mutex::new(());

/// Where a request goes.
pub(crate) enum Route {
    /// To this peer of the same process, which believes that it leads.
    Here(Arc<Node>),
    /// To the leader behind this end.
    Peer(Arc<dyn End>),
    /// No leader is known, or this peer has no end to it.
    Nowhere,
}

/// Finds the end of the connection to a member.
pub(crate) type EndTo = Box<dyn Fn(PeerId) -> Option<Arc<dyn End>> + Send + Sync>;

/// The local peer of the replicated store, and the state that its service needs.
pub(crate) struct Node {
    pub(crate) me: PeerId,
    pub(crate) replicated: Replicated<KvMachine>,
    pub(crate) end_to: EndTo,
    /// The state machine publishes these four, so that they can be read without waiting for it.
    pub(crate) gauges: Arc<Gauges>,
    pub(crate) key_counts: Arc<Mutex<KeyCounts>>,
    pub(crate) settings: Arc<PublishedSettings>,
    pub(crate) level: Arc<PublishedLevel>,
    pub(crate) level_keeper: Arc<LevelKeeper>,
    /// The last term in which this peer [had caught up](Self::has_caught_up).
    pub(crate) caught_up_in: AtomicU64,
    pub(crate) check_shard_command: CommandCheck,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) is_first_group: bool,
    pub(crate) step: SharedStep,
    pub(crate) pauses: Arc<Pauses>,
    pub(crate) heartbeat: Arc<Heartbeat>,
    /// The leader watcher calls this whenever a new leader is known.
    pub(crate) on_new_leader: OnceLock<Box<dyn Fn() + Send + Sync>>,
    pub(crate) timekeeper: Arc<Timekeeper>,
    pub(crate) lanes: Arc<Lanes>,
    pub(crate) gate: Gate,
    /// A turn that has paused expiry *rests* here until the pause is over, so that no further one prolongs it.
    pub(crate) resting_turn: Mutex<Option<Turn>>,
    /// Absent while a choice of keys to evict is under way.
    pub(crate) idle_chooser: Mutex<Option<Chooser>>,
    pub(crate) workload: Arc<WorkloadWatch>,
    pub(crate) uploads: Arc<Uploads>,
    pub(crate) capacity: Arc<CapacityKeeper>,
    /// The number of the group, or 0 for the first.
    pub(crate) group: u64,
    /// The `host:port` at which each member serves clients, as far as this node has been told.
    pub(crate) client_addrs: Mutex<BTreeMap<PeerId, String>>,
    /// Why the node may not bootstrap. Raft only knows that it may not.
    pub(crate) objection_to_bootstrap: Option<String>,
}

impl Node {
    /// Where requests go if `leader` leads.
    pub(crate) fn route_to(self: &Arc<Self>, leader: Option<PeerId>) -> Route {
        match leader {
            Some(leader) if leader == self.me => Route::Here(Arc::clone(self)),
            Some(leader) => (self.end_to)(leader).map_or(Route::Nowhere, Route::Peer),
            None => Route::Nowhere,
        }
    }

    /// Executes `request` at this peer, if it leads. `done` runs once, possibly on the applier, and
    /// must not block.
    ///
    /// For a read, the caller must keep a reference to `request`. Dropping it cancels the read.
    pub(crate) fn execute_here(
        self: &Arc<Self>,
        request: Arc<ServiceRequest>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        if request.has_raise() {
            let answers = vec![Answer::Error(OpError::LeaderOnly); request.list_len()];
            return done(KvReply::Answers(answers.into()));
        }

        if !self.level_keeper.delays_requests() {
            return self.execute_now(request, done);
        }
        let (_, leader) = self.replicated.leader();
        if leader != Some(self.me) {
            return done(KvReply::NotLeader { leader });
        }
        if let Some((request, done)) = self.level_keeper.delay((request, Box::new(done))) {
            self.execute_now(request, done);
        }
    }

    /// The body of the level thread: see [`LevelKeeper::run`].
    pub(crate) fn keep_level(self: &Arc<Self>, was_empty: bool) {
        let resume = |(request, done): QueuedCall| self.execute_here(request, done);
        self.level_keeper.run(was_empty, &self.replicated, resume, || {
            let deadline = Instant::now() + FIRST_LIMITS_WAIT_MAX;
            for entry in self.due_limits() {
                let (promise, applied) = promise();
                self.append_maintenance(&entry, move || promise.keep(()));
                // If the entry is late or lost, the leader watcher appends it again.
                _ = applied.wait_until(deadline);
            }
        });
    }

    /// The entries by which this leader would bring the limits in step with the members' capacities.
    pub(super) fn due_limits(&self) -> Vec<Maintenance> {
        let settings = self.settings.get();
        let recorded = Recorded {
            member_memory: self.is_first_group.then(|| settings.member_memory()),
            wants_disk_limit: settings.wants_disk_limit(),
            disk_limit: self.capacity.state.disk_limit(),
            state_bytes: self.capacity.state.state_bytes(),
            is_unused: self.level_keeper.is_unused(),
        };
        let (term, _) = self.replicated.leader();
        let members = self.replicated.raft().configuration();
        self.capacity.due_entries((term, self.me), &members, &self.heartbeat, recorded)
    }

    /// Appends `entry`, if this peer leads and its level allows. `done` runs when the entry is applied or has failed.
    pub(super) fn append_maintenance(
        &self,
        entry: &Maintenance,
        done: impl FnOnce() + Send + 'static,
    ) {
        if self.level.get() < Maintenance::LEVEL {
            return done();
        }
        self.replicated.submit_encoded_with(codec::encode(entry), move |_| done());
    }

    /// The limits by which this node takes commands. Until it knows the members' memory it goes by its own, so that
    /// it refuses nothing just after its start. The store checks again.
    pub(crate) fn size_limits(&self) -> SizeLimits {
        let settings = self.settings.get();
        let is_unknown =
            settings.member_memory() == 0 && self.level_keeper.may_reach(Maintenance::LEVEL);
        match is_unknown.then(|| self.capacity.own()).flatten() {
            Some(own) => settings.size_limits_at(own.memory_bytes),
            None => settings.size_limits(),
        }
    }

    /// Whether this peer takes a request of `len` bytes, which are too many for one entry.
    pub(super) fn takes_request_of(&self, len: usize) -> bool {
        let limit = self.size_limits().request_bytes;
        limit > REQUEST_BYTES_MAX && len <= ENCODING_FACTOR * limit
    }

    /// See [`Workload`].
    pub(crate) fn workload(&self) -> Workload {
        let status = self.replicated.status();
        if status.leader == Some(self.me) {
            self.workload.of_leader(&status, self.capacity.state.has_pieces())
        } else {
            Workload::NoService
        }
    }

    /// The body of the clock thread: see [`Timekeeper::run`].
    pub(crate) fn keep_time(&self, first_group: Option<&Raft>) {
        let resume = |(request, done): QueuedCall| self.submit(request, done);
        self.timekeeper.run(self.me, &self.replicated, first_group, resume);
    }

    /// Like [`execute_here`](Self::execute_here), for a request that need not wait for the level.
    fn execute_now(
        self: &Arc<Self>,
        mut request: Arc<ServiceRequest>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        // A member of a lower level could not read an entry that has a later note. A new leader may not
        // have applied the last raise yet, and must not take out notes that the entry's level needs.
        let is_cut_at = |level| !request.fits(level) && !request.is_read();
        if is_cut_at(self.level_keeper.known.get()) && !self.has_caught_up() {
            let done: Box<dyn FnOnce(KvReply) + Send> = Box::new(done);
            return self.catch_up(move |node| match node {
                Ok(node) => node.execute_now(request, done),
                Err(reply) => done(reply),
            });
        }
        let level = self.level_keeper.known.get();
        if is_cut_at(level) {
            Arc::make_mut(&mut request).cut_down_for(level);
        }
        // This group is about to follow the first one to that level. The request comes again.
        if level < Batch::LEVEL_OF_LINKS && request.batch.as_ref().is_some_and(Batch::has_links) {
            return done(KvReply::Superseded);
        }
        // Nor could a member read a later settlement. Those travel alone, and without them a delivery returns.
        if request.ops().iter().any(|op| op.is_settlement_above(level)) {
            let answers = vec![Answer::Error(OpError::LeaderOnly); request.list_len()];
            return done(KvReply::Answers(answers.into()));
        }

        if let Action::CallShard { command, .. } = &request.action
            && !request.is_read()
            && let Err(error) = (self.check_shard_command)(command, level)
        {
            log::warn!(target: "CLNT", "refused a command for this group: {error}");
            return done(KvReply::Answers(vec![Answer::Nil].into()));
        }

        self.evict_if_due();
        match request.scheduling(level) {
            // A clerk has a deadline of its own, and sends its request again and again.
            Scheduling::AtOnce
                if request.batch.is_some() && level >= Maintenance::LEVEL && !request.is_read() =>
            {
                self.pass_gate((request, Box::new(done)));
            }
            Scheduling::AtOnce => self.submit(request, done),
            Scheduling::Trial => self.try_first((request, Box::new(done))),
            Scheduling::Turn => self.ask_for_turn((request, Box::new(done))),
        }
    }

    /// Whether this peer leads, and was seen to have applied the entries of all earlier terms.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.replicated.leader() == (self.caught_up_in.load(Ordering::Acquire), Some(self.me))
    }

    /// Calls `then` once this peer [has caught up](Self::has_caught_up), or with the reply that says why it
    /// cannot. `then` may run on the applier, and must not block.
    pub(crate) fn catch_up(
        self: &Arc<Self>,
        then: impl FnOnce(Result<Arc<Self>, KvReply>) + Send + 'static,
    ) {
        let (term, _) = self.replicated.leader();
        let node = Arc::downgrade(self);
        self.replicated.read_with(move |machine| match (machine, node.upgrade()) {
            (Ok(_), Some(node)) => {
                node.caught_up_in.store(term, Ordering::Release);
                then(Ok(node));
            }
            (Ok(_), None) => then(Err(KvReply::Stopped { may_have_taken_effect: false })),
            (Err(error), _) => then(Err(error.into())),
        });
    }

    /// Appends a write to the log as soon as no long command is in front of it.
    fn pass_gate(self: &Arc<Self>, write: QueuedCall) {
        let Some((request, done)) = self.gate.pass(write) else { return };
        if self.workload.commands.running().is_none() {
            return self.submit(request, done);
        }

        // An earlier leader has appended that command.
        self.catch_up(move |node| match node {
            Ok(node) => node.pass_gate((request, done)),
            Err(reply) => done(reply),
        });
    }

    /// Executes a request as a trial. If that is postponed, the request itself asks for a turn.
    fn try_first(self: &Arc<Self>, (request, done): QueuedCall) {
        let node = Arc::downgrade(self);
        let trial = Arc::new(request.to_trial());
        let pending_read = trial.is_read().then(|| Arc::clone(&trial));
        self.submit(trial, move |reply| {
            drop(pending_read);
            let needs_turn = match &reply {
                KvReply::Answers(answers) => Batch::trial().is_postponed_trial(answers),
                // The request may fit into an entry without the note.
                KvReply::TooLarge => true,
                _ => false,
            };
            match (needs_turn, node.upgrade()) {
                (false, _) => done(reply),
                (true, Some(node)) => node.ask_for_turn((request, done)),
                (true, None) => done(KvReply::Stopped { may_have_taken_effect: false }),
            }
        });
    }

    fn ask_for_turn(self: &Arc<Self>, (request, done): QueuedCall) {
        let (_, leader) = self.replicated.leader();
        if leader != Some(self.me) {
            return done(KvReply::NotLeader { leader });
        }

        let counted = Arc::clone(&self.workload.claims);
        let done: Box<dyn FnOnce(KvReply) + Send> = Box::new(move |reply| {
            done(reply);
            drop(counted);
        });

        let node = Arc::downgrade(self);
        let asked_at = Instant::now();
        let claim = move |turn| match (turn, node.upgrade()) {
            _ if !request.takes_turn() && asked_at.elapsed() > CLERK_WAIT_MAX => {
                done(KvReply::Busy);
            }
            (Some(turn), Some(node)) => node.take_turn((request, done), turn),
            (None, _) => done(KvReply::Busy),
            (_, None) => done(KvReply::Stopped { may_have_taken_effect: false }),
        };
        self.lanes.ask(self.group, Box::new(claim));
    }

    /// Executes a request that has the turn, and then ends the turn.
    fn take_turn(self: &Arc<Self>, (request, done): QueuedCall, turn: Turn) {
        let node = Arc::downgrade(self);
        let overruns = self.workload.commands.overruns();
        self.gate.close();
        self.submit(request, move |reply| {
            let Some(node) = node.upgrade() else { return done(reply) };

            // Below that level there may be nodes that do not wait for long.
            if node.workload.commands.overruns() != overruns
                || node.level.get() < Maintenance::LEVEL
            {
                turn.set_wasted();
            }
            for (write, done) in node.gate.open() {
                node.submit(write, done);
            }
            done(reply);

            if node.workload.has_noted_stall.swap(false, Ordering::Relaxed) {
                *node.resting_turn.lock() = Some(turn);
            } else {
                node.end_turn(turn);
            }
        });
    }

    pub(super) fn end_rest(&self) {
        let Some(turn) = self.resting_turn.lock().take() else { return };
        self.end_turn(turn);
    }

    /// A read is served after all entries that are committed by now, and after all earlier reads. So each request that
    /// has waited for this turn is served before the next turn.
    fn end_turn(&self, turn: Turn) {
        self.replicated.read_with(move |_| drop(turn));
    }

    /// Serves `request` as a read, or appends it to the log.
    fn submit(&self, request: Arc<ServiceRequest>, done: impl FnOnce(KvReply) + Send + 'static) {
        if matches!(request.action, Action::AskReadIndex) {
            return self.replicated.ask_read_index(move |id| {
                let answer = |id| KvReply::Answers(RequestOutcome::ReadIndex(id).into());
                done(id.map_or_else(KvReply::from, answer));
            });
        }

        let is_read = request.is_read();
        let needs_time =
            request.needs_time() || (!is_read && self.timekeeper.must_stamp(request.ops()));
        let stamp = match needs_time.then(|| self.replicated.leader()) {
            None => None,
            Some((term, leader)) if leader == Some(self.me) => match self.timekeeper.stamp(term) {
                None => return self.timekeeper.delay((request, Box::new(done))),
                stamp => stamp,
            },
            Some((_, leader)) => return done(KvReply::NotLeader { leader }),
        };

        if is_read {
            return self.read(&request, stamp, done);
        }

        let has_predecessor = request.predecessor().is_some();
        let reply_for = move |result| match result {
            // Without a predecessor, `TooEarly` means that the stamp was of an earlier term. The
            // reply becomes `Superseded`, because every client retries after that one.
            Ok(Err(Refused::TooEarly)) if !has_predecessor => KvReply::Superseded,
            result => KvReply::from(result),
        };
        match request.encode_stamped(stamp.or(request.stamp)) {
            Ok(bytes) if bytes.len() > REQUEST_BYTES_MAX => {
                if self.level.get() < Maintenance::LEVEL || !self.takes_request_of(bytes.len()) {
                    return done(KvReply::TooLarge);
                }
                if self.capacity.state.lacks_room_for(bytes.len() as u64) {
                    return done(KvReply::NoSpace);
                }
                self.uploads
                    .add(bytes, Box::new(move |it| done(it.map_or_else(identity, reply_for))));
            }
            encoded => self.replicated.submit_encoded_with(encoded, move |it| done(reply_for(it))),
        }
    }

    /// Serves a read from the state machine, and confirms that this peer still leads.
    fn read(
        &self,
        request: &Arc<ServiceRequest>,
        stamp: Option<Stamp>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        let pending = Arc::downgrade(request);
        let workload = Arc::clone(&self.workload);
        let look = move |machine: &KvMachine| {
            // The caller may have abandoned the request, or have replaced this attempt with another.
            let read = || Some(machine.read_request(&*pending.upgrade()?, stamp.as_ref()));
            unless_overdue(&workload, read).unwrap_or(KvReply::Superseded)
        };

        let done = |reply: Result<KvReply, ReadError>| done(reply.unwrap_or_else(KvReply::from));
        if request.is_short_read() {
            let peek = |machine: &KvMachine| {
                unless_overdue(&self.workload, || machine.peek(request, stamp.as_ref()))
            };
            self.replicated.read_shortly_with(peek, look, done);
        } else {
            self.replicated.read_with(move |machine| done(machine.map(look)));
        }
    }

    /// Sends `request` to the peer behind `end`, whose store is known to have `level`. `done` runs once,
    /// with the reply or with `None` if the call or its reply was lost, and must not block.
    pub(crate) fn execute_there(
        end: &dyn End,
        request: &ServiceRequest,
        level: Level,
        done: impl FnOnce(Option<KvReply>) + Send + 'static,
    ) {
        let (method, args) = match request.encode_forwarded(level) {
            Ok(args) if args.len() <= KvCall::MAX_BYTES => (request.method(), args),
            Ok(args) if level >= Maintenance::LEVEL => (KV_LONG_REQUEST, args),
            _ => return done(Some(KvReply::TooLarge)),
        };
        let done = |reply: Option<Vec<u8>>| {
            let is_long = reply.as_ref().is_some_and(|bytes| bytes.len() >= TRANSFER_BYTES_MIN);
            let _alone = is_long.then(|| LONG_DECODING.lock());
            done(reply.and_then(|bytes| decode(&bytes)));
        };
        end.start(method, args, Completion::new(done).patient());
    }

    /// The current status of this node.
    pub(crate) fn status(&self) -> NodeStatus {
        let raft = self.replicated.status();
        let waits = matches!(raft.trouble, Some(HealthIssue::WaitsForCluster { .. }));
        let mut status = NodeStatus::new(raft, &self.gauges, &self.client_addrs.lock());
        if waits && let Some(why) = &self.objection_to_bootstrap {
            status.trouble = Some(format!("node {} is empty, and waits: {why}", status.id));
        }
        status
    }
}

/// The reply with the answers of `read`, unless that has seen an overdue key. A pause of expiry is for
/// writes, and is about to end. So the read comes again.
fn unless_overdue(
    workload: &WorkloadWatch,
    read: impl FnOnce() -> Option<Answers>,
) -> Option<KvReply> {
    let spared_before = workload.commands.spared_keys();
    let answers = read()?;
    let is_overdue = workload.commands.spared_keys() != spared_before;
    (!is_overdue || !workload.long_work.are_recent()).then_some(KvReply::Answers(answers))
}

/// Decodes a reply. One that is malformed is logged, and counts as lost.
pub(super) fn decode<R: Wire>(bytes: &[u8]) -> Option<R> {
    let reply = codec::decode(bytes);
    reply.map_err(|error| log::warn!(target: "CLNT", "a reply cannot be read: {error}")).ok()
}

/// The reply for the result of submitting a request to the log.
impl From<Result<ApplyResult, SubmitError>> for KvReply {
    fn from(result: Result<ApplyResult, SubmitError>) -> Self {
        match result {
            Ok(Ok(answers)) => Self::Answers(answers),
            Ok(Err(refused)) => Self::Refused(refused),
            Err(SubmitError::NotLeader { leader }) => Self::NotLeader { leader },
            Err(SubmitError::Superseded) => Self::Superseded,
            // This peer appended the entry itself, so the id is always known.
            Err(SubmitError::Unknown { id }) => Self::Unknown { id: id.unwrap_or_default() },
            Err(SubmitError::Busy) => Self::Busy,
            Err(SubmitError::NoSpace) => Self::NoSpace,
            Err(SubmitError::TooLarge { .. } | SubmitError::Encode(_)) => Self::TooLarge,
            Err(SubmitError::Stopped { id, .. }) => {
                Self::Stopped { may_have_taken_effect: id.is_some() }
            }
        }
    }
}

/// The reply for a read that could not be served.
impl From<ReadError> for KvReply {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader { leader },
            ReadError::TimedOut => Self::NotLeader { leader: None },
            ReadError::Stopped(_) => Self::Stopped { may_have_taken_effect: false },
        }
    }
}

#[cfg(test)]
mod tests;
