//! Logs the changes that matter to an operator: a peer's leader, the membership, the peer's health
//! issue, and the members that have lost their data.
//!
//! The members thread (`members.rs`) writes these log lines, so that no line is written under the
//! peer's lock. That thread only samples the state, so it may miss a state that lasts for just a
//! moment. The rules' debug trace (`trace.rs`) does record every change of role and term.

use std::collections::BTreeSet;

use crate::configuration::Configuration;
use crate::peer::Shared;
use crate::rules::{HealthIssue, Rules};
use crate::types::{PeerId, Term};

/// The state that was logged last.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ChangeLog {
    leader: Option<(PeerId, Term)>,
    members: String,
    issue: Option<HealthIssue>,
    lost: Vec<PeerId>,
}

impl ChangeLog {
    fn of(rules: &Rules) -> Self {
        Self {
            leader: rules.leader().map(|leader| (leader, rules.current_term())),
            members: describe(rules.configuration()),
            issue: rules.health_issue(),
            lost: rules.lost_members(),
        }
    }

    /// Whether the state differs from the one that was logged last.
    pub(super) fn has_changed(&self, rules: &Rules) -> bool {
        *self != Self::of(rules)
    }

    /// Logs what is new.
    pub(super) fn log_changes(&mut self, shared: &Shared) {
        let (me, configuration, current) =
            shared.look(|rules, _| (rules.me(), rules.configuration().clone(), Self::of(rules)));
        if current.members != self.members && !current.members.is_empty() {
            log::info!(target: "CONF", "{}", current.members);
        }
        if current.leader != self.leader {
            log::info!(target: "LEAD", "{}", describe_leader(me, self.leader, current.leader));
        }

        if let Some(issue) = current.issue.as_ref().filter(|_| current.issue != self.issue) {
            log::error!(target: "CONF", "{}", issue.explain(me, &configuration));
        }
        for &peer in current.lost.iter().filter(|peer| !self.lost.contains(peer)) {
            log::error!(target: "CONF", "{}", HealthIssue::LostMemory.explain(peer, &configuration));
        }
        *self = current;
    }
}

fn describe_leader(
    me: PeerId,
    before: Option<(PeerId, Term)>,
    now: Option<(PeerId, Term)>,
) -> String {
    match (before, now) {
        (_, Some((leader, term))) if leader == me => format!("this node leads, in term {term}"),
        (_, Some((leader, term))) => format!("node {leader} leads, in term {term}"),
        (Some((former, _)), None) if former != me => {
            format!(
                "node {former} no longer leads, or cannot be reached; requests wait for an election"
            )
        }
        (_, None) => "this node no longer leads; requests wait for an election".to_owned(),
    }
}

/// Describes the membership in one sentence; empty if there are no members.
fn describe(configuration: &Configuration) -> String {
    let voters = nodes(configuration.voters());
    let mut sentence = match configuration.voters().len() {
        0 => return String::new(),
        _ if configuration.is_joint() => {
            format!("the voters change from {} to {voters}", nodes(configuration.outgoing()))
        }
        1 => format!("the only voter is {voters}"),
        _ => format!("the voters are {voters}"),
    };
    if !configuration.learners().is_empty() {
        sentence += "; the log is also replicated to ";
        sentence += &nodes(configuration.learners());
        sentence += ", without a vote";
    }
    sentence
}

/// `node 1`, or `nodes 1, 2 and 3`.
fn nodes(ids: &BTreeSet<PeerId>) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    match ids.split_last() {
        None => "no node".to_owned(),
        Some((only, [])) => format!("node {only}"),
        Some((last, others)) => format!("nodes {} and {last}", others.join(", ")),
    }
}
