//! Executes a request once the leader's [queue](super::queue) has admitted it. A read is served from the state machine,
//! and a write is appended to the log. Nothing here blocks.
//!
//! A read bypasses the log. Raft confirms with one round of messages that this peer still leads, and the applier thread
//! then serves the read.
//!
//! A single short read costs less than waking the applier, so the calling thread serves it if the applier is idle. This
//! shortcut is used only in an unsharded store. It also requires that the data takes at most half of the memory, so
//! that the calling thread is unlikely to wait for the disk.

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::{Answer, Answers};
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
    command_check: CommandCheck,
    /// The latest term in which this peer has timestamped a tick or a write.
    timestamped_in: AtomicU64,
}

impl Executor {
    pub(crate) fn new(
        me: PeerId,
        replicated: &Replicated<KvMachine>,
        limits: &Arc<LimitManager>,
        workload: &Arc<WorkloadWatch>,
        timekeeper: Arc<Timekeeper>,
        evictor: Arc<Evictor>,
        command_check: CommandCheck,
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
            command_check,
            timestamped_in: 0.into(),
        }
    }

    /// Returns the current term if this peer is the leader, and otherwise the `NotLeader` reply to send.
    pub(super) fn leader_term(&self) -> Result<Term, KvReply> {
        let (term, leader) = self.replicated.leader();
        if leader == Some(self.me) { Ok(term) } else { Err(KvReply::NotLeader { leader }) }
    }

    /// Fails, with the reply that rejects it, if `request` would append a shard command that cannot be decoded.
    pub(super) fn check_shard_command(&self, request: &ServiceRequest) -> Result<(), KvReply> {
        if let Action::CallShard { command, .. } = &request.action
            && !request.is_read()
            && let Err(error) = (self.command_check)(command)
        {
            log::warn!(target: "CLNT", "refused a shard command that this group cannot decode: {error}");
            return Err(KvReply::Answers(vec![Answer::Nil].into()));
        }
        Ok(())
    }

    /// Appends `entry` to the log. `entry` is the encoding of `request` with its `timestamp`. A request that is
    /// too long for one log entry is appended in pieces (an *upload*). In that case the caller must have ensured that
    /// no other upload is in progress.
    pub(super) fn append(
        &self,
        request: &ServiceRequest,
        entry: Result<Vec<u8>, CodecError>,
        timestamp: Option<Timestamp>,
        done: impl FnOnce(KvReply) + Send + 'static,
    ) {
        if let Some(timestamp) = timestamp {
            self.note_inherited_stall(timestamp);
        }

        let has_predecessor = request.predecessor().is_some();
        let reply_for = move |result| match result {
            // `TooEarly` has two meanings: an earlier request that this one depends on has not been executed, or the
            // timestamp is from an earlier term. This request depends on no other, so its timestamp was the cause.
            // Reply `Superseded`, which every kind of client retries.
            Ok(Err(Refused::TooEarly)) if !has_predecessor => KvReply::Superseded,
            result => KvReply::from(result),
        };
        match entry {
            Ok(bytes) if bytes.len() > REQUEST_BYTES_MAX => {
                if !self.limits.takes_request_of(bytes.len()) {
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

    /// Appends the maintenance `entry`, if this peer leads and has raised the group to a served level. `done` runs
    /// when the entry has been applied, has failed or was skipped.
    pub(super) fn append_maintenance(
        &self,
        entry: &Maintenance,
        done: impl FnOnce() + Send + 'static,
    ) {
        if !self.level_manager.is_served() {
            return done();
        }
        self.replicated.submit_encoded_with(codec::encode(entry), move |_| done());
    }

    /// Must be called before a tick or a write with this `timestamp` is appended. On the first call of a term, it checks
    /// whether writes have been stalled since the previous leader's term, for example behind a slow command. If so, it
    /// first appends a `Stall` entry, which pauses key expiry. Otherwise the new timestamp would expire locks that
    /// their clients had no chance to renew.
    pub(super) fn note_inherited_stall(&self, timestamp: Timestamp) {
        if self.timestamped_in.load(Ordering::Acquire) >= timestamp.term {
            return;
        }
        if self.workload.stalled_for() >= STALL_ENTRY_INTERVAL {
            self.append_maintenance(&Maintenance::Stall(timestamp), || ());
        }
        self.timestamped_in.fetch_max(timestamp.term, Ordering::Release);
    }

    /// Serves a read from the state machine, and confirms that this peer still leads.
    pub(super) fn read(
        &self,
        request: &Arc<ServiceRequest>,
        timestamp: Option<Timestamp>,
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
            // This holds only a weak reference to the request. The read is skipped if the caller has abandoned the
            // request, or has replaced this attempt with a retry.
            let read = || Some(machine.read_request(&*pending.upgrade()?, timestamp.as_ref()));
            unless_overdue(&workload, read).unwrap_or(KvReply::Superseded)
        };

        let done = |reply: Result<KvReply, ReadError>| done(reply.unwrap_or_else(KvReply::from));
        if request.is_short_read() {
            let peek = |machine: &KvMachine| {
                let peek = || machine.peek(request, timestamp.as_ref());
                unless_overdue(&self.workload, peek)
                    .filter(|_| !may_have_overdue_keys(machine, &self.timekeeper))
            };
            self.replicated.read_shortly_with(peek, look, done);
        } else {
            self.replicated.read_with(move |machine| done(machine.map(look)));
        }
    }
}

/// Whether a read could see keys that should already have expired. That can happen after an outage to keys with an
/// absolute expiry time (`EXPIREAT`), until the leader's first timestamp has corrected the replicated Unix time.
fn may_have_overdue_keys(machine: &KvMachine, timekeeper: &Timekeeper) -> bool {
    machine.keyspace().has_absolute_deadlines() && timekeeper.awaits_first_tick()
}

/// Runs `read`, and returns the reply with its answers. Returns `None` if the read saw an expired key that still exists
/// only because key expiry is paused after a slow command. That pause exists so that delayed writes can renew their
/// locks, and it is about to end. So the sender retries the read.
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
