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

/// A node forgets a tool that has not asked for this long. A tool asks four times a second.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(2);

/// Once a tool has been told its turn, it has this long to stop the node.
const TURN_LASTS: Duration = Duration::from_secs(30);

/// All nodes must ask for this long before all may stop. By then, a tool that has given up is forgotten.
const ALL_ASK_FOR: Duration = Duration::from_secs(6);

/// A node that has been silent for less than this may only be slow, and counts as one that stays.
const ABSENT_AFTER: Duration = Duration::from_secs(10);

/// This node's stop, if a tool asks for it.
#[derive(Debug, Default)]
pub(super) struct StopTurn(Option<Stop>);

#[derive(Clone, Copy, Debug)]
struct Stop {
    stage: StopStage,
    asked_at: Instant,
    /// Whether the tool has been told that the turn has come.
    is_told: bool,
    /// Since when all nodes that answer have been asking too.
    all_ask_since: Option<Instant>,
}

impl StopTurn {
    fn current(&self, now: Instant) -> Option<Stop> {
        let lasts = |stop: &Stop| if stop.is_told { TURN_LASTS } else { FORGOTTEN_AFTER };
        self.0.filter(|stop| now < stop.asked_at + lasts(stop))
    }

    pub(super) fn stage(&self, now: Instant) -> Option<StopStage> {
        self.current(now).map(|stop| stop.stage)
    }

    pub(super) fn ask(&mut self, now: Instant) -> StopStage {
        let (stage, all_ask_since) = match self.current(now) {
            None => (StopStage::Waiting, None),
            // The turn was not used, and another node may have failed since.
            Some(stop) if stop.is_told => (StopStage::Claimed, None),
            Some(stop) => (stop.stage, stop.all_ask_since),
        };
        let is_told = stage == StopStage::Granted;
        self.0 = Some(Stop { stage, asked_at: now, is_told, all_ask_since });
        stage
    }

    /// Takes one step. Call this once at the end of each round, so that a whole round follows a claim.
    pub(super) fn advance(&mut self, picture: &Picture, now: Instant) {
        self.0 = self.current(now);
        let Some(stop) = self.0.as_mut().filter(|stop| !stop.is_told) else { return };

        let all_ask = picture.reports().all(|(_, report)| report.stop_stage.is_some());
        stop.all_ask_since = all_ask.then(|| stop.all_ask_since.unwrap_or(now));
        // If no node means to stay, waiting for a majority would never end.
        let none_stays = stop.all_ask_since.is_some_and(|since| now >= since + ALL_ASK_FOR)
            && are_silent_nodes_absent(picture);
        stop.stage = if none_stays { StopStage::Granted } else { next_stage(stop.stage, picture) };
    }
}

fn next_stage(stage: StopStage, picture: &Picture) -> StopStage {
    use StopStage::{Claimed, Granted, Waiting};

    let claims = |_, stage| stage != Waiting;
    let goes_first = |node, stage| stage == Granted || (stage == Claimed && node < picture.me);
    match stage {
        Waiting if is_spare_without(picture, claims) => Claimed,
        Claimed | Granted if is_spare_without(picture, claims) => Granted,
        Claimed | Granted if is_spare_without(picture, goes_first) => Claimed,
        _ => Waiting,
    }
}

/// Whether the nodes that do not answer this one have long been silent, and answer no other node either.
fn are_silent_nodes_absent(picture: &Picture) -> bool {
    picture.nodes.iter().all(|(node, contact)| match contact {
        Contact::Answers(_) => true,
        Contact::Silent(time) => {
            *time >= ABSENT_AFTER && picture.reports().all(|(_, it)| it.unheard.contains(node))
        }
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
