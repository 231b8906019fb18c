//! Logs this peer's health issue and the members that have lost their data, once per change.

use crate::peer::Shared;
use crate::rules::{HealthIssue, Rules};
use crate::types::PeerId;

/// The issues that were logged last.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HealthLog {
    issue: Option<HealthIssue>,
    lost: Vec<PeerId>,
}

impl HealthLog {
    fn of(rules: &Rules) -> Self {
        Self { issue: rules.health_issue(), lost: rules.lost_members() }
    }

    /// Whether the issues differ from those that were logged last.
    pub(super) fn has_changed(&self, rules: &Rules) -> bool {
        *self != Self::of(rules)
    }

    /// Logs the issues that are new.
    pub(super) fn log_changes(&mut self, shared: &Shared) {
        let (me, configuration, current) =
            shared.look(|rules, _| (rules.me(), rules.configuration().clone(), Self::of(rules)));
        if let Some(issue) = current.issue.as_ref().filter(|_| current.issue != self.issue) {
            log::error!(target: "CONF", "{}", issue.explain(me, &configuration));
        }
        for &peer in current.lost.iter().filter(|peer| !self.lost.contains(peer)) {
            log::error!(target: "CONF", "{}", HealthIssue::LostMemory.explain(peer, &configuration));
        }
        *self = current;
    }
}
