//! Compares the members' states, in rounds that the leader begins.
//!
//! 1. The leader appends a *mark*: a no-op whose payload names the round. A build that makes no digests
//!    skips it like any no-op. If the log has not grown since the last round, the leader appends nothing,
//!    and names the log's last index instead.
//! 2. Each applier stops at that index, and takes a view of its state. The verifier thread digests the
//!    view, and then scrubs the peer's files.
//! 3. The leader asks each member again and again, until that has a result or is given up. The question
//!    names the round too, and so starts a member for which there is no mark.
//! 4. The leader [judges](Comparison::judge) the results, and tells all members.
//!
//! A round ends with its leader's term. `quarantine.rs` has what follows for a peer that has diverged.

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

/// A short piece of work for the verifier thread.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VerifierChore {
    /// Ask these members for their examinations.
    Ask(Round, Vec<PeerId>),
    /// Tell all other members this result.
    Announce(Comparison),
    /// Tell the storage whether this peer has diverged.
    Record { is_diverged: bool },
}

/// At the leader.
impl Rules {
    /// The verifier thread's next chore.
    pub(crate) fn verifier_chore_due(&mut self, now: Instant) -> Due<VerifierChore> {
        if std::mem::take(&mut self.verification.quarantine.must_record) {
            return Due::Now(VerifierChore::Record { is_diverged: self.is_diverged() });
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

    /// Whether a round is to begin. One that a caller waits for replaces one that none waits for.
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

    /// Begins a round, unless this leader takes no entries for the moment.
    fn begin_round(&mut self, now: Instant) -> bool {
        let last_index = self.log.last().index;
        let has_entry = match self.refusal() {
            None => self.verification.known.latest.as_ref().is_none_or(|it| it.index != last_index),
            // The log stands still while the disks are full.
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

    fn collection_due(&mut self, now: Instant) -> Due<VerifierChore> {
        if let Some(collection) = self.verification.collection.take_if(|it| it.is_complete()) {
            let began_at = collection.began_at;
            let comparison = collection.into_comparison();
            self.handle_comparison(comparison.clone(), now);

            // Rounds of a large state do not follow each other without a rest.
            self.verification.schedule.since = Some(began_at);
            self.verification.schedule.rests_until = Some(now + (now - began_at) / 2);
            return Due::Now(VerifierChore::Announce(comparison));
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
        Due::Now(VerifierChore::Ask(round, members))
    }

    /// Handles a member's answer to the question of `round`; `None` means that the call failed.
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
            // A command has come between. The round begins again, with a mark.
            verification.schedule.is_asked |= collection.round.is_asked;
            verification.collection = None;
        } else {
            collection.on_answer(peer, examination, now);
        }
    }

    /// Notes that `peer` is sent this leader's snapshot. If this leader's state is in dispute, a round begins
    /// anew, which tells all members that `peer` is a mere copy.
    pub(super) fn note_copy(&mut self, peer: PeerId) {
        let Some(latest) = &mut self.verification.known.latest else { return };
        let is_in_dispute = latest.verdict_of(self.me) == Verdict::Disputed
            || (!latest.copies.is_empty() && latest.verdict_of(self.me) != Verdict::Agrees);
        if is_in_dispute && latest.copies.insert(peer) {
            self.verification.collection = None;
            self.verification.schedule.is_asked = true;
            self.wake.verifier = true;
        }
    }

    /// Asks for a comparison, or with the `ticket` of an earlier call, for its state.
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

    /// Handles the leader's question for this peer's examination in `round`.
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
        let copies = latest.map(|it| it.copies.clone()).unwrap_or_default();
        Examination { was_diverged: self.is_diverged(), copies, ..examination }
    }

    /// Gives up the examination of an earlier round, and waits for the index of `round`.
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

    /// Ends the applier's next `entries` where it is to take a view.
    pub(super) fn cut_at_round(&mut self, entries: &mut Vec<Entry>) {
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

    /// Takes the round for which the applier is to take a view now, having `applied` that far.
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

/// The round that `entry` is the mark of. An entry that a tool has moved to another log marks nothing.
fn round_of_mark(entry: &Entry) -> Option<Round> {
    let payload = (entry.tag == EntryKind::NoOp.tag()).then_some(&entry.data)?;
    let round: Round = codec::decode(payload).ok()?;
    (entry.id == EntryId::new(round.index, round.id.term)).then_some(round)
}

#[cfg(test)]
mod tests;
