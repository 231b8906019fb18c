//! Coordinates nodes that are about to be stopped, so that every group keeps its majority
//! (`oarlock health --before-stop`).
//!
//! The health verdict alone is not enough. Two nodes that ask at the same moment could each be told that it is safe to
//! stop, because each counts on the other. So a node first publishes a *claim*, its intention to stop, in the report
//! that the other nodes poll. It then polls the other nodes' reports once more. It grants the stop only if every group
//! has a majority without all the nodes that have a claim.
//!
//! If two nodes claim concurrently, at least one of them sees the other's claim. If they cannot both stop, the one with
//! the higher id withdraws its claim.
//!
//! The exception is a shutdown of the whole cluster: if all nodes keep asking to stop, all of them may.
//!
//! A permission to stop is called a *turn*. It is advisory: it does not stop the node or change how it serves, and only
//! makes other nodes wait for their own turns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::rules::assess;
use super::view::{ClusterView, Contact, StopStage};

/// A node forgets a stop request that the tool has not repeated for this long. The tool polls four times per second.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(2);

/// Once a tool has been granted a turn, it has this long to stop the node.
const TURN_LASTS: Duration = Duration::from_secs(30);

/// If all nodes have been asking to stop for this long, the whole cluster is assumed to be shutting down, and all of
/// them may stop. This exceeds `FORGOTTEN_AFTER`, so that the request of a tool that has given up does not count.
const ALL_ASK_FOR: Duration = Duration::from_secs(6);

/// How long a node must be unreachable before a shutdown of the whole cluster proceeds without its request. Until then,
/// the node may only be slow, and is assumed to keep running.
const ABSENT_AFTER: Duration = Duration::from_secs(10);

/// The state of the stop requests for this node.
#[derive(Debug, Default)]
pub(super) struct StopTurn {
    /// The pending request. Each new request is evaluated from the start, because another node may have failed since
    /// the last turn was granted.
    asked: Option<Stop>,
    /// The last turn that was granted to a tool.
    told: Option<Stop>,
}

#[derive(Clone, Copy, Debug)]
struct Stop {
    stage: StopStage,
    asked_at: Instant,
    /// Since when all reachable nodes have been asking to stop too.
    all_ask_since: Option<Instant>,
    /// Whether the stop is granted because the whole cluster is shutting down. The usual condition, that every group
    /// keeps a majority, could never be met for all nodes in that case.
    is_of_all: bool,
}

impl StopTurn {
    fn forget_old(&mut self, now: Instant) {
        self.asked.take_if(|stop| now >= stop.asked_at + FORGOTTEN_AFTER);
        self.told.take_if(|stop| now >= stop.asked_at + TURN_LASTS);
    }

    /// Returns the stage to report to other nodes, and whether this node would take part in a shutdown of the whole
    /// cluster.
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

    /// Advances the pending request by one stage at most, unless the whole cluster is shutting down.
    ///
    /// Call this exactly once at the end of each round of reports. A node must poll the other nodes for a complete
    /// round between publishing its claim and granting the stop, or it could miss their claims.
    pub(super) fn advance(&mut self, view: &ClusterView, now: Instant) {
        self.forget_old(now);
        let Some(stop) = &mut self.asked else { return };

        let all_ask = view.reports().all(|(_, report)| report.asks_to_stop);
        stop.all_ask_since = all_ask.then(|| stop.all_ask_since.unwrap_or(now));
        stop.is_of_all = stop.all_ask_since.is_some_and(|since| now >= since + ALL_ASK_FOR)
            && are_silent_nodes_absent(view);
        stop.stage = if stop.is_of_all { StopStage::Granted } else { next_stage(stop.stage, view) };
    }
}

fn next_stage(stage: StopStage, view: &ClusterView) -> StopStage {
    use StopStage::{Claimed, Granted, Waiting};

    let claims = |_, stage| stage != Waiting;
    let goes_first = |node, stage| stage == Granted || (stage == Claimed && node < view.me);
    match stage {
        Waiting if is_spare_without(view, claims) => Claimed,
        Claimed | Granted if is_spare_without(view, claims) => Granted,
        Claimed | Granted if is_spare_without(view, goes_first) => Claimed,
        _ => Waiting,
    }
}

/// Whether every node that this one cannot reach has been unreachable for `ABSENT_AFTER`, and is unreachable from all
/// other nodes too.
fn are_silent_nodes_absent(view: &ClusterView) -> bool {
    view.nodes.iter().all(|(node, contact)| match contact {
        Contact::Answers(_) => true,
        Contact::Silent(time) => {
            *time >= ABSENT_AFTER && view.reports().all(|(_, it)| it.misses(*node) == Some(true))
        }
    })
}

/// Whether this node may be stopped together with the nodes for which `stops` holds.
fn is_spare_without(view: &ClusterView, stops: impl Fn(u64, StopStage) -> bool) -> bool {
    let mut view = view.clone();
    for (&node, contact) in &mut view.nodes {
        if let Contact::Answers(report) = contact
            && report.stop_stage.is_some_and(|stage| stops(node, stage))
        {
            Arc::make_mut(report).is_stopping = true;
        }
    }

    let health = assess(&view);
    let is_member = health.nodes.iter().any(|node| node.id == view.me);
    !is_member || health.verdict.may_stop.contains(&view.me)
}
