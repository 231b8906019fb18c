//! Consistency checks: the leader periodically compares digests of all members' states.
//!
//! Raft guarantees equal logs, but a non-deterministic state machine or a damaged file can still
//! make the states differ. A `Node` and the key-value server check for that every five minutes by
//! default. Each check is a *round*:
//!
//! 1. The leader appends a *mark*: a no-op entry whose payload identifies the round. A release
//!    without this feature skips it like any other no-op, so it is safe during a rolling upgrade.
//!    If the log has not grown since the last round, or the disks are full, the leader appends
//!    nothing and uses the last index of the log instead.
//! 2. Each applier stops at exactly that index, and takes a read-only *view* of its state. While
//!    the applier continues, the verifier thread computes the view's digest, and then *scrubs* the
//!    peer's files, that is, verifies their checksums.
//! 3. The leader polls each member until it has a result or times out. The request also identifies
//!    the round, which starts the check at a member if there is no mark.
//! 4. The leader [evaluates](Comparison::judge) the results by a majority of the voters, and sends
//!    the outcome to all members.
//!
//! A leader's state is *disputed* if the digests differ and none has a majority. If such a leader
//! sends its snapshot to a member, that member's state is merely a *copy* of the leader's. A copy
//! does not count towards the majority until the dispute is resolved. Otherwise a leader with a
//! wrong state could outvote a correct follower.
//!
//! A round is abandoned when its leader steps down. `quarantine.rs` describes what happens to a
//! peer that has diverged.

use std::time::{Duration, Instant};

use oarlock_rpc_core::codec;

use super::state::verification::Collection;
use super::{Due, Role, Rules};
use crate::comparison::{
    Comparison, Consistency, Examination, Outcome, Round, RoundId, Verdict, VerifyState,
};
use crate::error::SubmitError;
use crate::types::{Entry, EntryId, EntryKind, Index, PeerId};

/// How often a leader asks the members for their results.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// A short task for the verifier thread, which it also runs during the pauses of a digest.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VerifierTask {
    /// Ask these members for their results.
    Ask(Round, Vec<PeerId>),
    /// Tell all other members this result.
    Announce(Comparison),
    /// Tell the storage whether this peer has diverged.
    Record { is_diverged: bool },
}

/// At the leader.
impl Rules {
    /// The verifier thread's next short task.
    pub(crate) fn verifier_task_due(&mut self, now: Instant) -> Due<VerifierTask> {
        if std::mem::take(&mut self.verification.quarantine.must_record) {
            return Due::Now(VerifierTask::Record { is_diverged: self.is_diverged() });
        }

        let led_term = self.is_leader().then_some(self.current_term);
        self.verification.collection.take_if(|it| Some(it.round.id.term) != led_term);
        if led_term.is_none() {
            self.verification.schedule.is_asked = false;
            return Due::WhenWoken;
        }

        let next_round = self.round_due(now);
        if next_round == Due::Now(()) && !self.begin_round(now) {
            return Due::At(now + ASK_INTERVAL);
        }
        self.collection_due(now).or_at(next_round.deadline())
    }

    /// When the next round begins. A round that a caller has requested replaces a running periodic
    /// one.
    fn round_due(&self, now: Instant) -> Due<()> {
        let schedule = &self.verification.schedule;
        match (&self.verification.collection, schedule.next_at()) {
            (Some(running), _) if running.round.is_asked || !schedule.is_asked => Due::WhenWoken,
            _ if schedule.is_asked => Due::Now(()),
            (_, Some(at)) if at <= now => Due::Now(()),
            (_, Some(at)) => Due::At(at),
            (_, None) => Due::WhenWoken,
        }
    }

    /// Begins a round. Returns false if this leader is refusing entries for a reason other than
    /// full disks.
    fn begin_round(&mut self, now: Instant) -> bool {
        let last_index = self.log.last().index;
        let has_entry = match self.refusal() {
            None => self.verification.known.latest.as_ref().is_none_or(|it| it.index != last_index),
            // The log does not grow while the disks are full. All members therefore stop at its
            // last index anyway, and no entry is needed to mark the round.
            Some(SubmitError::NoSpace) => false,
            Some(_) => return false,
        };

        let schedule = &mut self.verification.schedule;
        schedule.last_number += 1;
        let round = Round {
            id: RoundId { term: self.current_term, number: schedule.last_number },
            index: last_index + Index::from(has_entry),
            is_asked: std::mem::take(&mut schedule.is_asked),
        };
        if has_entry {
            let mark = codec::encode(&round).expect("a few numbers fit");
            self.append_as_leader(EntryKind::NoOp, mark.into(), now);
        }
        let configuration = self.configuration().clone();
        self.verification.collection =
            Some(Collection::begin(round, has_entry, configuration, now));
        true
    }

