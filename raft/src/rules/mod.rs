//! The Raft protocol as a deterministic state machine: the state of one peer, its role changes and
//! its invariants.
//!
//! The rules receive the time as an argument, and draw random numbers from a seeded generator. They
//! never read a clock, sleep, lock, send a message or touch a file. Instead they return the
//! messages to send, queue disk writes in [`Mutations`], and set flags in [`Wake`] for the threads
//! that have new work. Each file of this module adds the methods for one subject to [`Rules`], and
//! `state/` has the data structures that those methods use.
//!
//! A method's name shows how it is called:
//! - `handle_<rpc>(args, now)` handles a request and returns the reply.
//! - `on_<rpc>_reply(peer, sent, reply, now)` handles the reply to a request that this peer sent.
//! - `<duty>_due(now)` returns a thread's next piece of work, or the time to ask again ([`Due`]).
//!
//! To learn the protocol, read `election.rs` and `replication.rs` first, and then `reads.rs`,
//! `snapshots.rs` and `membership.rs`. `../mutation.rs` lists what must be on disk before each
//! message may be sent.
//!
//! A peer always starts as a follower, with the state of its snapshot. It applies the rest of its
//! log once it learns that those entries are committed.
//!
//! # Invariants
//!
//! A debug build checks these invariants after every step. The exception is invariant 3, which
//! cannot be checked on a single state, so the simulation checks it instead.
//!
//! 1. `last_included.index ≤ commit_index ≤ last log index`, and `last_applied ≤ commit_index`. A
//!    snapshot contains only committed entries, and only committed entries are applied, because
//!    neither can be undone. `last_applied` can be below `last_included.index`: that is the case
//!    until the applier has restored a snapshot from the leader.
//! 2. `current_term` is at least the term of every entry.
//! 3. A leader never truncates entries of its own term (Leader Append-Only, section 5.3).
//! 4. A leader has `match_index < next_index ≤ last log index + 1` for every follower.
//! 5. A peer counts its own copy of an entry towards a majority only once the copy is on disk. The
//!    in-memory log can be ahead of the disk, and a crash loses the difference.
//! 6. A leader tracks the progress of exactly the other members of the configuration in force.
//! 7. The compacted entries that a leader retains for a lagging follower end at the log's base, so
//!    that there is no gap between them and the log.

mod apply;
mod apply_lag;
mod commands;
mod commit_hold;
mod due;
#[cfg(test)]
mod elected;
mod election;
mod leadership_transfer;
mod membership;
#[cfg(feature = "simulation")]
mod model;
mod peer_headers;
mod quarantine;
mod reads;
mod reception;
mod replication;
#[cfg(feature = "simulation")]
mod simulation;
mod snapshots;
mod state;
mod storage_identity;
mod unsaved;
mod verification;

use std::time::{Duration, Instant};

use oarlock_storage::{HardState, Recovered, Snapshot};
use oarlock_sync::stages::{self, Stage};

pub(crate) use apply::ApplyWork;
pub(crate) use apply_lag::SentLagPoll;
pub(crate) use due::{Due, Wake};
pub(crate) use election::VoteRound;
#[cfg(feature = "simulation")]
pub(crate) use model::Timer;
pub(crate) use reads::Confirmation;
pub(crate) use replication::Outgoing;
pub(crate) use state::disk_space::{Persisted, WriteReport};
pub use state::health::HealthIssue;
pub(crate) use state::progress::{Progress, SentAppend};
pub(crate) use state::read_queue::ReadNumber;
pub(crate) use state::role::Role;
pub(crate) use state::snapshot_transfer::SentChunk;
pub(crate) use state::snapshots::SnapshotReason;
pub use state::stall::Stall;
pub(crate) use state::unsaved::{Allowance, Bounds, Cost, WORK_MAX, permille};
pub(crate) use verification::VerifierTask;

use self::state::applied::Applied;
use self::state::apply_lag::ApplyLag;
use self::state::configurations::Configurations;
use self::state::disk_space::DiskSpace;
use self::state::election_timer::ElectionTimer;
use self::state::group_commit::GroupCommit;
use self::state::kept_log::KeptLog;
use self::state::read_queue::ReadQueue;
use self::state::role::{LeadershipTransfer, MustStop};
use self::state::snapshots::Snapshots;
use self::state::stall::StallWatch;
use self::state::storage_identity::StorageIdentity;
use self::state::uncommitted::Uncommitted;
use self::state::unsaved::Unsaved;
use self::state::verification::Verification;
use crate::configuration::Configuration;
use crate::error::OpenError;
use crate::log::Log;
use crate::mistake;
use crate::mutation::{Mutations, WriteWork};
use crate::options::Options;
use crate::types::{EntryId, EntryKind, Index, PeerId, Term};

