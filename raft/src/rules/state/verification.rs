//! A peer's state in the consistency checks of `rules/verification.rs`: its own result, the round
//! that it runs as the leader, and the latest outcome.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::comparison::{Comparison, Consistency, Examination, Outcome, Round};
use crate::configuration::Configuration;
use crate::types::PeerId;

/// A leader stops waiting for a member whose calls have failed for this long.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A leader stops waiting for a member that has not reached the round's index within this time.
const LAG_MAX: Duration = Duration::from_secs(20);
/// A leader stops waiting for a member whose check has made no progress for this long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// All that a peer knows about comparisons.
#[derive(Debug, Default)]
pub(crate) struct Verification {
    /// Whether the state machine makes digests. Otherwise the peer takes no part.
    pub(crate) is_on: bool,
    pub(crate) schedule: Schedule,
    /// The latest round that this peer has joined, and its progress or result in that round.
    pub(crate) own: Option<(Round, Examination)>,
    /// The round that this peer leads.
    pub(crate) collection: Option<Collection>,
    pub(crate) known: Consistency,
    pub(crate) quarantine: Quarantine,
}

/// When a leader begins the next round.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The time from one round to the next; `None` if rounds begin only on request.
    pub(crate) interval: Option<Duration>,
    /// The time from which the interval counts.
    pub(crate) since: Option<Instant>,
    /// No periodic round begins before this time, however short the interval is.
    pub(crate) not_before: Option<Instant>,
    /// Whether a caller waits for a round that has not begun yet.
    pub(crate) is_asked: bool,
    /// The number of the last round that this peer has begun.
    pub(crate) last_number: u64,
}

impl Schedule {
    /// When the next round is to begin without a request.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        let after_interval = self.since?.checked_add(self.interval?)?;
        Some(self.not_before.map_or(after_interval, |not_before| not_before.max(after_interval)))
    }
}

/// The state of the rules in `rules/quarantine.rs`.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// Whether this peer's divergence flag still has to be written to storage.
    pub(crate) must_record: bool,
    /// Whether this peer may campaign despite its quarantine, because it may be the only peer with
    /// all committed entries. The flag is set when the peer sees a candidate whose log is behind
    /// its own. It is cleared when the peer hears from a leader, or has been elected and begins to
    /// transfer the leadership.
    pub(crate) has_needed_log: bool,
    /// The voters that have declined to succeed this peer, and until when they are not asked again.
    pub(crate) declined_until: BTreeMap<PeerId, Instant>,
}

/// The leader's record of a running round of comparison, in which it collects the members' results.
/// The leader polls each member until that member has a result or times out.
#[derive(Debug)]
pub(crate) struct Collection {
    pub(crate) round: Round,
    /// Whether the round has an entry in the log.
    pub(crate) has_entry: bool,
    pub(crate) began_at: Instant,
    /// When the members are asked next.
    pub(crate) ask_at: Instant,
    configuration: Configuration,
    members: BTreeMap<PeerId, MemberProgress>,
}

/// One member in a [`Collection`].
#[derive(Debug)]
struct MemberProgress {
    examination: Examination,
    /// Since when its calls have failed, if the last one has.
    silent_since: Option<Instant>,
    /// When it last reported more bytes than before; at first, when the round began.
    advanced_at: Instant,
    /// The most bytes that it has reported as read.
    bytes: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    ToBeAsked,
    Asked,
    Settled,
}

impl Collection {
    pub(crate) fn begin(
        round: Round,
        has_entry: bool,
        configuration: Configuration,
        now: Instant,
    ) -> Self {
        let initial_progress = || MemberProgress {
            examination: Outcome::Behind.into(),
            silent_since: None,
            advanced_at: now,
            bytes: 0,
            stage: Stage::ToBeAsked,
        };
        let members =
            configuration.members().into_iter().map(|id| (id, initial_progress())).collect();
        Self { round, has_entry, began_at: now, ask_at: now, configuration, members }
    }

    /// Returns the members that have neither a result nor a request in flight, and marks them as
    /// asked.
    pub(crate) fn take_members_to_ask(&mut self) -> Vec<PeerId> {
        let open = self.members.iter_mut().filter(|(_, it)| it.stage == Stage::ToBeAsked);
        open.map(|(id, member)| {
            member.stage = Stage::Asked;
            *id
        })
        .collect()
    }

    /// Records the answer of the member `id`.
    pub(crate) fn on_answer(&mut self, id: PeerId, examination: Examination, now: Instant) {
        let Some(member) = self.members.get_mut(&id) else { return };
        if let Outcome::Working { bytes } = examination.outcome
            && bytes > member.bytes
        {
            member.bytes = bytes;
            member.advanced_at = now;
        }

        // Only a report of more bytes read extends a member's deadline. If every reply extended it,
        // a link that loses only some of its calls could keep the round open for ever.
        let silent_since = member.silent_since.take().unwrap_or(now);
        let settles_at = match examination.outcome {
            Outcome::Silent => {
                member.silent_since = Some(silent_since);
                silent_since + SILENCE_MAX
            }
            Outcome::Behind => member.advanced_at + LAG_MAX,
            Outcome::Working { .. } => member.advanced_at + STALL_MAX,
            _ => now,
        };
        let is_settled = now >= settles_at;
        member.stage = if is_settled { Stage::Settled } else { Stage::ToBeAsked };
        member.examination = examination;
    }

    /// About how many bytes all members together have read.
    pub(crate) fn bytes(&self) -> u64 {
        self.members.values().fold(0, |sum, member| sum.saturating_add(member.bytes))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.members.values().all(|member| member.stage == Stage::Settled)
    }

    pub(crate) fn into_comparison(self) -> Comparison {
        let examinations = self.members.into_iter().map(|(id, it)| (id, it.examination));
        Comparison::judge(self.round, &self.configuration, examinations.collect())
    }
}