    fn collection_due(&mut self, now: Instant) -> Due<VerifierTask> {
        if let Some(collection) = self.verification.collection.take_if(|it| it.is_complete()) {
            let began_at = collection.began_at;
            let comparison = collection.into_comparison();
            self.handle_comparison(comparison.clone(), now);

            // Pause for half of the round's duration, so that long rounds do not run back to back.
            self.verification.schedule.since = Some(began_at);
            self.verification.schedule.not_before = Some(now + (now - began_at) / 2);
            return Due::Now(VerifierTask::Announce(comparison));
        }

        let Some(collection) = &mut self.verification.collection else { return Due::WhenWoken };
        if now < collection.ask_at {
            return Due::At(collection.ask_at);
        }
        collection.ask_at = now + ASK_INTERVAL;
        let round = collection.round;
        let mut members = collection.take_members_to_ask();
        if let Some(at) = members.iter().position(|id| *id == self.me) {
            members.remove(at);
            let own = self.handle_digest(round);
            self.on_digest_reply(self.me, round.id, Some(own), now);
        }
        Due::Now(VerifierTask::Ask(round, members))
    }

    /// Handles a member's reply to the leader's poll in `round`; `None` means that the call failed.
    pub(crate) fn on_digest_reply(
        &mut self,
        peer: PeerId,
        round: RoundId,
        reply: Option<Examination>,
        now: Instant,
    ) {
        let Role::Leader { progress } = &self.role else { return };
        let verification = &mut self.verification;
        let Some(collection) = verification.collection.as_mut().filter(|it| it.round.id == round)
        else {
            return;
        };

        // A result counts only once the member is known to have this leader's log up to the index.
        let index = collection.round.index;
        let lacks_log = progress.get(&peer).is_some_and(|follower| follower.match_index < index);
        let examination = match reply {
            None => Outcome::Silent.into(),
            Some(_) if lacks_log => Outcome::Behind.into(),
            Some(examination) => examination,
        };

        self.wake.verifier = true;
        let is_overtaken = !collection.has_entry && self.log.last().index > index;
        if is_overtaken && examination.outcome == Outcome::Missed {
            // This round has no entry in the log that marks it, and the member had applied a later
            // entry before it learned of the round. Start a new round, this time with such an
            // entry.
            verification.schedule.is_asked |= collection.round.is_asked;
            verification.collection = None;
        } else {
            collection.on_answer(peer, examination, now);
        }
    }

    /// Records that this leader is sending its snapshot to `peer`. If the leader's state is
    /// disputed, the state of `peer` becomes a mere copy of it, and must not count towards a
    /// majority. A new round is then started, whose result tells all members so.
    pub(super) fn record_snapshot_copy(&mut self, peer: PeerId) {
        let Some(latest) = &mut self.verification.known.latest else { return };
        let is_in_dispute = latest.verdict_of(self.me) == Verdict::Disputed
            || (!latest.copies.is_empty() && latest.verdict_of(self.me) != Verdict::Agrees);
        if is_in_dispute && latest.copies.insert(peer) {
            self.verification.collection = None;
            self.verification.schedule.is_asked = true;
            self.wake.verifier = true;
        }
    }

    /// Requests a comparison. With the `ticket` from an earlier call, returns the state of that
    /// request instead.
    pub(crate) fn pursue_verification(&mut self, ticket: Option<RoundId>) -> VerifyState {
        let serves = |it: &&Comparison| {
            ticket.is_some_and(|ticket| it.round.term == ticket.term && it.round >= ticket)
        };
        if let Some(comparison) = self.verification.known.latest.as_ref().filter(serves) {
            return VerifyState::Done(comparison.clone());
        }
        if !self.is_known_leader() {
            return VerifyState::NotLeader;
        }

        let term = self.current_term;
        let ticket = ticket.filter(|ticket| ticket.term == term).unwrap_or_else(|| {
            self.verification.schedule.is_asked = true;
            self.wake.verifier = true;
            RoundId { term, number: self.verification.schedule.last_number + 1 }
        });
        let bytes = self.verification.collection.as_ref().map_or(0, Collection::bytes);
        VerifyState::Running { ticket, bytes }
    }
}

/// At every peer.
impl Rules {
    /// Lets this peer take part in comparisons. `is_diverged` is what its storage has recorded.
    pub(crate) fn begin_verifying(&mut self, is_diverged: bool, now: Instant) {
        self.verification.is_on = true;
        self.verification.known.is_diverged = is_diverged;
        self.verification.schedule.since = Some(now);
    }

