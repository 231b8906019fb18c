//! What a peer tells people of lost directories: once each time it changes, in its log.

use crate::peer::Shared;
use crate::rules::{HealthIssue, Rules};
use crate::types::PeerId;

/// The last notice.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HealthLog {
    issue: Option<HealthIssue>,
    lost: Vec<PeerId>,
}

impl HealthLog {
    fn of(rules: &Rules) -> Self {
        Self { issue: rules.health_issue(), lost: rules.lost_members() }
    }

    /// Whether there is something else to say than last time.
    pub(super) fn is_news(&self, rules: &Rules) -> bool {
        *self != Self::of(rules)
    }

    /// Says what has changed.
    pub(super) fn say(&mut self, shared: &Shared) {
        let (me, configuration, now) =
            shared.look(|rules, _| (rules.me(), rules.configuration().clone(), Self::of(rules)));
        if let Some(issue) = now.issue.as_ref().filter(|_| now.issue != self.issue) {
            log::error!(target: "CONF", "{}", issue.explain(me, &configuration));
        }
        for &peer in now.lost.iter().filter(|peer| !self.lost.contains(peer)) {
            log::error!(target: "CONF", "{}", HealthIssue::LostMemory.explain(peer, &configuration));
        }
        *self = now;
    }
}
