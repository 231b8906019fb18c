//! The simulated threads of a peer. Each runs one iteration of its loop at a time, and this module tracks what each
//! sleeping thread is waiting for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::{Output, Peer, Request, Sent, WaitingChange};
use crate::change::{ChangeError, ChangeState};
use crate::configuration::Configuration;
use crate::mutation::AfterDurable;
use crate::peer::jobs::FrozenState;
use crate::replicated::sink::{CapturedState, capture_state};
use crate::replicated::state_machine::StateMachine;
use crate::rules::{ApplyWork, Due, SnapshotReason, VoteRound, Wake};
use crate::types::{Index, PeerId};

/// A thread of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Thread {
    Election,
    Writer,
    Applier,
    Members,
    /// A caller that waits for a membership change.
    Changer,
    To(PeerId),
}

impl Thread {
    /// Whether the condition variable it waits on is notified.
    fn is_woken_by(self, wake: Wake) -> bool {
        match self {
            Self::Election => wake.election,
            Self::Writer => wake.log_writer,
            Self::Applier => wake.committed,
            Self::Members | Self::Changer => wake.members,
            Self::To(_) => wake.entries_to_send,
        }
    }
}

/// What a thread waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sleeping {
    /// Nothing. The thread is about to look for work.
    Ready,
    /// A notification, or this moment.
    Until(Option<Instant>),
    /// The disk.
    OnDisk,
}

impl Sleeping {
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Until(deadline) => *deadline,
            Self::Ready | Self::OnDisk => None,
        }
    }

    fn can_run(self, now: Instant) -> bool {
        match self {
            Self::Ready => true,
            Self::Until(deadline) => deadline.is_some_and(|deadline| deadline <= now),
            Self::OnDisk => false,
        }
    }
}

/// The threads of a peer that replicates to `others`, all ready to run.
pub(super) fn threads(others: impl Iterator<Item = PeerId>) -> BTreeMap<Thread, Sleeping> {
    [Thread::Election, Thread::Writer, Thread::Applier, Thread::Members, Thread::Changer]
        .into_iter()
        .chain(others.map(Thread::To))
        .map(|thread| (thread, Sleeping::Ready))
        .collect()
}

impl<M: StateMachine> Peer<M> {
    pub(super) fn set(&mut self, thread: Thread, sleeping: Sleeping) {
        self.threads.insert(thread, sleeping);
    }

    /// Ends a step, and runs the threads that are ready until all of them sleep.
    pub(super) fn settle(&mut self, now: Instant) {
        loop {
            self.notify(None);
            self.release_replies();
            self.send_votes_if_durable(now);
            let ready: Vec<Thread> = self
                .threads
                .iter()
                .filter(|(_, sleeping)| sleeping.can_run(now))
                .map(|(thread, _)| *thread)
                .collect();
            if ready.is_empty() || self.has_stopped() {
                break;
            }
            assert_eq!(self.rules.contradiction(), None, "S{}", self.rules.me());
            let thread = ready[self.order.below(ready.len() as u64) as usize];
            self.run(thread, now);
        }
        self.rules.check_invariants();
    }

    fn run(&mut self, thread: Thread, now: Instant) {
        match thread {
            Thread::Election => {
                let due = self.rules.election_due(now);
                if let Some(round) = self.work_or_sleep(thread, due, now) {
                    self.round = Some(round);
                    self.set(thread, Sleeping::OnDisk);
                }
            }
            Thread::Writer => {
                let due = self.rules.writes_due(now);
                if let Some(work) = self.work_or_sleep(thread, due, now) {
                    self.writing = Some(work);
                    self.set(thread, Sleeping::OnDisk);
                    self.outputs.push(Output::WriteLog);
                }
            }
            Thread::Applier => {
                let due = self.rules.apply_due(self.applied, now);
                if let Some(work) = self.work_or_sleep(thread, due, now) {
                    self.apply(work, now);
                }
            }
            Thread::Members => {
                let due = self.members_due();
                match self.work_or_sleep(thread, due, now) {
                    Some(Some(wanted)) => self.set_followers(&wanted),
                    Some(None) => {
                        self.is_removed = true;
                        self.outputs.push(Output::Removed);
                    }
                    None => {}
                }
            }
            Thread::Changer => {
                let due = self.change_due(now);
                if let Some(result) = self.work_or_sleep(thread, due, now)
                    && let Some(WaitingChange { number, .. }) = self.change.take()
                {
                    self.outputs.push(Output::ChangeEnded { number, result });
                }
            }
            Thread::To(peer) => {
                let due = self.rules.replication_due(peer, now);
                if let Some(send) = self.work_or_sleep(thread, due, now) {
                    let (request, sent) = Request::of(send);
                    self.call(peer, request, sent);
                }
            }
        }
    }

    /// The result of the awaited membership change, once it has completed or failed.
    fn change_due(&mut self, now: Instant) -> Due<Result<Configuration, ChangeError>> {
        self.change.take_if(|waiting| waiting.until <= now);
        let Some(WaitingChange { change, until, .. }) = &self.change else { return Due::WhenWoken };
        match self.rules.advance_membership_change(change, now) {
            Ok(ChangeState::Done(configuration)) => Due::Now(Ok(configuration)),
            Ok(_) => Due::At(*until),
            Err(error) => Due::Now(Err(error)),
        }
    }

