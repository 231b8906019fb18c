//! Combines the wall clocks of the nodes into one estimate of Unix time.
//!
//! A Unix time that is ahead expires keys early, and one that is behind only keeps them longer. So the
//! replicated Unix time is only ever set to *the latest time that a majority of the clocks has reached*.
//! If a majority is right, that is no later than a right clock. Of two clocks it is the earlier one.
//!
//! While the clocks are inconclusive, the replicated Unix time keeps running uncorrected. So a single slow clock does
//! not set it back either, unless it is one of only two.
//!
//! The leader's estimate travels in its timestamps, so these rules can change without a new feature level.
//!
//! All times are in microseconds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use oarlock_front_end::mistake::NodeMistake;
use oarlock_raft::PeerId;

/// Wall clocks agree if they differ by at most this much.
const AGREED_MICROS: i64 = 1_000_000;

/// The replicated Unix time may differ by this much from the wall clocks. With this slack it is seldom
/// corrected, so `PEXPIRETIME` returns exactly the time that `PEXPIREAT` was given.
const SLACK_MICROS: i64 = 100_000;

/// A sample counts for this long. Otherwise two clocks that were wrong on different days could form a
/// majority.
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

/// The time that one wall clock shows now.
#[derive(Clone, Copy)]
struct Shown {
    likely: i64,
    at_most: i64,
}

impl Sample {
    /// What the clock shows at the time `monotonic`, when this node's wall clock shows `own`.
    fn shown(self, monotonic: i64, own: i64) -> Shown {
        let at_least = self.wall.saturating_add(monotonic - self.heard_at);
        let round_trip = self.heard_at - self.asked_at;

        // A small difference that the round trip explains is none. A large one may be an error of our own
        // clock, which must not make the other one seem ahead too.
        let explained = at_least..=at_least.saturating_add(round_trip.min(SLACK_MICROS));
        Shown {
            likely: if explained.contains(&own) { own } else { at_least },
            at_most: at_least.saturating_add(round_trip),
        }
    }
}

/// On how many clocks an [`Estimate`] rests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// There are other clocks, and none has been heard.
    OwnClock,
    /// The clocks that have not been heard may change the estimate.
    Partial,
    /// A majority agrees, or all clocks have been heard.
    Conclusive,
}

/// The wall time of the nodes at one moment.
#[derive(Debug)]
pub(super) struct Estimate {
    /// The latest time that a majority has reached. If fewer were heard, the earliest of their times.
    pub(super) reached: i64,
    /// The same, if each report was made as soon as it was asked for.
    reached_at_most: i64,
    /// The Unix times that the clocks do not refute.
    plausible: RangeInclusive<i64>,
    pub(super) evidence: Evidence,
}

impl Estimate {
    /// The `wall_error` for a stamp of [`reached`](Self::reached), which keeps the replicated Unix time
    /// if `unix` is plausible, and corrects it otherwise.
    pub(super) fn error_for(&self, unix: i64) -> i64 {
        let (earliest, latest) = self.tolerated().into_inner();
        if !(earliest..=latest).contains(&unix) {
            return SLACK_MICROS;
        }
        self.reached.saturating_sub(earliest).max(latest.saturating_sub(self.reached))
    }

    /// Whether round trips explain that this node's `own` clock is later, while `unix` needs no correction.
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
pub(super) struct Walls(BTreeMap<PeerId, Option<Sample>>);

impl Walls {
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
        let others = self.0.values().flatten().filter(is_fresh).map(|it| it.shown(monotonic, own));
        let mut heard: Vec<Shown> = others.chain([Shown { likely: own, at_most: own }]).collect();
        heard.sort_unstable_by_key(|shown| shown.likely);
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
            |clocks: &[Shown]| clocks[majority - 1].likely.saturating_sub(clocks[0].likely);
        let is_agreed = heard.windows(majority).any(|clocks| spread(clocks) <= AGREED_MICROS);
        let is_conclusive = is_agreed || heard.len() == count;

        // A majority may have reached this time, if all clocks that were not heard are beyond it.
        heard.sort_unstable_by_key(|shown| shown.at_most);
        let latest = heard[count - majority].at_most;
        Estimate {
            reached,
            reached_at_most: heard[heard.len() - majority].at_most,
            plausible: if is_agreed { reached..=latest } else { earliest..=latest },
            evidence: if is_conclusive { Evidence::Conclusive } else { Evidence::Partial },
        }
    }
}
