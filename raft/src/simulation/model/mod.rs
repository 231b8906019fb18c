//! A peer as an immutable value, for the model checker in `testing/model_checker`.
//!
//! [`Peer::step`] maps a state and an [`Input`] to the next state. It calls the rules as the threads
//! of a real peer do. Every choice that a real peer leaves to timing is an input here, so that the
//! checker can try all of them. `rules/model.rs` defines which parts of the state are abstracted.

mod disk;
mod machine;
mod message;
mod view;

use std::sync::Arc;
use std::time::Instant;

use oarlock_storage::{StagedSnapshot, StorageId};

pub use disk::Disk;
pub use machine::Machine;
pub use message::{Body, Message};
pub use view::{View, is_bootstrap_done};

use super::message::on_reply;
use super::{Request, Sent};
use crate::change::Change;
use crate::configuration::Configuration;
use crate::fingerprint::fingerprint;
use crate::mutation::{AfterDurable, WriteWork};
use crate::options::Options;
use crate::rules::{
    ApplyWork, Confirmation, Due, Persisted, ReadNumber, Role, Rules, SnapshotReason, Timer,
    VoteRound, WriteReport,
};
use crate::types::{EntryId, Index, PeerId};

/// The properties of a peer that never change.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The peer's id.
    pub me: PeerId,
    /// The configuration to use while the disk has none.
    pub initial: Configuration,
    /// The options of Raft.
    pub options: Options,
    /// The time at which the clock stands. It must be at least a few election timeouts after the
    /// earliest `Instant`.
    pub now: Instant,
    /// Whether a write waits for [`Input::FinishWrite`]. Otherwise it completes within its step.
    pub has_slow_disk: bool,
    /// Whether committed entries wait for [`Input::Apply`]. Otherwise they are applied at once.
    pub has_slow_applier: bool,
}