    /// The members thread's next work. If the membership has changed, the work is `Some` with the members to connect
    /// to. If this peer was removed, the work is `None`.
    fn members_due(&self) -> Due<Option<BTreeSet<PeerId>>> {
        if self.rules.is_removed() {
            return Due::Now(None);
        }
        let wanted: BTreeSet<PeerId> = self.rules.other_members().into_keys().collect();
        let fed = self.threads.keys().filter_map(|thread| match thread {
            Thread::To(peer) => Some(peer),
            _ => None,
        });
        if fed.eq(&wanted) { Due::WhenWoken } else { Due::Now(Some(wanted)) }
    }

    /// Starts replication threads for `wanted`, and ends all others.
    fn set_followers(&mut self, wanted: &BTreeSet<PeerId>) {
        self.threads.retain(|thread, _| match thread {
            Thread::To(peer) => wanted.contains(peer),
            _ => true,
        });
        for &peer in wanted {
            self.threads.entry(Thread::To(peer)).or_insert(Sleeping::Ready);
        }
    }

    /// Returns the work that is `due` for a thread, or puts the thread to sleep. A thread is not
    /// woken by its own notification.
    fn work_or_sleep<T>(&mut self, thread: Thread, due: Due<T>, now: Instant) -> Option<T> {
        self.notify(Some(thread));
        let sleeping = match due {
            Due::Now(work) => {
                self.set(thread, Sleeping::Ready);
                return Some(work);
            }
            Due::At(deadline) => {
                assert!(deadline > now, "{thread:?} waits for a moment that has passed: a spin");
                Sleeping::Until(Some(deadline))
            }
            Due::WhenWoken => Sleeping::Until(None),
        };
        self.set(thread, sleeping);
        None
    }

    fn notify(&mut self, except: Option<Thread>) {
        let wake = self.rules.take_wake();
        for (thread, sleeping) in &mut self.threads {
            if Some(*thread) != except
                && matches!(sleeping, Sleeping::Until(_))
                && thread.is_woken_by(wake)
            {
                *sleeping = Sleeping::Ready;
            }
        }
    }

    /// Releases the replies that no longer wait for the disk.
    pub(super) fn release_replies(&mut self) {
        let rules = &self.rules;
        let answers = self.outbox.extract_if(.., |answer| rules.mutations().has(answer.until));
        let answers = answers.map(|answer| answer.value);
        self.outputs.extend(answers.map(|(reply_to, reply)| Output::Reply { reply_to, reply }));
    }

    /// Lets the election thread go on if its own vote is on disk.
    fn send_votes_if_durable(&mut self, now: Instant) {
        let mutations = self.rules.mutations();
        if let Some(AfterDurable { value, .. }) =
            self.round.take_if(|round| mutations.has(round.until))
        {
            self.set(Thread::Election, Sleeping::Ready);
            self.send_round(&value, now);
        }
    }

    fn send_round(&mut self, round: &VoteRound, now: Instant) {
        self.rules.on_own_vote(&round.args, now);
        self.notify(None);
        for &voter in &round.voters {
            let request = Request::vote(round.args.clone(), self.rules.header_for(voter));
            self.call(voter, request, Sent::Vote(round.args.clone()));
        }
    }

    fn call(&mut self, to: PeerId, request: Request, sent: Sent) {
        let call = self.next_call;
        self.next_call += 1;
        self.calls.insert(call, (to, sent));
        self.outputs.push(Output::Request { to, call, request });
    }

    fn apply(&mut self, work: ApplyWork, now: Instant) {
        match work {
            ApplyWork::Entries(entries) => {
                self.served.apply_all(&entries).expect("every command can be read");
                self.applied = entries.last().map_or(self.applied, |entry| entry.id.index);
                self.snapshot_if_log_is_long(now);
            }
            ApplyWork::Restore(snapshot) => {
                self.served.restore(&snapshot).expect("every snapshot can be restored");
                self.applied = snapshot.meta.last_included.index;
            }
            ApplyWork::Snapshot(applied, why) => {
                if why == SnapshotReason::Asked || self.snapshot_log_bytes.is_some() {
                    self.snapshot(applied, why, now);
                }
            }
            ApplyWork::Published(snapshot, _) => {
                drop(self.served.machine.published(&snapshot));
                self.snapshot_if_log_is_long(now);
            }
            ApplyWork::View(_) => unreachable!("a simulated peer takes no part in comparisons"),
            ApplyWork::ServeReads { through } => self.served.serve_reads(through),
            ApplyWork::FailReads { through } => {
                self.served.fail_reads(through, self.rules.leader());
            }
        }
    }

    fn snapshot_if_log_is_long(&mut self, now: Instant) {
        if let Some(limit) = self.snapshot_log_bytes.filter(|_| !self.served.is_replaying()) {
            self.snapshot(self.applied, SnapshotReason::LogIsLong { limit }, now);
        }
    }

    fn snapshot(&mut self, applied: Index, why: SnapshotReason, now: Instant) {
        let begun = self.rules.begin_snapshot(applied, why, now);
        let Some((meta, current)) = begun else { return };
        let taken = capture_state(&mut self.served, current.as_ref(), why);
        if self.served.is_ahead() {
            return self.rules.snapshot_failed(now);
        }
        match taken.expect("the state can be written") {
            // If the snapshot cannot be written, the log is not compacted.
            CapturedState::Small(content) => match self.stage.write_all(meta, &content) {
                Ok(staged) => drop(self.rules.snapshot_written(staged, why, false)),
                Err(_) => self.rules.snapshot_failed(now),
            },
            CapturedState::Large(state) => {
                self.frozen = Some(FrozenState { meta, why, state });
                self.outputs.push(Output::WriteSnapshot);
            }
        }
    }
}
