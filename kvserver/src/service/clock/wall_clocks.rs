//! Combines the wall clocks of the nodes into one estimate of Unix time.
//!
//! If the replicated Unix time is ahead, keys expire early. If it is behind, keys only live longer, which is the safer
//! error. So the replicated Unix time is only ever set to *the latest time that a majority of the clocks has reached*.
//! With three clocks that is the median, and with two it is the earlier one. If a majority of the clocks is correct,
//! this time is never ahead of all correct clocks.
//!
//! If too few clocks have reported, or they disagree, the replicated Unix time keeps running without a correction as
//! long as it is plausible. So a single slow clock cannot set the time back either, unless there are only two clocks.
//!
//! Only the leader applies these rules, and it writes the result into its timestamps. The state machine does not depend
//! on the rules, so they can change without a new feature level.
//!
//! All times are in microseconds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use oarlock_front_end::mistake::NodeMistake;
use oarlock_raft::PeerId;

/// Wall clocks agree if they differ by at most this much.
const AGREED_MICROS: i64 = 1_000_000;

/// The replicated Unix time is not corrected while it is within this distance of the wall clocks. The tolerance makes
/// corrections rare. That matters because, without a correction in between, `PEXPIRETIME` returns exactly the time that
/// `PEXPIREAT` was given.
const SLACK_MICROS: i64 = 100_000;

/// A reading of another node's clock is discarded after this time. If old readings were kept, two clocks that were
/// wrong on different days could together form a majority.
const SAMPLE_LIFETIME_MICROS: i64 = 15_000_000;

/// One reading of another node's wall clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) wall: i64,
    /// This node's monotonic time before the other clock was read.
    pub(super) asked_at: i64,
    /// This node's monotonic time after the other clock was read.
    pub(super) heard_at: i64,
}

/// The estimated current reading of one wall clock, and an upper bound for it.
#[derive(Clone, Copy)]
struct Reading {
    likely: i64,
    at_most: i64,
}

impl Sample {
    /// Extrapolates the sample to the time `monotonic`, at which this node's wall clock reads `own`.
    fn extrapolate(self, monotonic: i64, own: i64) -> Reading {
        let at_least = self.wall.saturating_add(monotonic - self.heard_at);
        let round_trip = self.heard_at - self.asked_at;

        // The other clock now shows between `at_least` and `at_least` plus the round trip. If this node's clock is in
        // that range, treat the two clocks as equal. The range is capped at `SLACK_MICROS`, because a larger difference
        // may mean that this node's clock is ahead. The other clock must not appear to confirm such an error.
        let explained = at_least..=at_least.saturating_add(round_trip.min(SLACK_MICROS));
        Reading {
            likely: if explained.contains(&own) { own } else { at_least },
            at_most: at_least.saturating_add(round_trip),
        }
    }
}

/// How well the known clocks support an [`Estimate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// There are other nodes, but none has reported recently.
    OwnClock,
    /// The clocks that have not reported could still change the estimate.
    Partial,
    /// A majority agrees, or all clocks have reported.
    Conclusive,
}

/// The wall time of the nodes at one moment.
#[derive(Debug)]
pub(super) struct Estimate {
    /// The latest time that a majority of the clocks has reached. If fewer than a majority have reported, it is the
    /// earliest time among the known clocks.
    pub(super) reached: i64,
    /// An upper bound for `reached`, which assumes that each clock was read at the start of its round trip.
    reached_at_most: i64,
    /// The range of Unix times that is consistent with the clocks.
    plausible: RangeInclusive<i64>,
    pub(super) evidence: Evidence,
}

impl Estimate {
    /// Computes `Timestamp::wall_error` for a timestamp whose wall time is [`reached`](Self::reached). The state machine
    /// corrects the replicated Unix time `unix` if it differs from that wall time by more than `wall_error`. So the
    /// result is large enough to prevent a correction if `unix` is plausible, and small enough to force one otherwise.
    pub(super) fn error_for(&self, unix: i64) -> i64 {
        let (earliest, latest) = self.tolerated().into_inner();
        if !(earliest..=latest).contains(&unix) {
            return SLACK_MICROS;
        }
        self.reached.saturating_sub(earliest).max(latest.saturating_sub(self.reached))
    }

    /// Whether it is safe to use this node's clock, `own`, instead of `reached`. The estimate must be conclusive, and
    /// `own` must be ahead of `reached` by no more than the round trips can explain. In addition, the replicated Unix
    /// time `unix` must need no correction.
    pub(super) fn may_lag(&self, own: i64, unix: i64) -> bool {
        self.evidence == Evidence::Conclusive
            && own > self.reached
            && own <= self.reached_at_most
            && self.tolerated().contains(&unix)
    }

    fn tolerated(&self) -> RangeInclusive<i64> {
        self.plausible.start().saturating_sub(SLACK_MICROS)
            ..=self.plausible.end().saturating_add(SLACK_MICROS)
    }
}

/// The latest sample of each other node whose clock counts; `None` until that node has reported.
#[derive(Clone, Debug, Default)]
pub(super) struct WallClocks(BTreeMap<PeerId, Option<Sample>>);

impl WallClocks {
    pub(super) fn set_nodes(&mut self, others: impl IntoIterator<Item = PeerId>) {
        let known = |node| (node, self.0.get(&node).copied().flatten());
        self.0 = others.into_iter().map(known).collect();
    }

    pub(super) fn hear(&mut self, node: PeerId, sample: Sample) {
        if let Some(latest) = self.0.get_mut(&node) {
            *latest = Some(sample);
        }
    }

    /// The estimate at the time `monotonic`, when this node's wall clock shows `own`.
    pub(super) fn estimate(&self, monotonic: i64, own: i64) -> Estimate {
        let is_fresh = |sample: &&Sample| monotonic - sample.asked_at <= SAMPLE_LIFETIME_MICROS;
        let others =
            self.0.values().flatten().filter(is_fresh).map(|it| it.extrapolate(monotonic, own));
        let mut heard: Vec<Reading> =
            others.chain([Reading { likely: own, at_most: own }]).collect();
        heard.sort_unstable_by_key(|reading| reading.likely);
        let earliest = heard[0].likely;

        let count = self.0.len() + 1;
        let majority = count / 2 + 1;
        if heard.len() < majority {
            let evidence = if heard.len() == 1 { Evidence::OwnClock } else { Evidence::Partial };
            return Estimate {
                reached: earliest,
                reached_at_most: earliest,
                plausible: i64::MIN..=i64::MAX,
                evidence,
            };
        }

        let reached_by = if NodeMistake::LaterClockWins.is_made() { 1 } else { majority };
        let reached = heard[heard.len() - reached_by].likely;
        let spread =
            |clocks: &[Reading]| clocks[majority - 1].likely.saturating_sub(clocks[0].likely);
        let is_agreed = heard.windows(majority).any(|clocks| spread(clocks) <= AGREED_MICROS);
        let is_conclusive = is_agreed || heard.len() == count;

        // Compute the upper end of the plausible range: the latest time that a majority could have reached. For this
        // bound, assume that every clock that has not reported is ahead of the known clocks.
        heard.sort_unstable_by_key(|reading| reading.at_most);
        let latest = heard[count - majority].at_most;
        Estimate {
            reached,
            reached_at_most: heard[heard.len() - majority].at_most,
            plausible: if is_agreed { reached..=latest } else { earliest..=latest },
            evidence: if is_conclusive { Evidence::Conclusive } else { Evidence::Partial },
        }
    }
}
