//! Executes the requests that the leader's [queue](super::queue) lets run: serves a read from the state machine, and
//! appends a write to the log. Nothing here waits.
//!
//! A read bypasses the log. Raft confirms with one round of messages that this peer still leads, and the applier then
//! serves the read. A single short read costs less than waking the applier, so the calling thread serves it if the
//! applier is idle. That shortcut applies only with one group, and while the data takes at most half of the memory, so
//! that the read is unlikely to wait for the disk.

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::{Answer, Answers, Batch, Level, OpError};
use oarlock_raft::{PeerId, ReadError, Replicated, SubmitError, Term};
use oarlock_rpc::codec::{self, CodecError};
use oarlock_sessions::table::Refused;

use crate::machine::sharded::CommandCheck;
use crate::machine::{ApplyResult, KvMachine};
use crate::service::evictor::Evictor;
use crate::service::level::manager::LevelManager;
use crate::service::limits::LimitManager;
use crate::service::maintenance::Maintenance;
use crate::service::messages::{KvReply, REQUEST_BYTES_MAX};
use crate::service::request::{Action, RequestOutcome, ServiceRequest};
use crate::service::timekeeper::Timekeeper;
use crate::service::uploads::Uploads;
use crate::service::workload::{STALL_ENTRY_INTERVAL, WorkloadWatch};

/// The leader's access to the log and the state of one group.
pub(crate) struct Executor {
    me: PeerId,
    pub(crate) replicated: Replicated<KvMachine>,
    pub(crate) level_manager: Arc<LevelManager>,
    pub(crate) timekeeper: Arc<Timekeeper>,
    limits: Arc<LimitManager>,
    pub(crate) workload: Arc<WorkloadWatch>,
    pub(crate) evictor: Arc<Evictor>,
    uploads: Arc<Uploads>,
    check_shard_command: CommandCheck,
    /// The latest term in which this peer has stamped a tick or a write.
    stamped_in: AtomicU64,
}

impl Executor {
    pub(crate) fn new(
        me: PeerId,
        replicated: &Replicated<KvMachine>,
        limits: &Arc<LimitManager>,
        workload: &Arc<WorkloadWatch>,
        timekeeper: Arc<Timekeeper>,
        evictor: Arc<Evictor>,
        check_shard_command: CommandCheck,
    ) -> Self {
        Self {
            me,
            replicated: replicated.clone(),
            level_manager: Arc::clone(&limits.level_manager),
            timekeeper,
            limits: Arc::clone(limits),
            workload: Arc::clone(workload),
            evictor,
            uploads: Uploads::new(replicated.clone()),
            check_shard_command,
            stamped_in: 0.into(),
        }
    }

    /// The term in which this peer leads, or else the reply that says that it does not.
    pub(super) fn leader_term(&self) -> Result<Term, KvReply> {
        let (term, leader) = self.replicated.leader();
        if leader == Some(self.me) { Ok(term) } else { Err(KvReply::NotLeader { leader }) }
    }

    /// Removes from `request` the metadata that a member at feature `level` could not decode. If the request cannot run
    /// at that level, returns the reply that rejects it.
    pub(super) fn fit_to_level(
        &self,
        request: &mut Arc<ServiceRequest>,
        level: Level,
    ) -> Result<(), KvReply> {
        if !request.is_read() && !request.fits(level) {
            Arc::make_mut(request).cut_down_for(level);
        }
        // This group is about to follow the first group to that level, so the sender's retry will succeed.
        if level < Batch::LEVEL_OF_LINKS && request.batch.as_ref().is_some_and(Batch::has_links) {
            return Err(KvReply::Superseded);
        }
        // A front end sends such settlements in a request of their own, so rejecting it affects no command. The popped
        // elements return to their keys when their leases expire.
        if request.ops().iter().any(|op| op.is_settlement_above(level)) {
            let answers = vec![Answer::Error(OpError::LeaderOnly); request.list_len()];
            return Err(KvReply::Answers(answers.into()));
        }
        if let Action::CallShard { command, .. } = &request.action
            && !request.is_read()
            && let Err(error) = (self.check_shard_command)(command, level)
        {
            log::warn!(target: "CLNT", "refused a shard command that this group cannot decode: {error}");
            return Err(KvReply::Answers(vec![Answer::Nil].into()));
        }
        Ok(())
    }

    /// Appends `entry`, which is `request` encoded with `stamp`. If it is too long for one log entry, the caller must
    /// have made sure that no other upload is under way.
    pub(super) fn append(
        &self,
        request: &ServiceRequest,
        entry: Result<Vec<u8>, CodecError>,
        stamp: Option<Stamp>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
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
        match entry {
            Ok(bytes) if bytes.len() > REQUEST_BYTES_MAX => {
                if self.level_manager.level.get() < Maintenance::LEVEL
                    || !self.limits.takes_request_of(bytes.len())
                {
                    return done(KvReply::TooLarge);
                }
                if self.limits.capacity.state.lacks_room_for(bytes.len() as u64) {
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

    /// Appends `entry`, if this peer leads and its level allows. `done` runs when the entry is applied or has failed.
    pub(super) fn append_maintenance(
        &self,
        entry: &Maintenance,
        done: impl FnOnce() + Send + 'static,
    ) {
        if self.level_manager.level.get() < Maintenance::LEVEL {
            return done();
        }
        self.replicated.submit_encoded_with(codec::encode(entry), move |_| done());
    }

    /// Called before a tick or a write with this `stamp` is appended. If a stall began under the previous leader,
    /// appends a `Stall` entry first. Otherwise the term's first timestamp would count the stall against the clients'
    /// locks.
    pub(super) fn note_inherited_stall(&self, stamp: Stamp) {
        if self.stamped_in.load(Ordering::Acquire) >= stamp.term {
            return;
        }
        if self.workload.stalled_for() >= STALL_ENTRY_INTERVAL {
            self.append_maintenance(&Maintenance::Stall(stamp), || ());
        }
        self.stamped_in.fetch_max(stamp.term, Ordering::Release);
    }

    /// Serves a read from the state machine, and confirms that this peer still leads.
    pub(super) fn read(
        &self,
        request: &Arc<ServiceRequest>,
        stamp: Option<Stamp>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        if matches!(request.action, Action::AskReadIndex) {
            return self.replicated.ask_read_index(move |id| {
                let answer = |id| KvReply::Answers(RequestOutcome::ReadIndex(id).into());
                done(id.map_or_else(KvReply::from, answer));
            });
        }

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
}

/// Whether keys with absolute deadlines may have expired during an outage that the replicated clock does not reflect
/// yet.
fn may_have_overdue_keys(machine: &KvMachine, timekeeper: &Timekeeper) -> bool {
    machine.keyspace().has_absolute_deadlines() && timekeeper.awaits_first_tick()
}

/// The reply with the answers of `read`, or `None` if it has seen a key that exists only because expiry is paused after
/// a slow command. That pause is meant for writes and is about to end, so the sender retries the read.
fn unless_overdue(
    workload: &WorkloadWatch,
    read: impl FnOnce() -> Option<Answers>,
) -> Option<KvReply> {
    let spared_before = workload.commands.spared_keys();
    let answers = read()?;
    let is_overdue = workload.commands.spared_keys() != spared_before;
    (!is_overdue || !workload.long_work.are_recent()).then_some(KvReply::Answers(answers))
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
