//! What keeps a peer from taking part in its cluster, and what to do about it.

use crate::configuration::Configuration;
use crate::types::PeerId;

/// Why a peer that runs does not take part in its cluster as it should.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthIssue {
    /// It lost what it had on disk, all of it or the latest. It receives the log, but neither votes nor counts, until a
    /// new peer takes its place.
    LostMemory,
    /// Its log is empty, but this peer says that the cluster was founded. It waits for a leader.
    WaitsForCluster {
        /// The peer; the one in trouble itself, if it was told so when it was started.
        founded_by: PeerId,
        /// The voters of that cluster.
        voters: Vec<PeerId>,
    },
    /// The founding of its cluster was interrupted, and the voters that are away may have completed it. It waits for them.
    WaitsForFounders,
    /// This peer has the log of another cluster, founded apart from its own. They ignore each other.
    FoundedApart {
        /// The peer.
        from: PeerId,
        /// The voters of that cluster.
        voters: Vec<PeerId>,
    },
}

impl HealthIssue {
    /// Says what is wrong with node `me`, which goes by `configuration`, and what to do.
    pub fn explain(&self, me: PeerId, configuration: &Configuration) -> String {
        let list = |voters: &[PeerId]| {
            voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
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
                "node {me} has an empty directory, and was told that its cluster is founded already. It waits for a \
                 leader; if a majority has lost its directories, go on from one that is there: oarlock log new-cluster"
            ),
            Self::WaitsForCluster { founded_by, voters } => format!(
                "node {me} was started with an empty directory as one of the nodes {}, but node {founded_by} has the \
                 log of a cluster of the nodes {} and founds no other. It waits for a leader. If a majority has lost \
                 its directories, go on from that of node {founded_by}: oarlock log new-cluster",
                list(&Vec::from_iter(configuration.members())),
                list(voters)
            ),
            Self::WaitsForFounders => format!(
                "node {me} has an empty log, and the founding of its cluster was interrupted. Nodes that do not answer \
                 may have completed it and hold data: start all of the nodes {}. If nothing was ever stored, you may \
                 instead stop all nodes, remove their directories and start a majority again",
                list(&Vec::from_iter(configuration.members()))
            ),
            Self::FoundedApart { from, voters } => format!(
                "node {me} is of a cluster of the nodes {}, and node {from} of another one, of the nodes {}, with a log \
                 of its own. They ignore each other: stop one of them, and start it with an empty directory and a new \
                 number to join the other",
                list(&Vec::from_iter(configuration.members())),
                list(voters)
            ),
        }
    }
}
