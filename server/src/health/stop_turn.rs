//! Lets nodes that are all about to be stopped take turns: `oarlock health --before-stop`.
//!
//! The verdict alone would let two nodes stop that ask at the same moment. So a node first shows a claim in its
//! report, and grants the stop after a later round, if each group has a majority without all nodes that claim. Of two
//! such nodes at least one sees the other's claim. The higher id then withdraws.
//!
//! A turn changes nothing but the turns of other nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::picture::{Contact, Picture, StopStage};
use super::rules::assess;

/// A node forgets a stop for which no tool has asked for this long.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// A node that has been silent for less than this may only be slow, and counts as one that stays.
const ABSENT_AFTER: Duration = Duration::from_secs(10);

/// How far this node's stop has come, and when a tool last asked for it.
#[derive(Debug, Default)]
pub(super) struct StopTurn(Option<(StopStage, Instant)>);

impl StopTurn {
    pub(super) fn stage(&self, now: Instant) -> Option<StopStage> {
        self.0.filter(|(_, asked_at)| now < *asked_at + FORGOTTEN_AFTER).map(|(stage, _)| stage)
    }

    pub(super) fn ask(&mut self, now: Instant) -> StopStage {
        let stage = self.stage(now).unwrap_or(StopStage::Waiting);
        self.0 = Some((stage, now));
        stage
    }

    /// Takes one step. Call this once at the end of each round, so that a whole round follows a claim.
    pub(super) fn advance(&mut self, picture: &Picture, now: Instant) {
        let step = |(stage, (_, asked_at))| (next_stage(stage, picture), asked_at);
        self.0 = self.stage(now).zip(self.0).map(step);
    }
}

fn next_stage(stage: StopStage, picture: &Picture) -> StopStage {
    use StopStage::{Claimed, Granted, Waiting};

    let claims = |_, stage| stage != Waiting;
    let goes_first = |node, stage| stage == Granted || (stage == Claimed && node < picture.me);
    match stage {
        _ if is_whole_cluster_stopping(picture) => Granted,
        Granted => Granted,
        Waiting if is_spare_without(picture, claims) => Claimed,
        Claimed if is_spare_without(picture, claims) => Granted,
        Claimed if is_spare_without(picture, goes_first) => Claimed,
        Waiting | Claimed => Waiting,
    }
}

/// Whether no node means to stay. Waiting for a majority would then never end.
fn is_whole_cluster_stopping(picture: &Picture) -> bool {
    picture.nodes.values().all(|contact| match contact {
        Contact::Answers(report) => report.stop_stage.is_some(),
        Contact::Silent(time) => *time >= ABSENT_AFTER,
    })
}

/// Whether this node may be stopped together with the nodes for which `stops` holds.
fn is_spare_without(picture: &Picture, stops: impl Fn(u64, StopStage) -> bool) -> bool {
    let mut picture = picture.clone();
    for (&node, contact) in &mut picture.nodes {
        if let Contact::Answers(report) = contact
            && report.stop_stage.is_some_and(|stage| stops(node, stage))
        {
            Arc::make_mut(report).is_stopping = true;
        }
    }

    let health = assess(&picture);
    let is_member = health.nodes.iter().any(|node| node.id == picture.me);
    !is_member || health.verdict.may_stop.contains(&picture.me)
}
