//! The latest changes of the cluster's health, for the console.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use crate::health::assessment::Health;
use crate::health::finding::Kind;

pub(super) const EVENTS_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Events {
    /// The newest first.
    pub(super) recent: VecDeque<(Instant, String)>,
    /// The last leader of each group, and the last version of each node.
    leaders: BTreeMap<u64, u64>,
    versions: BTreeMap<u64, String>,
    /// The current findings, each with the text that it had when it first appeared.
    findings: BTreeMap<(Kind, Option<u64>), String>,
}

impl Events {
    /// Records an event for each difference between `health` and the previous observation.
    pub(super) fn observe(&mut self, health: &Health) {
        let mut sentences = Vec::new();
        for (id, version) in
            health.nodes.iter().filter_map(|node| Some((node.id, node.version.as_ref()?)))
        {
            if self.versions.insert(id, version.clone()).as_ref() != Some(version) {
                sentences.push(format!("Node {id} runs version {version}."));
            }
        }
        for (id, leader) in health.groups.iter().filter_map(|group| Some((group.id, group.leader?)))
        {
            if self.leaders.insert(id, leader) != Some(leader) {
                sentences.push(format!("Node {leader} leads group {id}."));
            }
        }

        self.findings.retain(|subject, sentence| {
            let lasts = health.findings.iter().any(|it| (it.kind, it.node) == *subject);
            sentences.extend((!lasts).then(|| format!("Over: {sentence}")));
            lasts
        });
        for finding in &health.findings {
            self.findings.entry((finding.kind, finding.node)).or_insert_with(|| {
                sentences.push(finding.sentence.clone());
                finding.sentence.clone()
            });
        }

        for sentence in sentences {
            self.recent.push_front((Instant::now(), sentence));
        }
        self.recent.truncate(EVENTS_MAX);
    }
}
