//! Gives every group the members of the first group, and spreads the groups' leaders over the
//! nodes.
//!
//! An operator changes only the members of the first group. The leader of each other group then
//! makes the same change in its own group.

use std::time::Duration;

use oarlock_kvserver::KvServer;
use oarlock_raft::{Change, Configuration, PeerId};

use crate::config::GroupId;
use crate::node::local_groups::LocalGroups;
use crate::node::messages::FIRST;
use crate::node::view::View;

pub(in crate::node) const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);
/// Leadership goes only to a member that lacks at most this many committed entries.
const LAG_ENTRIES_MAX: u64 = 64;
/// Leadership goes only to a member that has answered the leader within this time.
const SILENCE_MAX: Duration = Duration::from_millis(250);

/// Writes each voter as `id=address`, the form in which the controller stores a group's initial
/// members.
pub(in crate::node) fn encode_voters(members: &Configuration) -> Vec<String> {
    let encode = |&id| format!("{id}={}", members.address(id).unwrap_or_default());
    members.voters().iter().map(encode).collect()
}

/// The inverse of [`encode_voters`].
pub(super) fn decode_voters(voters: &[String]) -> Configuration {
    let decode = |voter: &String| {
        let (id, address) = voter.split_once('=')?;
        Some((PeerId(id.parse().ok()?), address.to_owned()))
    };
    Configuration::of_voters_at(voters.iter().filter_map(decode).collect())
}

/// The change that gives `group` the voters of the `first` group. Returns `None` if no change is
/// needed, or if the first group is in the middle of a change itself.
///
/// The change only adds nodes that the group has never retired, and only removes nodes that the
/// first group has retired. So a node whose copy of the first group lags cannot undo a change.
pub(in crate::node) fn change_to_follow(
    first: &Configuration,
    group: &Configuration,
) -> Option<Change> {
    if first.is_joint() {
        return None;
    }

    let is_missing = |peer: &PeerId| !group.is_voter(*peer) && !group.is_retired(*peer);
    let address = |peer| group.address(peer).or(first.address(peer)).unwrap_or_default().to_owned();
    let missing = first.voters().iter().copied().filter(is_missing);
    let add = missing.map(|peer| (peer, address(peer))).collect();
    let remove = group.members().into_iter().filter(|&peer| first.is_retired(peer)).collect();

    let change = Change { add, remove, ..Change::default() };
    (change != Change::default()).then_some(change)
}

/// The members and leaders that the groups should have, as of one check by the supervisor.
pub(super) struct Target<'a> {
    groups: &'a LocalGroups,
    /// The members of the first group.
    members: Configuration,
    first_leader: Option<PeerId>,
    /// Leaders are not spread while slots move.
    is_moving: bool,
}

impl<'a> Target<'a> {
    pub(super) fn new(groups: &'a LocalGroups, view: &View) -> Self {
        Self {
            groups,
            members: groups.cluster_members(),
            first_leader: groups.leader(FIRST),
            is_moving: view.is_moving(),
        }
    }

    /// Takes one step towards the target in `group`, which this node leads through `server`. `rank`
    /// is the group's position in the list of all groups.
    pub(super) fn adjust(&self, group: GroupId, rank: usize, server: &KvServer) {
        let raft = server.replicated().raft();

        if let Some(change) = change_to_follow(&self.members, &raft.configuration()) {
            if let Err(error) = raft.pursue_change(&change) {
                log::debug!(target: "CONF", "{group}: {error}");
            }
            return;
        }

        // This node is leaving the cluster, so any other node is a better leader.
        if self.groups.first.replicated().raft().stopped().is_some() {
            _ = raft.transfer_leadership(LEADERSHIP_TRANSFER_TIMEOUT);
            return;
        }

        if let Some(preferred) = self.preferred_leader(rank)
            && preferred != self.groups.me
            && !self.is_moving
            && is_caught_up(server, preferred)
        {
            _ = raft.transfer_leadership_to(preferred, LEADERSHIP_TRANSFER_TIMEOUT);
        }
    }

    /// The node that should lead the group of `rank`. The groups are dealt to the voters
    /// round-robin, beginning with the first group at its current leader.
    fn preferred_leader(&self, rank: usize) -> Option<PeerId> {
        let voters = self.members.voters();
        let start = voters.iter().position(|&voter| Some(voter) == self.first_leader)?;
        voters.iter().cycle().nth(start + rank).copied()
    }
}

/// Whether `peer` has answered the `leader` recently, and has nearly all committed entries.
fn is_caught_up(leader: &KvServer, peer: PeerId) -> bool {
    let status = leader.status();
    let Some(member) = status.members.iter().find(|member| member.id == peer) else { return false };

    let is_responsive = member.last_contact.is_some_and(|silence| silence < SILENCE_MAX);
    let has_entries = member
        .match_index
        .is_some_and(|index| index > 0 && index + LAG_ENTRIES_MAX >= status.commit_index);
    is_responsive && has_entries
}
