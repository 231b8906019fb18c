//! A peer's share in the comparison of states: its own examination, the round that it leads, and what
//! it knows of the result.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::comparison::{Comparison, Consistency, Examination, Outcome, Round};
use crate::configuration::Configuration;
use crate::types::PeerId;

/// A leader gives up a member that has not answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// It gives up a member that has not reached the round's index after this time.
const LAG_MAX: Duration = Duration::from_secs(20);
/// It gives up a member that is at work, and has read nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// All that a peer knows about comparisons.
#[derive(Debug, Default)]
pub(crate) struct Verification {
    /// Whether the state machine makes digests. Otherwise the peer takes no part.
    pub(crate) is_on: bool,
    pub(crate) schedule: Schedule,
    /// The latest round that this peer was asked into, and how far it has come.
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
    /// However short the interval is, no round begins by itself before this time.
    pub(crate) rests_until: Option<Instant>,
    /// Whether a caller waits for a round that has not begun yet.
    pub(crate) is_asked: bool,
    /// The number of the last round that this peer has begun.
    pub(crate) last_number: u64,
}

impl Schedule {
    /// When the next round is to begin without a request.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        let after_interval = self.since?.checked_add(self.interval?)?;
        Some(self.rests_until.map_or(after_interval, |rested| rested.max(after_interval)))
    }
}

/// What keeps diverged peers from leading.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// Whether the storage is yet to be told whether this peer has diverged.
    pub(crate) must_record: bool,
    /// Whether this peer has had to refuse its vote to a voter with a shorter log, and has heard no
    /// leader since.
    pub(crate) is_log_wanted: bool,
    /// The voters that have declined to succeed this peer, and until when they are not asked again.
    pub(crate) declined_until: BTreeMap<PeerId, Instant>,
}

/// A round at its leader, which asks all members until each has a result or is given up.
#[derive(Debug)]
pub(crate) struct Collection {
    pub(crate) round: Round,
    /// Whether the round has an entry in the log.
    pub(crate) has_entry: bool,
    pub(crate) began_at: Instant,
    /// When the members are asked next.
    pub(crate) ask_at: Instant,
    configuration: Configuration,
    members: BTreeMap<PeerId, Examinee>,
}

/// One member in a [`Collection`].
#[derive(Debug)]
struct Examinee {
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
        let examinee = || Examinee {
            examination: Outcome::Behind.into(),
            silent_since: None,
            advanced_at: now,
            bytes: 0,
            stage: Stage::ToBeAsked,
        };
        let members = configuration.members().into_iter().map(|id| (id, examinee())).collect();
        Self { round, has_entry, began_at: now, ask_at: now, configuration, members }
    }

    /// Takes the members that have no result, and no question in flight.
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

        // Only progress gains a member time. Otherwise a link that loses some calls would keep the round
        // open for ever.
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