/// The protocol state of one peer.
#[derive(Debug)]
pub(crate) struct Rules {
    me: PeerId,
    options: Options,
    configurations: Configurations,

    // Persistent state. These fields change at once, and `mutations` takes the change to disk.
    current_term: Term,
    voted_for: Option<PeerId>,
    log: Log,
    snapshots: Snapshots,
    mutations: Mutations,

    // Volatile state, which a restart resets. Two values are exceptions, and are read from storage:
    // the storage id in `identity`, and the flag in `verification` that says whether this peer's
    // state has diverged.
    /// The highest index that this peer knows to be committed. It never decreases while the peer
    /// runs, but it is not persisted: a restarted peer begins at its snapshot's index, and learns
    /// the rest from a leader.
    commit_index: Index,
    applied: Applied,
    apply_lag: ApplyLag,
    unsaved: Unsaved,
    kept: KeptLog,
    role: Role,
    election_timer: ElectionTimer,
    reads: ReadQueue,
    uncommitted: Uncommitted,
    group_commit: GroupCommit,
    space: DiskSpace,
    stall_watch: StallWatch,
    /// The leadership transfer that this leader has under way, if any.
    transfer: Option<LeadershipTransfer>,
    /// While this peer leads, its commit index does not advance before this time. See
    /// `commit_hold.rs`.
    commits_held_until: Option<Instant>,
    identity: StorageIdentity,
    verification: Verification,
    must_stop: Option<MustStop>,

    wake: Wake,
}

impl Rules {
    /// Builds the state of a starting peer: a follower with the term, vote, snapshot and log from
    /// its disk.
    ///
    /// The entries after the snapshot are not applied yet. Some of them may never have been
    /// committed, and only a leader can tell which.
    pub(crate) fn recovered(
        me: PeerId,
        initial: Configuration,
        recovered: Recovered,
        options: Options,
        now: Instant,
    ) -> Result<Self, OpenError> {
        options.check();
        let options = options.fitting_messages();
        let Recovered { hard_state, snapshot, entries } = recovered;
        let base = snapshot.as_ref().map_or(EntryId::default(), |s| s.meta.last_included);
        let stored = snapshot.as_ref().map(|s| Configuration::decode(&s.meta.configuration));
        let stored = stored.transpose().map_err(OpenError::Snapshot)?;
        let mut configurations = Configurations::new(stored, initial);
        for entry in &entries {
            let id = entry.id;
            if EntryKind::from_tag(entry.tag).is_none() {
                return Err(OpenError::UnknownEntry { id, tag: entry.tag });
            }
            configurations
                .appended(entry)
                .map_err(|source| OpenError::Configuration { id, source })?;
        }

        let log = Log::recovered(base, entries);
        let rules = Self {
            me,
            configurations,
            current_term: hard_state.current_term,
            voted_for: hard_state.voted_for.map(PeerId),
            mutations: Mutations::recovered(log.last().index),
            log,
            snapshots: Snapshots { current: snapshot, ..Snapshots::default() },
            commit_index: base.index,
            applied: Applied::up_to(base.index),
            apply_lag: ApplyLag::default(),
            unsaved: Unsaved::default(),
            kept: KeptLog::default(),
            role: Role::Follower { leader: None },
            election_timer: ElectionTimer::start(me, &options, now),
            reads: ReadQueue::default(),
            uncommitted: Uncommitted::default(),
            group_commit: GroupCommit::new(options.linger, now),
            space: DiskSpace::default(),
            stall_watch: StallWatch::default(),
            transfer: None,
            commits_held_until: None,
            identity: StorageIdentity::default(),
            verification: Verification::default(),
            must_stop: None,
            wake: Wake::default(),
            options,
        };
        rules.check_invariants();
        Ok(rules)
    }

    pub(crate) fn me(&self) -> PeerId {
        self.me
    }

    pub(crate) fn current_term(&self) -> Term {
        self.current_term
    }

