//! Makes one attempt to execute a request: at this peer if it leads, or else at the leader. Nothing
//! here blocks or retries.

mod limits;
mod turn_taking;

use std::collections::BTreeMap;
use std::convert::identity;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use oarlock_front_end::NodeStatus;
use oarlock_front_end::heartbeat::Heartbeat;
use oarlock_front_end::listeners::Listeners;
use oarlock_front_end::listeners::journal::Journal;
use oarlock_front_end::pauses::Pauses;
use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::eviction::Chooser;
use oarlock_keyspace::{Answer, Answers, Batch, Level, OpError};
use oarlock_raft::{HealthIssue, PeerId, Raft, ReadError, Replicated, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, End};
use oarlock_sessions::table::Refused;
use oarlock_sync::large_work::TRANSFER_BYTES_MIN;
use oarlock_sync::simulated_process::ProcessLocal;
use parking_lot::Mutex;

use crate::machine::sharded::CommandCheck;
use crate::machine::{
    ApplyResult, Gauges, KeyCounts, KvMachine, PublishedLevel, PublishedSettings,
};
use crate::service::capacity::CapacityKeeper;
use crate::service::level::keeper::LevelKeeper;
use crate::service::maintenance::Maintenance;
use crate::service::messages::{KV_LONG_REQUEST, KvCall, KvReply, QueuedCall, REQUEST_BYTES_MAX};
use crate::service::request::{Action, RequestOutcome, Scheduling, ServiceRequest};
use crate::service::step::SharedStep;
use crate::service::timekeeper::Timekeeper;
use crate::service::turns::gate::Gate;
use crate::service::turns::lane::{Lanes, Turn};
use crate::service::uploads::Uploads;
use crate::service::workload::{STALL_ENTRY_INTERVAL, Workload, WorkloadWatch};

/// A reply takes twice its length while it is decoded. So a process decodes one long reply at a time, however many
/// leaders send it one. The reply's callback decodes it further, and so runs under this lock too.
static LONG_DECODING: ProcessLocal<Mutex<()>> = ProcessLocal::new(Mutex::default);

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
pub type EndTo = Box<dyn Fn(PeerId) -> Option<Arc<dyn End>> + Send + Sync>;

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
    /// The latest term in which this peer has stamped a tick or a write.
    pub(crate) stamped_in: AtomicU64,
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
        let before_tick = |stamp| self.note_inherited_stall(stamp);
        self.timekeeper.run(self.me, &self.replicated, first_group, resume, before_tick);
    }

    /// Comes before a tick or a write with this `stamp` is appended. A term's first stamp would otherwise count the
    /// time of a stall against the locks, if the earlier leader has not noted it.
    fn note_inherited_stall(&self, stamp: Stamp) {
        if self.stamped_in.load(Ordering::Acquire) >= stamp.term {
            return;
        }
        if self.stalled_for() >= STALL_ENTRY_INTERVAL {
            self.append_maintenance(&Maintenance::Stall(stamp), || ());
        }
        self.stamped_in.fetch_max(stamp.term, Ordering::Release);
    }

    /// For how long writes have waited behind one command or entry.
    pub(super) fn stalled_for(&self) -> Duration {
        self.workload.stalled_for().max(self.gate.closed_for())
    }

    /// Like [`execute_here`](Self::execute_here), for a request that need not wait for the level.
    fn execute_now(
        self: &Arc<Self>,
        mut request: Arc<ServiceRequest>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        // A new leader may not have applied the last raise yet, and must not take out notes that the entry's level needs.
        if !request.is_read()
            && !request.fits(self.level_keeper.known.get())
            && !self.has_caught_up()
        {
            let done: Box<dyn FnOnce(KvReply) + Send> = Box::new(done);
            return self.catch_up(move |node| match node {
                Ok(node) => node.execute_now(request, done),
                Err(reply) => done(reply),
            });
        }
        let level = self.level_keeper.known.get();
        if let Err(refusal) = self.fit_to_level(&mut request, level) {
            return done(refusal);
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

    /// Leaves nothing in `request` that a member of this `level` could not read, or else gives the reply that refuses it.
    fn fit_to_level(&self, request: &mut Arc<ServiceRequest>, level: Level) -> Result<(), KvReply> {
        if !request.is_read() && !request.fits(level) {
            Arc::make_mut(request).cut_down_for(level);
        }
        // This group is about to follow the first one to that level. The request comes again.
        if level < Batch::LEVEL_OF_LINKS && request.batch.as_ref().is_some_and(Batch::has_links) {
            return Err(KvReply::Superseded);
        }
        // Settlements travel alone, and without them a delivery returns.
        if request.ops().iter().any(|op| op.is_settlement_above(level)) {
            let answers = vec![Answer::Error(OpError::LeaderOnly); request.list_len()];
            return Err(KvReply::Answers(answers.into()));
        }
        if let Action::CallShard { command, .. } = &request.action
            && !request.is_read()
            && let Err(error) = (self.check_shard_command)(command, level)
        {
            log::warn!(target: "CLNT", "refused a command for this group: {error}");
            return Err(KvReply::Answers(vec![Answer::Nil].into()));
        }
        Ok(())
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
        if let Some(stamp) = stamp {
            self.note_inherited_stall(stamp);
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
            Ok(bytes) if request.is_supported() => {
                self.replicated.submit_readable_with(bytes, move |it| done(reply_for(it)));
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
        let timekeeper = Arc::clone(&self.timekeeper);
        let look = move |machine: &KvMachine| {
            if may_have_overdue_keys(machine, &timekeeper) {
                return KvReply::Superseded;
            }
            // The caller may have abandoned the request, or have replaced this attempt with another.
            let read = || Some(machine.read_request(&*pending.upgrade()?, stamp.as_ref()));
            unless_overdue(&workload, read).unwrap_or(KvReply::Superseded)
        };

        let done = |reply: Result<KvReply, ReadError>| done(reply.unwrap_or_else(KvReply::from));
        if request.is_short_read() {
            let peek = |machine: &KvMachine| {
                let peek = || machine.peek(request, stamp.as_ref());
                unless_overdue(&self.workload, peek)
                    .filter(|_| !may_have_overdue_keys(machine, &self.timekeeper))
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
        let mut status = NodeStatus {
            keys: self.gauges.keys.load(Ordering::Relaxed),
            data_bytes: self.gauges.data_bytes.load(Ordering::Relaxed),
            sessions: self.gauges.sessions.load(Ordering::Relaxed),
            ..NodeStatus::new(raft, &self.client_addrs.lock())
        };
        if waits && let Some(why) = &self.objection_to_bootstrap {
            status.trouble = Some(format!("node {} is empty, and waits: {why}", status.id));
        }
        status
    }
}

/// Whether absolute deadlines may have passed in an outage of which the state does not know yet.
fn may_have_overdue_keys(machine: &KvMachine, timekeeper: &Timekeeper) -> bool {
    machine.keyspace().has_absolute_deadlines() && timekeeper.awaits_first_tick()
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
