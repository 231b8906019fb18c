//! [`Excuse`]: the exceptions that `docs/guarantees.md` makes to its guarantees.
//!
//! Every check runs in every combination of workloads and faults. If a workload or fault may legitimately make a check
//! fail, that check names the matching `Excuse`. A failure that `docs/guarantees.md` does not list as an exception is a
//! bug in the product.

use std::ops::Range;
use std::time::Duration;

use oarlock_kernel::Host;

/// A reason for which a check may fail without a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excuse {
    /// Time bounds do not apply while network links are congested. This excuses only delays: a cluster without faults
    /// must still return no errors.
    SlowNetwork,
    /// A long-running command delays all clients of its Raft group. This too excuses only delays: a cluster without
    /// faults must still return no errors.
    LongCommand,
    Maxmemory,
    Eviction,
    /// A node's memory is too small for its clients' values.
    Overload,
    TakenPermission,
    KilledClient,
    /// Full disks leave no majority of reachable voters with free space.
    FullDisks,
    /// A group was removed while links were congested. This excuses only the disconnection of subscribers.
    RemovedGroup,
    /// This gateway has slow links, and may have fallen behind by more messages than the replicas keep. This excuses
    /// only the disconnection of its own subscribers.
    MessageBacklog(Host),
    /// Users or settings have changed, and a node may lack the change because of a long command or a congested link.
    /// This excuses only the disconnection of subscribers at nodes.
    StaleSettings,
    /// A write was still crossing a congested link 5 s after its group was removed. This excuses only `UNKNOWNRESULT`.
    DeletedGroup,
    /// The large reply to a write was displaced by others before a retry asked for it. This excuses only
    /// `UNKNOWNRESULT`, and only for such a write.
    DisplacedReply,
    /// A gateway with restricted permissions does not hedge a change of settings while its link is congested.
    RestrictedGateway,
    /// Several links of one node are cut, so it may reach no other replica of a group. This excuses only a delay of
    /// its subscribers' messages.
    UnreachableGroup,
}

impl Excuse {
    /// The text in `docs/guarantees.md` that states this exception.
    pub(super) fn quote(self) -> &'static str {
        match self {
            Self::SlowNetwork => "messages may be lost, delayed, repeated and reordered",
            Self::LongCommand => "no other command runs within it",
            Self::Maxmemory => "above `maxmemory` and on full disks, [writes are refused]",
            Self::Eviction => "Even a `volatile-` policy may take a lock",
            Self::Overload => "a node that gets more work than its memory can hold",
            Self::TakenPermission => "A right that was taken away gives no access to data",
            Self::KilledClient => "A killed client writes no more",
            Self::FullDisks => {
                "While full disks make the group answer writes with `MISCONF`, reads go on"
            }
            Self::RemovedGroup => "A removed group keeps its last messages for 5 s",
            Self::MessageBacklog(_) => "Replicas keep only their most recent messages",
            Self::StaleSettings => "Messages wait up to 2 s for a change to users or settings",
            Self::DeletedGroup => "A removed group is deleted after 5 s",
            Self::DisplacedReply => "a large reply that exceeds [a separate limit]",
            Self::RestrictedGateway => "if a node or a link fails. It may also fail with",
            Self::UnreachableGroup => "if the node reaches none of the group's other replicas",
        }
    }
}

/// Whether two spans of time have a moment in common.
pub(super) fn overlap(one: &Range<Duration>, other: &Range<Duration>) -> bool {
    one.start <= other.end && other.start <= one.end
}

#[cfg(test)]
mod tests {
    use super::Excuse::*;
    use super::Host;

    #[test]
    fn every_excuse_is_quoted_from_the_guarantees_page() {
        let page = include_str!("../../../../docs/guarantees.md");
        let all = [
            SlowNetwork,
            LongCommand,
            Maxmemory,
            Eviction,
            Overload,
            TakenPermission,
            KilledClient,
            FullDisks,
            RemovedGroup,
            MessageBacklog(Host::new(1)),
            StaleSettings,
            DeletedGroup,
            DisplacedReply,
            RestrictedGateway,
            UnreachableGroup,
        ];
        for excuse in all {
            assert!(page.contains(excuse.quote()), "{excuse:?}");
        }
    }
}
