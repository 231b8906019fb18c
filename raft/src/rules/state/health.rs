//! Conditions that keep a running peer from taking part in its cluster, with advice for operators.

use crate::configuration::Configuration;
use crate::types::PeerId;

/// A condition that keeps a running peer from taking part in its cluster normally.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthIssue {
    /// Data lost: the peer's data directory is gone or was rolled back. The peer receives the log,
    /// but neither votes nor counts in a majority. Replace it with a new peer.
    LostMemory,
    /// The peer's log is empty, but the cluster is known to be bootstrapped. The peer waits for a
    /// leader.
    WaitsForCluster {
        /// The peer that reported the existing cluster. If the waiting peer was started with
        /// [`may_found`](crate::Options::may_found) set to false, this is the waiting peer's own id.
        founded_by: PeerId,
        /// The voters of that cluster.
        voters: Vec<PeerId>,
    },
    /// The bootstrap was interrupted, and the voters that are down may have completed it. The peer
    /// waits for them.
    WaitsForFounders,
    /// Another peer holds the log of a separately bootstrapped cluster. The two ignore each other.
    FoundedApart {
        /// The other peer.
        from: PeerId,
        /// The voters of that cluster.
        voters: Vec<PeerId>,
    },
    /// The peer's log is empty, and some initial voters have refused its connection, because they belong to another
    /// cluster or have a different cluster secret. The peer does not bootstrap a cluster without those voters.
    Refused {
        /// The voters that have refused.
        by: Vec<PeerId>,
    },
    /// Split brain: two clusters are running, and one lists a node of the other as a member. The
    /// peer continues to serve its own cluster. Only a `Node` reports this.
    OtherCluster {
        /// The nodes of the other cluster that have refused this peer, or that it refuses.
        nodes: Vec<PeerId>,
    },
    /// The peer is in quarantine, because its state differs from that of the majority. It still votes,
    /// but neither leads nor serves reads. Only a `Node` reports this.
    Diverged,
    /// The peer has stopped, and serves nothing until it is started again. Only a `Node` reports this.
    Stopped {
        /// Why it has stopped.
        reason: String,
    },
    /// The peer's disk has no space for new log entries. The peer resumes by itself once there is
    /// space. Only a `Node` reports this.
    DiskFull,
}

/// The advice for a split brain. Only the operator can tell which cluster has the data to keep.
const SPLIT_BRAIN_ADVICE: &str = "Find out which of the two has the data to keep, and remove none of its nodes. Copy \
     what the other has stored, if anything, since the two are not merged. Stop its nodes, set their directories aside, \
     start them with --join, and add them as members. If they were members before, remove their former ids";

/// `node 1`, or `the nodes 1,2`.
fn named(nodes: &[PeerId]) -> String {
    let noun = if nodes.len() == 1 { "node" } else { "the nodes" };
    format!("{noun} {}", list(nodes))
}

fn list(nodes: &[PeerId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

impl HealthIssue {
    /// Describes the issue and its remedy, for node `me` with this `configuration`.
    pub fn explain(&self, me: PeerId, configuration: &Configuration) -> String {
        match self {
            Self::LostMemory => {
                let unused = configuration.unused_id();
                format!(
                    "node {me} has lost what it had on disk: it neither votes nor counts until a new node takes its \
                     place. Start node {unused} with an empty directory and --join, and then: oarlock member replace \
                     {me} {unused}=HOST:PORT/HOST:PORT"
                )
            }
            Self::WaitsForCluster { founded_by, .. } if *founded_by == me => format!(
                "node {me} has an empty directory, and may not bootstrap a cluster, so it waits for a leader. If the \
                 cluster exists already, start the nodes that have its data. If a majority has lost its directories, \
                 go on from a remaining one: oarlock log new-cluster. Only if this is the first start of a new \
                 cluster, run `oarlock bootstrap --dir DIR` for every node (in a program of your own, call \
                 permit_bootstrap), and restart the nodes"
            ),
            Self::WaitsForCluster { founded_by, voters } => format!(
                "node {me} was started with an empty directory as one of the nodes {}, but node {founded_by} has the \
                 log of a cluster of the nodes {} and will not bootstrap another. It waits for a leader. If a majority has lost \
                 its directories, go on from that of node {founded_by}: oarlock log new-cluster",
                list(&Vec::from_iter(configuration.members())),
                list(voters)
            ),
            Self::WaitsForFounders => format!(
                "node {me} has an empty log, and the bootstrap of its cluster was interrupted or refused. Nodes that do not \
                 answer may hold data: start all of the nodes {}. If nothing was ever stored, you may \
                 instead stop all nodes, remove their directories and start a majority again",
                list(&Vec::from_iter(configuration.members()))
            ),
            Self::FoundedApart { from, voters } => format!(
                "node {me} is of a cluster of the nodes {}, and node {from} of another one, of the nodes {}, with a log \
                 of its own. They ignore each other. {SPLIT_BRAIN_ADVICE}",
                list(&Vec::from_iter(configuration.members())),
                list(voters)
            ),
            Self::Refused { by } => format!(
                "node {me} is empty, and bootstraps no cluster, because it was refused by {}: that is another cluster, \
                 has another secret, or runs under another id. A longer list of members adds no node to a cluster. Keep every directory that \
                 has data. To add node {me}, remove its own directory, start it with --join, and then: oarlock member \
                 add. If nothing was ever stored, give all nodes the same list, the same secret and empty directories",
                named(by)
            ),
            Self::OtherCluster { nodes } => format!(
                "node {me} is of another cluster than {}, or has another secret, although one list of members names both. \
                 While both run, their clients may see different data. {SPLIT_BRAIN_ADVICE}",
                named(nodes)
            ),
            Self::Stopped { reason } => format!(
                "node {me} has stopped: {reason}. Unless it was removed from its cluster, fix the cause and start it again"
            ),
            Self::DiskFull => format!(
                "the disk of node {me} is full, so the node cannot store new commands. Free some space or enlarge the \
                 disk, but delete nothing in the node's data directory. The node then resumes by itself"
            ),
            Self::Diverged => format!(
                "node {me} has another state than the majority: it neither leads nor serves reads. Find what makes \
                 `apply` differ between nodes, and replace this node by node {}, with an empty directory",
                configuration.unused_id()
            ),
        }
    }
}