/// An event at one peer. An input that does not apply to the peer's state changes nothing.
#[derive(Clone, Copy)]
pub enum Input<'a> {
    /// The election timeout expires, or the time limit of the rollback check. A leader finds that
    /// it has heard from no follower.
    Timeout,
    /// A new leader stops waiting for the initial voters.
    BootstrapTimeout,
    /// A leadership transfer times out.
    TransferTimeout,
    /// The peer sends the request of its current round of votes to this voter.
    RequestVote(PeerId),
    /// The leader sends its next message to this follower, with at most this many entries.
    Replicate(PeerId, usize),
    /// The leader sends a message without entries to this follower.
    Heartbeat(PeerId),
    /// A request or a reply arrives.
    Receive(&'a Message),
    /// A reply arrives after the leader has stopped tracking its request (see `Progress::epoch`).
    ReceiveUntracked(&'a Message),
    /// A call fails, because this request or reply was lost.
    CallFailed(&'a Message),
    /// This other peer has restarted, so the replies to its earlier calls cannot reach it.
    CallerRestarted(PeerId),
    /// The write in progress completes.
    FinishWrite,
    /// The applier applies the committed entries, or restores a snapshot.
    Apply,
    /// A client submits a command.
    Submit,
    /// The peer takes a snapshot.
    Snapshot {
        /// Whether a leader retains the compacted entries for its followers.
        retains_entries: bool,
    },
    /// An administrator's membership change takes its next step.
    Change(&'a Change),
    /// The leader begins to transfer its leadership to this peer.
    Transfer(PeerId),
    /// A read begins at the leader. Its result must include this index.
    Read(Index),
    /// Like `Read`, but the state is read first and the leadership is confirmed afterwards.
    ShortRead(Index),
    /// A read begins with this read index from a leader.
    ReadAt(EntryId),
    /// The peer crashes after this many steps of the write in progress, and restarts.
    Crash(usize),
    /// The peer restarts with another disk.
    ReplaceDisk(&'a Disk),
}

/// What a step shows to the outside.
#[derive(Debug, Default)]
pub struct Effects {
    /// The messages that the peer has sent.
    pub messages: Vec<Message>,
    /// The reads that it has served.
    pub reads: Vec<ServedRead>,
}

/// The result of a read.
#[derive(Clone, Copy, Debug, Hash)]
pub struct ServedRead {
    /// The index that the result had to include.
    pub required: Index,
    /// The index that it includes.
    pub seen: Index,
}

/// A read in the rules' queue.
#[derive(Clone, Copy, Hash)]
struct QueuedRead {
    number: ReadNumber,
    required: Index,
    /// The read index that a follower would be given once this read is confirmed.
    read_index: Option<Index>,
}

/// The state of a peer, including its disk and its state machine.
#[derive(Hash)]
pub struct Peer {
    rules: Rules,
    disk: Arc<Disk>,
    machine: Machine,
    writing: Option<WriteWork>,
    /// The round of votes that waits until the peer's own vote is on disk.
    next_round: Option<AfterDurable<VoteRound>>,
    /// The round whose requests may be sent.
    round: Option<VoteRound>,
    /// The replies that wait for the disk.
    outbox: Vec<AfterDurable<Message>>,
    reads: Vec<QueuedRead>,
    short_reads: Vec<(Confirmation, ServedRead)>,
}

impl Peer {
    /// A peer that has just started with `disk`.
    pub fn start(settings: &Settings, disk: &Disk) -> Self {
        let Settings { me, initial, options, now, .. } = settings;
        let stored = disk.stored().clone();
        let machine = stored.snapshot.as_ref().map_or_default(Machine::from_snapshot);
        let mut rules = Rules::recovered(*me, initial.clone(), stored, options.clone(), *now)
            .expect("a peer can read what it has written");
        rules.set_storage_id(disk.storage_id(), *now);
        let mut peer = Self {
            rules,
            disk: Arc::new(disk.reopened()),
            machine,
            writing: None,
            next_round: None,
            round: None,
            outbox: Vec::new(),
            reads: Vec::new(),
            short_reads: Vec::new(),
        };
        peer.settle(settings, &mut Effects::default());
        peer
    }

    /// A hash that identifies the state.
    pub fn fingerprint(&self) -> u128 {
        fingerprint(self)
    }

    /// The state after `input`.
    ///
    /// # Panics
    ///
    /// If an assertion in the rules or in the persister fails.
    pub fn step(&self, settings: &Settings, input: Input) -> (Self, Effects) {
        let mut next = Self {
            rules: self.rules.abstracted(settings.now),
            disk: Arc::clone(&self.disk),
            machine: self.machine,
            writing: self.writing.clone(),
            next_round: self.next_round.clone(),
            round: self.round.clone(),
            outbox: self.outbox.clone(),
            reads: self.reads.clone(),
            short_reads: self.short_reads.clone(),
        };
        let mut effects = Effects::default();
        next.handle(settings, input, &mut effects);
        next.settle(settings, &mut effects);
        (next, effects)
    }

    fn handle(&mut self, settings: &Settings, input: Input, effects: &mut Effects) {
        let now = settings.now;
        match input {
            Input::Timeout => self.rules.expire(Timer::Election, now),
            Input::BootstrapTimeout => self.rules.expire(Timer::Bootstrap, now),
            Input::TransferTimeout => self.rules.expire(Timer::Transfer, now),
            Input::RequestVote(to) => effects.messages.extend(self.vote_request(to)),
            Input::Replicate(to, entries_max) if self.leads(to) => {
                let configured = self.rules.replace_append_entries_max(entries_max);
                effects.messages.extend(self.next_request(to, now).or_else(|| {
                    self.rules.expire(Timer::Idle(to), now);
                    self.next_request(to, now)
                }));
                self.rules.replace_append_entries_max(configured);
            }
            Input::Heartbeat(to) if self.leads(to) => {
                self.rules.expire(Timer::Heartbeat(to), now);
                effects.messages.extend(self.next_request(to, now));
            }
            Input::Replicate(..) | Input::Heartbeat(_) => {}
            Input::Receive(message) => self.receive(message, message.sent.clone(), now),
            Input::ReceiveUntracked(message) => {
                let mut sent = message.sent.clone();
                if let Sent::Append(_, append) = &mut sent {
                    append.epoch = u64::MAX;
                }
                self.receive(message, sent, now);
            }
            Input::CallFailed(lost) => {
                let callee = if lost.from == settings.me { lost.to } else { lost.from };
                on_reply(&mut self.rules, callee, &lost.sent, None, now);
            }
            Input::CallerRestarted(caller) => self.outbox.retain(|reply| reply.value.to != caller),
            Input::FinishWrite => self.finish_write(now),
            Input::Apply => self.run_applier(true, now, effects),
            Input::Submit => {
                let command = settings.me.0.to_le_bytes().to_vec();
                self.rules.start(&mut std::iter::once(command.into()), now);
            }
            Input::Snapshot { retains_entries } => self.take_snapshot(retains_entries, now),
            Input::Change(change) => drop(self.rules.advance_membership_change(change, now)),
            Input::Transfer(to) => {
                let until = now + self.rules.election_timeout_max();
                self.rules.begin_leadership_transfer(Some(to), until, now);
            }
            Input::Read(required) => {
                let read_index = self.rules.read_index().map(|id| id.index);
                let number = self.rules.begin_read(now);
                self.reads.extend(number.map(|number| QueuedRead { number, required, read_index }));
            }
            Input::ShortRead(required) => {
                let read = ServedRead { required, seen: self.machine.index };
                let confirmation = self.rules.begin_confirmation(read.seen, now);
                self.short_reads.extend(confirmation.map(|confirmation| (confirmation, read)));
            }
            Input::ReadAt(id) => {
                let number = self.rules.begin_read_at(id, now);
                self.reads.push(QueuedRead { number, required: id.index, read_index: None });
            }
            Input::Crash(written) => {
                let steps = self.writing.as_ref().map_or(&[][..], |work| &work.steps[..written]);
                *self = Self::start(settings, &self.disk.after(steps).0);
            }
            Input::ReplaceDisk(disk) => *self = Self::start(settings, disk),
        }
    }

    fn leads(&self, follower: PeerId) -> bool {
        matches!(self.rules.role(), Role::Leader { progress } if progress.contains_key(&follower))
    }

    fn vote_request(&self, to: PeerId) -> Option<Message> {
        let args = &self.round.as_ref().filter(|round| round.voters.contains(&to))?.args;
        let body = Body::Request(Request::vote(args.clone(), self.rules.header_for(to)));
        Some(Message { from: self.rules.me(), to, body, sent: Sent::Vote(args.clone()) })
    }

    fn next_request(&mut self, to: PeerId, now: Instant) -> Option<Message> {
        let Due::Now(outgoing) = self.rules.replication_due(to, now) else { return None };
        let (request, mut sent) = Request::of(outgoing);
        if let Sent::Append(_, append) = &mut sent {
            // The abstraction is about to make the follower's current epoch number 0.
            append.epoch = 0;
        }
        Some(Message { from: self.rules.me(), to, body: Body::Request(request), sent })
    }

    fn receive(&mut self, message: &Message, sent: Sent, now: Instant) {
        match &message.body {
            Body::Request(request) => {
                let AfterDurable { value, until } = request.handle(&mut self.rules, now);
                let body = Body::Reply(value);
                let value = Message { from: message.to, to: message.from, body, sent };
                self.outbox.push(AfterDurable { value, until });
            }
            Body::Reply(reply) => on_reply(&mut self.rules, message.from, &sent, Some(reply), now),
        }
    }

    fn finish_write(&mut self, now: Instant) {
        let Some(work) = self.writing.take() else { return };
        let (disk, snapshot) = self.disk.after(&work.steps);
        self.disk = Arc::new(disk);
        let report =
            WriteReport { persisted: Persisted::All, snapshot, has_room: true, log_bytes: 0 };
        drop(self.rules.on_written(work.through, report, now));
    }

    fn take_snapshot(&mut self, retains_entries: bool, now: Instant) {
        let why = if retains_entries {
            SnapshotReason::Costly { limit: u64::MAX, is_retry: true }
        } else {
            SnapshotReason::Asked
        };
        if let Some((meta, _)) = self.rules.begin_snapshot(self.machine.index, why, now) {
            let handle = Box::new(self.machine.to_snapshot(self.rules.me()));
            drop(self.rules.snapshot_written(StagedSnapshot { meta, handle }, why, false));
        }
    }

    /// Does the work that needs no further input, and then abstracts the state.
    fn settle(&mut self, settings: &Settings, effects: &mut Effects) {
        let now = settings.now;
        // Each of these two threads can give the other one more work.
        while self.run_election_thread(now) | self.run_log_writer(settings) {}
        self.run_applier(!settings.has_slow_applier, now, effects);

        let rules = &self.rules;
        let released = self.outbox.extract_if(.., |reply| rules.mutations().has(reply.until));
        effects.messages.extend(released.map(|reply| reply.value));
        self.short_reads.retain(|(confirmation, read)| {
            let is_confirmed = rules.is_confirmed(*confirmation);
            effects.reads.extend((is_confirmed == Some(true)).then_some(*read));
            is_confirmed.is_none()
        });
        rules.check_invariants();

        self.round.take_if(|round| !rules.is_in_round(&round.args));
        if self.disk.storage_id() == StorageId::default() {
            // Without storage ids, no decision depends on a header.
            let waiting = self.outbox.iter_mut().map(|reply| &mut reply.value);
            effects.messages.iter_mut().chain(waiting).for_each(Message::clear_header);
        }
        self.rules = self.rules.abstracted(now);
        let offset = self.rules.renumber_mutations();
        self.writing.iter_mut().for_each(|work| work.through -= offset);
        self.next_round.iter_mut().for_each(|round| round.until.renumber(offset));
        self.outbox.iter_mut().for_each(|reply| reply.until.renumber(offset));
    }

    /// Returns whether a round of votes has begun.
    fn run_election_thread(&mut self, now: Instant) -> bool {
        if self.next_round.is_none()
            && let Due::Now(round) = self.rules.election_due(now)
        {
            self.next_round = Some(round);
        }
        let mutations = self.rules.mutations();
        let Some(round) = self.next_round.take_if(|round| mutations.has(round.until)) else {
            return false;
        };
        self.rules.on_own_vote(&round.value.args, now);
        self.round = Some(round.value);
        true
    }

    /// Returns whether a write has completed.
    fn run_log_writer(&mut self, settings: &Settings) -> bool {
        if self.writing.is_none()
            && let Due::Now(work) = self.rules.writes_due(settings.now)
        {
            self.writing = Some(work);
        }
        let completes = self.writing.is_some() && !settings.has_slow_disk;
        if completes {
            self.finish_write(settings.now);
        }
        completes
    }

    /// Serves the reads that are ready. Changes the state machine only if `may_apply` is true.
    fn run_applier(&mut self, may_apply: bool, now: Instant, effects: &mut Effects) {
        while let Due::Now(work) = self.rules.apply_due(self.machine.index, now) {
            match work {
                ApplyWork::Entries(_) | ApplyWork::Restore(_) if !may_apply => return,
                ApplyWork::Entries(entries) => {
                    self.machine = entries.iter().fold(self.machine, Machine::after);
                    self.rules.end_applier_pause();
                }
                ApplyWork::Restore(snapshot) => self.machine = Machine::from_snapshot(&snapshot),
                ApplyWork::ServeReads { through } => {
                    let applied = self.machine.index;
                    for read in self.reads.extract_if(.., |read| read.number <= through) {
                        let seen = read.read_index.map_or(applied, |index| index.min(applied));
                        effects.reads.push(ServedRead { required: read.required, seen });
                    }
                }
                ApplyWork::FailReads { through } => self.reads.retain(|read| read.number > through),
                ApplyWork::Published(..) | ApplyWork::Snapshot(..) | ApplyWork::View(_) => {
                    unreachable!("the model does not ask for {work:?}")
                }
            }
        }
    }
}
