//! A peer without threads, locks or a clock, for the simulation of whole clusters. It runs the same rules, log writer
//! and applier logic as a real peer. The simulation that owns the peer drives it by calling its methods.
//!
//! [`Peer`] does the work of a real peer's threads one step at a time, in an order that a random seed decides. A
//! simulated thread that sleeps runs again only when it is notified or its deadline has come, as on a condition
//! variable. So if the rules forget to wake a thread, the simulation shows the same bug as a real peer would.
//!
//! This module is not public API, and may change with any version.

mod message;
pub mod model;
mod view;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use oarlock_storage::{Persister, SnapshotStage, StorageError};
use oarlock_sync::random::SplitMix64;

pub use message::{Reply, ReplyResult, ReplySummary, Request, RequestSummary};

use crate::change::{Change, ChangeError, ChangeState};
use crate::configuration::Configuration;
use crate::error::{OpenError, ReadError, Stopped, SubmitError};
use crate::message::RequestVoteArgs;
use crate::mutation::{AfterDurable, WriteWork};
use crate::options::Options;
use crate::peer::compactions::Compactions;
use crate::peer::jobs::FrozenState;
use crate::replicated::applied_state::{AppliedState, SubmitDone, Waiting};
use crate::replicated::state_machine::StateMachine;
use crate::replicated::submit::start;
use crate::rules::{Persisted, Rules, SentAppend, SentChunk};
use crate::types::{Entry, EntryId, EntryKind, Index, PeerId, Term};
use crate::writer::LogWriter;
use work::{Sleeping, Thread};

/// An action that the peer's owner must carry out after a step.
#[derive(Debug)]
pub enum Output {
    /// Send a request. Its reply, or the lack of one, goes to [`Peer::on_call_ended`].
    Request {
        /// The receiver.
        to: PeerId,
        /// The number of the call, at this peer.
        call: u64,
        /// The request.
        request: Request,
    },
    /// Send the reply to a request.
    Reply {
        /// The number that [`Peer::handle`] was given with the request.
        reply_to: u64,
        /// The reply.
        reply: Reply,
    },
    /// A request will never get a reply.
    NoReply {
        /// The number that [`Peer::handle`] was given with the request.
        reply_to: u64,
    },
    /// The log writer has begun a write. [`Peer::finish_write`] completes it.
    WriteLog,
    /// The snapshot thread has begun a snapshot. [`Peer::finish_snapshot`] completes it.
    WriteSnapshot,
    /// A change that [`Peer::change_members`] began has completed or failed.
    ChangeEnded {
        /// The number given there.
        number: u64,
        /// As [`crate::Raft::change_membership`] returns it.
        result: Result<Configuration, ChangeError>,
    },
    /// The peer was removed from its cluster and has stopped. The owner must drop it.
    Removed,
}

/// The configuration that an entry of the log holds, if it is of that kind.
pub fn configuration_of(entry: &Entry) -> Option<Configuration> {
    let is_one = EntryKind::from_tag(entry.tag) == Some(EntryKind::Configuration);
    is_one.then(|| decode_configuration(&entry.data))
}

/// Whether the bootstrap is complete, and every voter's storage id is recorded.
pub fn is_bootstrapped(configuration: &Configuration) -> bool {
    configuration.bootstrap().is_done() && configuration.has_all_storage_ids()
}

/// Decodes the configuration of a snapshot.
///
/// # Panics
///
/// If `bytes` are not an encoded configuration.
pub fn decode_configuration(bytes: &[u8]) -> Configuration {
    Configuration::decode(bytes).expect("a peer encoded it")
}

/// The part of a request that its sender needs to handle the reply.
#[derive(Clone, Debug, Hash)]
enum Sent {
    Vote(RequestVoteArgs),
    Append(Term, SentAppend),
    Chunk(SentChunk),
    TimeoutNow(Term),
}

