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

/// What this node knows of its own stop.
#[derive(Debug, Default)]
pub(super) struct StopTurn {
    /// What a tool asks for now. It is judged anew, since a node may have failed after the last turn.
    asked: Option<Stop>,
    /// The last turn that a tool has been told.
    told: Option<Stop>,
}

#[derive(Clone, Copy, Debug)]
struct Stop {
    stage: StopStage,
    asked_at: Instant,
    /// Since when all nodes that answer have been asking too.
    all_ask_since: Option<Instant>,
    /// Whether it is granted because no node means to stay. Waiting for a majority would never end then.
    is_of_all: bool,
}

impl StopTurn {
    fn forget_old(&mut self, now: Instant) {
        self.asked.take_if(|stop| now >= stop.asked_at + FORGOTTEN_AFTER);
        self.told.take_if(|stop| now >= stop.asked_at + TURN_LASTS);
    }

    /// The stage that other nodes must reckon with, and whether this node would stop together with all.
    pub(super) fn report(&mut self, now: Instant) -> (Option<StopStage>, bool) {
        self.forget_old(now);
        let asks = self.asked.is_some() || self.told.is_some_and(|stop| stop.is_of_all);
        (self.told.or(self.asked).map(|stop| stop.stage), asks)
    }

    pub(super) fn ask(&mut self, now: Instant) -> StopStage {
        self.forget_old(now);
        let new = Stop {
            stage: StopStage::Waiting,
            asked_at: now,
            all_ask_since: None,
            is_of_all: false,
        };
        let stop = Stop { asked_at: now, ..self.asked.take().unwrap_or(new) };
        match stop.stage {
            StopStage::Granted => self.told = Some(stop),
            _ => self.asked = Some(stop),
        }
        stop.stage
    }

    /// Takes one step. Call this once at the end of each round, so that a whole round follows a claim.
    pub(super) fn advance(&mut self, picture: &Picture, now: Instant) {
        self.forget_old(now);
        let Some(stop) = &mut self.asked else { return };

        let all_ask = picture.reports().all(|(_, report)| report.asks_to_stop);
        stop.all_ask_since = all_ask.then(|| stop.all_ask_since.unwrap_or(now));
        stop.is_of_all = stop.all_ask_since.is_some_and(|since| now >= since + ALL_ASK_FOR)
            && are_silent_nodes_absent(picture);
        stop.stage =
            if stop.is_of_all { StopStage::Granted } else { next_stage(stop.stage, picture) };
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
            *time >= ABSENT_AFTER && picture.reports().all(|(_, it)| it.misses(*node) == Some(true))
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