    pub(crate) fn role(&self) -> &Role {
        &self.role
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    /// The leader of the current term, if this peer knows it and the cluster is bootstrapped.
    pub(crate) fn leader(&self) -> Option<PeerId> {
        self.raw_leader().filter(|_| self.is_bootstrapped())
    }

    /// The leader of the current term, if this peer knows it. Unlike `leader`, this also returns
    /// the leader of a cluster whose bootstrap is not complete, although that leader accepts no
    /// commands yet.
    fn raw_leader(&self) -> Option<PeerId> {
        match self.role {
            Role::Follower { leader } => leader,
            Role::PreCandidate { .. } | Role::Candidate { .. } => None,
            Role::Leader { .. } => Some(self.me),
        }
    }

    /// Whether this peer leads a bootstrapped cluster.
    pub(crate) fn is_known_leader(&self) -> bool {
        self.leader() == Some(self.me)
    }

    /// Describes the violation of Raft's safety properties that a leader's message has revealed, if
    /// there is one. The peer must then stop.
    pub(crate) fn contradiction(&self) -> Option<&str> {
        match &self.must_stop {
            Some(MustStop::Contradiction(what)) => Some(what),
            Some(MustStop::Removed) | None => None,
        }
    }

    /// Makes this peer stop, because its state and another peer's cannot both be right.
    fn stop_for_contradiction(&mut self, what: String) {
        self.must_stop.get_or_insert(MustStop::Contradiction(what));
        self.wake.members = true;
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    pub(crate) fn commit_index(&self) -> Index {
        self.commit_index
    }

    /// The recent average duration of a log write.
    pub(crate) fn write_takes(&self, now: Instant) -> Duration {
        self.group_commit.recent_write_time(now)
    }

    /// How long the log write in progress has taken so far.
    pub(crate) fn current_write_duration(&self, now: Instant) -> Duration {
        self.group_commit.current_write_duration(now)
    }

    pub(crate) fn last_applied(&self) -> Index {
        self.applied.index
    }

    /// The queue of changes to durable state.
    pub(crate) fn mutations(&self) -> &Mutations {
        &self.mutations
    }

    /// The log writer's next work. A leader briefly holds entries back while it expects more
    /// commands for the same write (group commit).
    pub(crate) fn writes_due(&mut self, now: Instant) -> Due<WriteWork> {
        if self.is_leader()
            && self.mutations.only_entries_queued()
            && let Some(until) = self.group_commit.until(now)
        {
            return Due::At(until);
        }

        let work = self.mutations.take();
        if work.is_some() {
            self.group_commit.taken(self.log.last().index);
            self.wake.entries_to_send |= self.is_leader();
        }

        let due = match work {
            Some(work) => Due::Now(work),
            None => self.space.recheck_due(now).map(|()| self.mutations.take_again()),
        };
        if matches!(due, Due::Now(_)) {
            self.group_commit.writing_since = Some(now);
            stages::mark(Stage::Taken, self.log.last().index, now);
        }
        due
    }

    /// Records whether the persister completes its writes without blocking, as the in-memory one
    /// does.
    pub(crate) fn set_instant_writes(&mut self, is_instant: bool) {
        self.group_commit.is_instant = is_instant;
    }

    /// Takes the queued entries, so that the calling thread can write them to a non-blocking
    /// persister without waking the log writer. Returns `None` if anything other than entries is
    /// queued, if the disk is full, or if `Options::linger` is set.
    pub(crate) fn take_instant_write(&mut self) -> Option<WriteWork> {
        if !self.mutations.only_entries_queued()
            || !self.space.has_room()
            || !self.options.linger.is_zero()
        {
            return None;
        }
        self.group_commit.taken(self.log.last().index);
        self.wake.entries_to_send |= self.is_leader();
        self.wake.log_writer = false;
        self.mutations.take()
    }

    /// Records the result of the log writer's work up to the mutation `through`.
    ///
    /// Returns the snapshot that a newer one has replaced. The caller drops it outside the lock,
    /// because dropping the last handle closes its files.
    #[must_use]
    pub(crate) fn on_written(
        &mut self,
        through: crate::mutation::Seq,
        written: WriteReport,
        now: Instant,
    ) -> Option<Snapshot> {
        self.group_commit.write_ends(now);
        match written.persisted {
            Persisted::All => self.mutations.on_durable(through),
            Persisted::HardState => self.mutations.on_hard_state_durable(through),
            Persisted::Nothing => {}
        }

        let replaced = written.snapshot.and_then(|snapshot| {
            self.wake.entries_to_send = true;
            self.wake.committed = true;
            self.snapshots.current.replace(snapshot)
        });
        self.advance_commit(now);
        self.wake.committed |= self.applied.follows_disk && self.applied.index < self.commit_index;
        self.space.log_bytes += written.log_bytes;
        let has_room = written.has_room && written.persisted == Persisted::All;
        self.on_room(has_room && !self.lacks_room_for_snapshot(), now);
        replaced
    }

    /// Returns and clears the set of threads to wake.
    pub(crate) fn take_wake(&mut self) -> Wake {
        std::mem::take(&mut self.wake)
    }

    /// Returns and clears only the flag that says that messages to followers may be due.
    pub(crate) fn take_entries_to_send(&mut self) -> bool {
        std::mem::take(&mut self.wake.entries_to_send)
    }

    /// Adopts a higher term seen in a message, and becomes a follower (section 5.1).
    fn advance_to_term(&mut self, term: Term, now: Instant) {
        assert!(term > self.current_term, "term {} → {term}", self.current_term);
        self.set_term_and_vote(term, None);
        self.become_follower(None, now);
    }

    /// Becomes a follower in the current term, of `leader` if one is known.
    ///
    /// `voted_for` is kept. A candidate or leader has voted for itself, and if stepping down
    /// cleared that vote, the peer could help to elect a second leader in the same term.
    fn become_follower(&mut self, leader: Option<PeerId>, now: Instant) {
        let was_leader = self.is_leader();
        // A follower's applier pauses between batches, and is not woken during a pause because it
        // sleeps with a deadline. A leader's applier sleeps without a deadline, so cancel any
        // pause, or the next commit would not wake it.
        if was_leader {
            self.end_applier_pause();
        }

        // A follower that only learns of a higher term keeps its election deadline. Otherwise a
        // candidate that cannot win could keep postponing the campaign of one that can.
        let leader_changes = self.raw_leader() != leader;
        let needs_new_timeout =
            (leader_changes && leader.is_some()) || !matches!(self.role, Role::Follower { .. });
        self.role = Role::Follower { leader };
        self.election_timer.round_to_send = false;
        self.voted_for = self.voted_for.filter(|_| !mistake!(ForgetsVoteOnStepDown));
        if was_leader {
            self.election_timer.forget_leader();
            self.transfer = None;
            self.wake.committed |= self.reads.fail();
            self.uncommitted.forget_through(Index::MAX);
            self.wake.members = true;
            crate::trace!(self, "LEAD", "steps down last={}", self.log.last());
        }

        if leader_changes {
            self.wake.leader = true;
            if let Some(leader) = leader {
                crate::trace!(self, "LEAD", "follows S{leader}");
            }
        }

        if needs_new_timeout {
            self.draw_election_timeout(now);
        }
    }

    fn set_term_and_vote(&mut self, term: Term, vote: Option<PeerId>) {
        assert!(term >= self.current_term, "term {} → {term}", self.current_term);
        assert!(
            term > self.current_term || self.voted_for.is_none() || self.voted_for == vote,
            "second vote in term {term}: {:?} → {vote:?}",
            self.voted_for
        );
        if term > self.current_term {
            crate::trace!(self, "TERM", "→ T{term}");
            self.election_timer.forget_leader();
            self.abandon_incoming();
        }

        self.current_term = term;
        self.voted_for = vote;
        let voted_for = vote.map(|peer| peer.0);
        if !mistake!(ForgetsTerm) {
            let voted_for = voted_for.filter(|_| !mistake!(ForgetsVote));
            self.mutations.hard_state(HardState { current_term: term, voted_for });
        }
        self.wake.log_writer = true;
    }

    fn set_commit_index(&mut self, index: Index, now: Instant) {
        assert!(index >= self.commit_index, "commit_index {} → {index}", self.commit_index);
        assert!(index <= self.log.last().index, "commit {index} beyond {}", self.log.last());
        if index > self.commit_index {
            let was_configuration_committed = self.is_configuration_committed();
            self.commit_index = index;
            self.uncommitted.forget_through(index);
            self.wake.committed |= !self.is_applier_paused(now);
            self.wake.members |= self.is_configuration_committed() && !was_configuration_committed;
            let view = self.leader_view(now);
            if let Role::Leader { progress } = &self.role {
                self.wake.entries_to_send |= progress.values().any(|p| p.has_unsent_commit(&view));
            }
        }
    }

    /// Checks the numbered invariants of this module.
    pub(crate) fn check_invariants(&self) {
        let base = self.log.base();
        let last = self.log.last();
        assert!(base.index <= self.commit_index, "1: base {base}, commit {}", self.commit_index);
        assert!(self.commit_index <= last.index, "1: commit {}, last {last}", self.commit_index);
        assert!(
            self.applied.index <= self.commit_index,
            "1: applied {}, commit {}",
            self.applied.index,
            self.commit_index
        );
        assert!(self.kept.log().is_none_or(|kept| kept.last() == base), "7: base {base}");
        assert!(last.term <= self.current_term, "2: last {last} in term {}", self.current_term);
        assert!(self.mutations.durable_index() <= last.index, "5: durable beyond {last}");
        if let Role::Leader { progress } = &self.role {
            let mut members = self.configuration().members();
            members.remove(&self.me);
            assert!(progress.keys().eq(&members), "6: {:?}, {members:?}", progress.keys());
            for (peer, progress) in progress {
                progress.check_invariants(*peer, last.index);
            }
        }
    }
}