/// A membership change that a caller waits for.
#[derive(Debug)]
struct WaitingChange {
    number: u64,
    change: Change,
    until: Instant,
}

/// How a simulated peer runs.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// The options of Raft.
    pub raft: Options,
    /// Once the log after the last snapshot has more bytes than this, a new one is taken.
    pub snapshot_log_bytes: Option<u64>,
    /// The seed for the order in which ready threads run.
    pub order_seed: u64,
}

/// A running peer of a replicated state machine.
pub struct Peer<M: StateMachine> {
    rules: Rules,
    writer: LogWriter,
    stage: Arc<dyn SnapshotStage>,
    served: AppliedState<M>,
    snapshot_log_bytes: Option<u64>,
    applied: Index,
    /// The state that the snapshot thread is writing.
    frozen: Option<FrozenState>,
    compactions: Compactions,
    writing: Option<WriteWork>,
    /// The vote requests that wait until the peer's own vote is on disk.
    round: Option<AfterDurable<crate::rules::VoteRound>>,
    outbox: Vec<AfterDurable<(u64, Reply)>>,
    calls: BTreeMap<u64, (PeerId, Sent)>,
    next_call: u64,
    threads: BTreeMap<Thread, Sleeping>,
    /// The change that a thread of the caller waits for.
    change: Option<WaitingChange>,
    /// The members thread has seen that this peer was removed.
    is_removed: bool,
    /// What to do if a message reveals a violation of Raft's safety properties. If true, the peer stops, as a real peer
    /// does. If false, the violation is treated as a bug, and the simulation panics.
    stops_at_contradiction: bool,
    /// Decides which of several ready threads runs first.
    order: SplitMix64,
    outputs: Vec<Output>,
}

impl<M: StateMachine> Peer<M> {
    /// Starts the peer `me` from the state in `persister`. `initial` is the configuration to use if that state contains
    /// none. `machine` must be in its initial state.
    pub fn open(
        me: PeerId,
        initial: Configuration,
        mut persister: Box<dyn Persister>,
        machine: M,
        options: PeerOptions,
        now: Instant,
    ) -> Result<Self, OpenError> {
        let recovered = persister.load();
        let served = AppliedState::start(machine, &recovered)?;
        let mut rules = Rules::recovered(me, initial, recovered, options.raft, now)?;
        rules.set_storage_id(persister.directory(), now);
        if served.machine.applied_index().is_some() {
            rules.apply_only_durable_entries();
        }
        let mut peer = Self {
            applied: rules.last_applied(),
            threads: work::threads(rules.other_members().into_keys()),
            change: None,
            is_removed: false,
            stops_at_contradiction: false,
            rules,
            stage: persister.snapshot_stage(),
            writer: LogWriter::new(persister),
            served,
            snapshot_log_bytes: options.snapshot_log_bytes,
            frozen: None,
            compactions: Compactions::default(),
            writing: None,
            round: None,
            outbox: Vec::new(),
            calls: BTreeMap::new(),
            next_call: 0,
            order: SplitMix64::new(options.order_seed),
            outputs: Vec::new(),
        };
        peer.settle(now);
        Ok(peer)
    }

    /// Allows this peer to receive messages that no correct peer would send.
    pub fn stop_at_contradiction(&mut self) {
        self.stops_at_contradiction = true;
    }

    /// Whether the peer's threads have ended, because it was removed or contradicted.
    pub fn has_stopped(&self) -> bool {
        self.is_removed || (self.stops_at_contradiction && self.rules.contradiction().is_some())
    }

    /// Handles a request. The reply will be an [`Output::Reply`] with `reply_to`.
    pub fn handle(&mut self, reply_to: u64, request: &Request, now: Instant) {
        let AfterDurable { value, until } = request.handle(&mut self.rules, now);
        self.outbox.push(AfterDurable { value: (reply_to, value), until });
        self.settle(now);
    }

