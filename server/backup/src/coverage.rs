//! Decides from the status of a group's replicas which of them may be copied, and up to which index.

use oarlock_kvserver::{MemberRole, MemberStatus, NodeStatus};

use oarlock_shards::admin::messages::{ClusterStatus, MemberReport};

/// Why it is impossible to determine which writes were acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Changing,
    NoMajority,
}

impl Obstacle {
    pub(super) fn cause(self) -> &'static str {
        match self {
            Self::Changing => "the members are being changed",
            Self::NoMajority => "no majority of the nodes answers with its data",
        }
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Changing => "try again when that is done",
            Self::NoMajority => "you can copy a stopped node's directory instead",
        }
    }
}

/// Whether the group has a leader, according to the node that was asked for the status. If that node has no voting
/// replica of the group, it is enough that any other member knows a leader.
pub(super) fn has_leader(cluster: &ClusterStatus) -> bool {
    let knows_leader = |it: &MemberReport| it.status.as_ref().is_some_and(|it| it.leader.is_some());
    match cluster.members.iter().find(|member| member.id == cluster.asked) {
        Some(own) if own.role != MemberRole::Learner => knows_leader(own),
        _ => cluster.members.iter().any(knows_leader),
    }
}

/// The nodes with a healthy replica, in order of preference: the node that was asked comes first, and the leader last.
pub(super) fn donors(cluster: &ClusterStatus) -> Vec<u64> {
    let voters = cluster.members.iter().filter(|member| member.role == MemberRole::Voter);
    let mut healthy: Vec<&NodeStatus> = voters.filter_map(healthy_status).collect();
    healthy.sort_by_key(|it| (it.id.0 != cluster.asked, it.leader == Some(it.id)));
    healthy.iter().map(|status| status.id.0).collect()
}

fn healthy_status(member: &MemberReport) -> Option<&NodeStatus> {
    member.status.as_ref().filter(|status| status.trouble.is_none())
}

/// The index that a backup must reach.
pub(super) fn needed_index(cluster: &ClusterStatus) -> Result<u64, Obstacle> {
    let roles: Vec<_> = cluster.members.iter().map(|member| (member.id, member.role)).collect();
    let witness = |member| {
        let status = healthy_status(member)?;
        let role = |it: &MemberStatus| (it.id.0, it.role);
        let agrees = voters(status.members.iter().map(role)).eq(voters(roles.iter().copied()));
        Some(Witness { last_index: status.last_index, agrees })
    };
    answered_through(&cluster.members.iter().map(|it| (it.role, witness(it))).collect::<Vec<_>>())
}

fn voters<T>(
    members: impl Iterator<Item = (T, MemberRole)>,
) -> impl Iterator<Item = (T, MemberRole)> {
    members.filter(|(_, role)| *role != MemberRole::Learner)
}

/// A replica's reply to the status request.
#[derive(Clone, Copy)]
struct Witness {
    last_index: u64,
    /// Whether its log names the same voters as the status does.
    agrees: bool,
}

/// Returns an index that covers every write acknowledged so far, given each member's role and reply.
///
/// An acknowledged write is stored on a majority of the voters, and any two majorities share a node. So the highest
/// last log index in any majority covers every acknowledged write. All members of that majority must agree on who the
/// voters are. Otherwise they could be replicas that the group has since removed, which are a majority only of an old
/// configuration.
fn answered_through(members: &[(MemberRole, Option<Witness>)]) -> Result<u64, Obstacle> {
    let voters = || members.iter().filter(|(role, _)| *role != MemberRole::Learner);
    let witnesses = || voters().filter_map(|(_, witness)| *witness);
    let is_majority = |count: usize| 2 * count > voters().count();

    if voters().any(|(role, _)| *role != MemberRole::Voter) {
        return Err(Obstacle::Changing);
    }
    if !is_majority(witnesses().count()) {
        return Err(Obstacle::NoMajority);
    }
    if !is_majority(witnesses().filter(|witness| witness.agrees).count()) {
        return Err(Obstacle::Changing);
    }
    Ok(witnesses().map(|witness| witness.last_index).max().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use MemberRole::{Joining, Learner, Voter};

    use super::*;

    #[test]
    fn the_logs_of_a_majority_of_voters_cover_every_acknowledged_write() {
        let at = |last_index| Some(Witness { last_index, agrees: true });
        assert_eq!(answered_through(&[(Voter, at(7)), (Voter, at(9)), (Voter, None)]), Ok(9));

        let few = [(Voter, at(7)), (Voter, None), (Voter, None), (Learner, at(9))];
        assert_eq!(answered_through(&few), Err(Obstacle::NoMajority));
        let joint = [(Voter, at(7)), (Voter, at(7)), (Joining, at(7))];
        assert_eq!(answered_through(&joint), Err(Obstacle::Changing));
        assert!(answered_through(&[]).is_err(), "a node of no cluster");
    }

    #[test]
    fn a_majority_of_an_outdated_configuration_does_not_prove_coverage() {
        let at = |last_index, agrees| (Voter, Some(Witness { last_index, agrees }));
        let left_behind = [at(7, true), at(8, false), (Voter, None)];
        assert_eq!(answered_through(&left_behind), Err(Obstacle::Changing));
        assert_eq!(answered_through(&[at(9, true), at(9, true), at(7, false)]), Ok(9));
    }
}
