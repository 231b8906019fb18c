//! The parts of a peer's state that the model checker reads.

use std::sync::Arc;

use super::{Disk, Machine, Peer};
use crate::configuration::Configuration;
use crate::raft::RoleName;
use crate::rules::{HealthIssue, Role};
use crate::types::{Entry, EntryId, Index, PeerId, Term};

/// The observable state of a peer.
#[expect(clippy::struct_excessive_bools, reason = "independent observations, not a state")]
pub struct View<'a> {
    /// Its role.
    pub role: RoleName,
    /// Its current term.
    pub term: Term,
    /// The last entry that its snapshot covers.
    pub base: EntryId,
    /// The entries after `base`, in memory.
    pub entries: Vec<Entry>,
    /// Its commit index.
    pub commit_index: Index,
    /// The configuration in force.
    pub configuration: &'a Configuration,
    /// The configuration at the commit index.
    pub committed_configuration: &'a Configuration,
    /// At a leader, each follower's match index.
    pub match_indexes: Vec<(PeerId, Index)>,
    /// Its state machine.
    pub machine: Machine,
    /// Its disk.
    pub disk: &'a Arc<Disk>,
    /// The number of steps in the write that is in progress.
    pub write_steps: usize,
    /// The number of replies that wait for the disk.
    pub waiting_replies: usize,
    /// Whether it leads and accepts commands.
    pub accepts_commands: bool,
    /// Whether it is still asking the voters if its disk was rolled back.
    pub is_checking_rollback: bool,
    /// Whether it knows that it no longer counts in majorities.
    pub has_lost_its_data: bool,
    /// Whether it has stopped because it was removed from the cluster.
    pub is_removed: bool,
    /// The violation of Raft's properties that has made it stop, if any.
    pub contradiction: Option<&'a str>,
}

impl Peer {
    /// The observable state.
    pub fn view(&self) -> View<'_> {
        let rules = &self.rules;
        let mut match_indexes = Vec::new();
        let role = match rules.role() {
            Role::Follower { .. } => RoleName::Follower,
            Role::PreCandidate { .. } => RoleName::PreCandidate,
            Role::Candidate { .. } => RoleName::Candidate,
            Role::Leader { progress } => {
                match_indexes.extend(progress.iter().map(|(id, it)| (*id, it.match_index)));
                RoleName::Leader
            }
        };
        let base = rules.log().base();
        View {
            role,
            term: rules.current_term(),
            base,
            entries: rules.log().slice(base.index + 1, usize::MAX, usize::MAX),
            commit_index: rules.commit_index(),
            configuration: rules.configuration(),
            committed_configuration: rules.committed_configuration(),
            match_indexes,
            machine: self.machine,
            disk: &self.disk,
            write_steps: self.writing.as_ref().map_or(0, |work| work.steps.len()),
            waiting_replies: self.outbox.len(),
            accepts_commands: rules.refusal().is_none(),
            is_checking_rollback: rules.is_checking_rollback(),
            has_lost_its_data: rules.health_issue() == Some(HealthIssue::LostMemory),
            is_removed: rules.is_removed(),
            contradiction: rules.contradiction(),
        }
    }
}

/// Whether `configuration` marks the bootstrap as done.
pub fn is_bootstrap_done(configuration: &Configuration) -> bool {
    configuration.bootstrap().is_done()
}