    /// Ends a call, with its reply or without one. Only the first end of a call counts.
    pub fn on_call_ended(&mut self, call: u64, reply: Option<&Reply>, now: Instant) {
        let Some((peer, sent)) = self.calls.remove(&call) else { return };
        message::on_reply(&mut self.rules, peer, &sent, reply, now);
        self.settle(now);
    }

    /// Runs the threads whose deadline has come.
    pub fn wake(&mut self, now: Instant) {
        self.settle(now);
    }

    /// Carries out the write that the log writer began, and releases the replies that waited for
    /// it. After an error, only [`stop`](Self::stop) may be called.
    pub fn finish_write(&mut self, now: Instant) -> Result<(), StorageError> {
        let work = self.writing.take().expect("a write was begun");
        let written = self.writer.write(work.steps)?;
        let is_stalled = written.persisted != Persisted::All;
        drop(self.rules.on_written(work.through, written, now));
        self.release_replies();
        if is_stalled {
            // The disk is full, so the remaining replies might wait for ever. Fail their calls instead; the senders
            // will retry.
            let given_up = self.outbox.drain(..).map(|answer| answer.value.0);
            self.outputs.extend(given_up.map(|reply_to| Output::NoReply { reply_to }));
        }
        self.set(Thread::Writer, Sleeping::Ready);
        self.settle(now);
        Ok(())
    }

    /// Simulates a crash during a log write. The pending write is carried out as far as the simulated disk allows, but
    /// its result is not reported to the rules.
    pub fn abandon_write(&mut self) {
        if let Some(work) = self.writing.take() {
            drop(self.writer.write(work.steps));
        }
    }

    /// Writes the snapshot that the snapshot thread began. If that fails, the log is not compacted.
    pub fn finish_snapshot(&mut self, now: Instant) {
        let frozen = self.frozen.take().expect("a snapshot was begun");
        let rules = &self.rules;
        let index = frozen.meta.last_included.index;
        match frozen
            .write_staged(&*self.stage, &mut self.compactions, &mut |_| rules.wants_snapshot(index))
        {
            Ok(Some(staged)) => drop(self.rules.snapshot_written(staged, frozen.why, true)),
            Ok(None) | Err(_) => self.rules.snapshot_failed(now),
        }
        self.settle(now);
    }

    /// Simulates a crash while a snapshot is written. The snapshot is written as far as the simulated disk allows, but
    /// the result is not reported to the rules.
    pub fn abandon_snapshot(&mut self) {
        if let Some(frozen) = self.frozen.take() {
            drop(frozen.write_staged(&*self.stage, &mut self.compactions, &mut |_| true));
        }
    }

    /// Like [`crate::Replicated::take_snapshot`], without waiting.
    pub fn take_snapshot(&mut self, now: Instant) {
        self.rules.ask_for_snapshot();
        self.settle(now);
    }

    /// Whether a snapshot of its own is under way: written, or being made current.
    pub fn is_taking_snapshot(&self) -> bool {
        self.rules.snapshot_is_under_way()
    }

    /// Whether the snapshot thread is at work.
    pub fn is_writing_snapshot(&self) -> bool {
        self.frozen.is_some()
    }

    /// Whether the log writer is at work.
    pub fn is_writing_log(&self) -> bool {
        self.writing.is_some()
    }

    /// As [`crate::Replicated::submit_with`], for a command that is encoded already.
    pub fn submit_with(
        &mut self,
        command: Arc<[u8]>,
        now: Instant,
        done: impl FnOnce(Result<M::Output, SubmitError>) + Send + 'static,
    ) {
        let done: SubmitDone<M> = Box::new(done);
        let mut command = std::iter::once((command.into(), done));
        let expect = |id, done| self.served.expect(Waiting::Submit(id, done));
        let started = start(&mut self.rules, &mut command, expect, now);
        if let (Err(refused), Some((_, done))) = (started, command.next()) {
            done(Err(refused));
        }
        self.settle(now);
    }