    pub(crate) fn is_verifying(&self) -> bool {
        self.verification.is_on
    }

    /// Sets the time from one round to the next, for the terms in which this peer leads.
    pub(crate) fn set_verify_interval(&mut self, interval: Option<Duration>) {
        self.verification.schedule.interval = interval;
        self.wake.verifier = true;
    }

    pub(crate) fn consistency(&self) -> &Consistency {
        &self.verification.known
    }

    /// Handles the leader's poll for this peer's result in `round`.
    pub(crate) fn handle_digest(&mut self, round: Round) -> Examination {
        if !self.verification.is_on {
            return Outcome::Failed("its state machine makes no digests".to_owned()).into();
        }
        self.join_round(round);
        let examination = match &self.verification.own {
            Some((own, examination)) if *own == round => examination.clone(),
            _ => Outcome::Missed.into(),
        };
        let latest = self.verification.known.latest.as_ref();
        let copies = latest.map_or_default(|it| it.copies.clone());
        Examination { was_diverged: self.is_diverged(), copies, ..examination }
    }

    /// Abandons any earlier round, and waits for the applier to reach the index of `round`.
    fn join_round(&mut self, round: Round) {
        if self.verification.own.as_ref().is_none_or(|(own, _)| own.id < round.id) {
            self.verification.own = Some((round, Outcome::Behind.into()));
            self.wake.committed = true;
            self.wake.verifier = true;
        }
    }

    /// The index at which the applier is to take a view.
    fn awaited_index(&self) -> Option<Index> {
        let (round, examination) = self.verification.own.as_ref()?;
        (examination.outcome == Outcome::Behind).then_some(round.index)
    }

    /// Shortens the applier's next batch, so that it ends at the index at which a view is due.
    pub(super) fn end_batch_at_round(&mut self, entries: &mut Vec<Entry>) {
        if !self.verification.is_on {
            return;
        }
        if let Some(round) = entries.iter().rev().find_map(round_of_mark) {
            self.join_round(round);
        }
        if let Some(index) = self.awaited_index()
            && let Some(at) = entries.iter().position(|entry| entry.id.index == index)
        {
            entries.truncate(at + 1);
        }
    }

    /// Returns the round whose view is due at exactly `applied`. If the applier has already passed
    /// that round's index, records that the round was missed.
    pub(super) fn take_view_due(&mut self, applied: Index) -> Option<Round> {
        let index = self.awaited_index().filter(|index| *index <= applied)?;
        let (round, examination) = self.verification.own.as_mut()?;
        let is_due = index == applied;
        examination.outcome = if is_due { Outcome::Working { bytes: 0 } } else { Outcome::Missed };
        is_due.then_some(*round)
    }

    /// Whether this peer's examination in `round` is still wanted.
    pub(crate) fn is_examining(&self, round: Round) -> bool {
        self.verification.own.as_ref().is_some_and(|(own, _)| *own == round)
    }

    /// Records how far this peer has come in `round`.
    pub(crate) fn on_examined(&mut self, round: Round, examination: Examination) {
        let Some((_, own)) = self.verification.own.as_mut().filter(|(own, _)| *own == round) else {
            return;
        };
        if matches!(examination.outcome, Outcome::Digest(_) | Outcome::Damaged) {
            self.verification.known.damaged_files.clone_from(&examination.damaged_files);
        }
        *own = examination;
    }

    /// Handles the result of a round.
    pub(crate) fn handle_comparison(&mut self, comparison: Comparison, now: Instant) {
        let latest = self.verification.known.latest.as_ref();
        if !self.verification.is_on || latest.is_some_and(|it| it.round >= comparison.round) {
            return;
        }
        match comparison.verdict_of(self.me) {
            Verdict::Agrees => self.set_diverged(false, now),
            Verdict::Diverged => self.set_diverged(true, now),
            Verdict::Disputed | Verdict::Unknown => {}
        }
        self.verification.known.latest = Some(comparison);
        self.verification.schedule.since = Some(now);
        self.wake.verifier = true;
    }
}

/// If `entry` is the no-op that starts a round of comparison, returns the round that its payload
/// describes. The entry is ignored unless its own index and term match those in the payload, since
/// a tool may have copied the entry from another log.
fn round_of_mark(entry: &Entry) -> Option<Round> {
    let payload = (entry.tag == EntryKind::NoOp.tag()).then_some(&entry.data)?;
    let round: Round = codec::decode(payload).ok()?;
    (entry.id == EntryId::new(round.index, round.id.term)).then_some(round)
}

#[cfg(test)]
mod tests;