    /// The connection from `peer` has closed.
    pub fn on_hang_up(&mut self, peer: PeerId, now: Instant) {
        self.rules.on_hang_up(peer, now);
        self.settle(now);
    }

    /// Like [`crate::Replicated::ask_read_index`], but `done` gets `None` if the leader had not committed an entry of
    /// its term when this was called. The caller must then [ask](Self::read_index) for the read index again.
    pub fn ask_read_index(
        &mut self,
        now: Instant,
        done: impl FnOnce(Result<Option<EntryId>, ReadError>) + Send + 'static,
    ) {
        let noted = self.rules.read_index();
        self.read_with(now, move |state| done(state.map(|_| noted)));
    }

    /// As [`crate::Replicated::read_with`].
    pub fn read_with(
        &mut self,
        now: Instant,
        done: impl FnOnce(Result<&M, ReadError>) + Send + 'static,
    ) {
        match self.rules.begin_read(now) {
            Some(number) => self.served.expect(Waiting::Read(number, Box::new(done))),
            None => done(Err(ReadError::NotLeader { leader: self.rules.leader() })),
        }
        self.settle(now);
    }

    /// The last entry that a read beginning now must see, if this peer leads and has committed an
    /// entry in its term.
    pub fn read_index(&self) -> Option<EntryId> {
        self.rules.read_index()
    }

    /// As [`crate::Replicated::read_from_until`].
    pub fn read_from(
        &mut self,
        read_index: EntryId,
        now: Instant,
        done: impl FnOnce(Result<&M, ReadError>) + Send + 'static,
    ) {
        let number = self.rules.begin_read_at(read_index, now);
        self.served.expect(Waiting::Read(number, Box::new(done)));
        self.settle(now);
    }

    /// As [`crate::Raft::pursue_change`].
    pub fn pursue_change(
        &mut self,
        change: &Change,
        now: Instant,
    ) -> Result<ChangeState, ChangeError> {
        let state = self.rules.advance_membership_change(change, now);
        self.settle(now);
        state
    }

    /// Like [`crate::Raft::change_membership`], but a later call replaces the one that is waiting,
    /// and there is no result after `until`.
    pub fn change_members(&mut self, number: u64, change: Change, until: Instant, now: Instant) {
        self.change = Some(WaitingChange { number, change, until });
        self.set(Thread::Changer, Sleeping::Ready);
        self.settle(now);
    }

    /// Like [`crate::Raft::transfer_leadership`], without waiting. Returns whether there is a
    /// successor.
    pub fn transfer_leadership(&mut self, until: Instant, now: Instant) -> bool {
        let successor = self.rules.begin_leadership_transfer(None, until, now);
        self.settle(now);
        successor.is_some()
    }

    /// Like [`crate::Raft::transfer_leadership_to`], without waiting.
    pub fn transfer_leadership_to(&mut self, successor: PeerId, until: Instant, now: Instant) {
        self.rules.begin_leadership_transfer(Some(successor), until, now);
        self.settle(now);
    }

    /// As [`crate::Raft::retire_learner`].
    pub fn retire_learner(&mut self, learner: PeerId, now: Instant) {
        self.rules.retire_learner(learner, now);
        self.settle(now);
    }

    /// Stops the peer, as after a storage error, and fails every waiting caller.
    pub fn stop(mut self, error: &StorageError) {
        self.served.end(&Stopped(error.to_string()));
    }

    /// Takes the outputs of all steps since the last call.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// The earliest deadline of a sleeping thread.
    pub fn wakes_at(&self) -> Option<Instant> {
        self.threads.values().filter_map(Sleeping::deadline).min()
    }

    /// The identity of the entry at `index`, or of the log's base.
    pub fn id_at(&self, index: Index) -> Option<EntryId> {
        self.rules.log().id_at(index)
    }
}
