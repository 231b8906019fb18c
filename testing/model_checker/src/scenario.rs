//! A scenario: a cluster, its first state, and the bounds within which it is explored.

use oarlock_raft::{Change, Index, PeerId, Term};

use crate::event::{Event, Node};

/// A cluster, and the events that can happen in it.
#[expect(clippy::struct_excessive_bools, reason = "independent switches, not a state")]
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The name by which the scenario is selected.
    pub name: &'static str,
    /// The number of peers.
    pub(crate) peers: Node,
    /// The peers 1 to `voters` are the initial voters. The others wait to be added.
    pub(crate) voters: Node,
    pub(crate) has_storage_ids: bool,
    pub(crate) start: Start,

    /// The highest term.
    pub(crate) terms: Term,
    /// The highest log index. The entries that leaders append by themselves count too.
    pub(crate) entries: Index,
    /// The number of messages that the network can hold back at the same time.
    pub(crate) delayed: usize,
    /// If set, only this peer's messages can be delayed.
    pub(crate) slow_sender: Option<Node>,
    pub(crate) losses: Losses,
    /// Whether a round of pre-votes can fail, or be interleaved with other events. Otherwise a round
    /// is a single transition, and is explored only if it succeeds or reveals a higher term.
    pub(crate) has_open_pre_votes: bool,

    /// The peers whose election timer can expire. At a leader, that means loss of its quorum.
    pub(crate) timeouts: &'static [Node],
    /// The peers whose writes complete in a separate event.
    pub(crate) slow_disks: &'static [Node],
    /// The peers that apply entries in a separate event.
    pub(crate) slow_appliers: &'static [Node],
    /// The peers that can take snapshots.
    pub(crate) snapshots: &'static [Node],
    pub(crate) has_commands: bool,
    pub(crate) has_transfers: bool,
    /// The membership changes that any leader can pursue.
    pub(crate) changes: &'static [MembershipChange],
    /// The total number of reads.
    pub(crate) reads: u8,
    /// The total number of crashes.
    pub(crate) crashes: u8,
    /// What can happen, once, to one of the `faulty_disks`.
    pub(crate) disk_fault: Option<DiskFault>,
    pub(crate) faulty_disks: &'static [Node],

    pub(crate) goals: &'static [Goal],
}

/// The first state of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// All disks are empty.
    Empty,
    /// Peer 1 has just won term 1 with the vote of peer 2, and has sent no entry yet.
    Elected,
    /// Peer 1 leads term 1, and all voters know that its whole log is committed.
    Established,
    /// The situation of Figure 8. Peer 1 has the entry 1@1, peer 3 has 1@2, and peer 2 has neither.
    /// Peer 1 has just won term 3.
    Diverged,
}

/// Which messages can be lost after they were sent. Every setting includes arbitrary partitions,
/// because a peer is never forced to send anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Losses {
    None,
    /// Replies, so that a caller does not learn of the effect of its request.
    Replies,
    /// Requests too. A leader may also learn that a call has failed, and may send a heartbeat in
    /// place of entries. This multiplies the states of its flow control.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    Loss,
    /// The disk is replaced by a copy from the first state. This is outside Oarlock's fault model,
    /// and detected only under favourable conditions. So it happens only while all peers are in
    /// term 1, and the restarted peer's rollback check does not time out.
    Rollback,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MembershipChange {
    pub(crate) add: &'static [Node],
    pub(crate) remove: &'static [Node],
}

impl MembershipChange {
    pub(crate) fn to_change(self) -> Change {
        let id = |node: &Node| PeerId(u64::from(*node));
        Change {
            add: self.add.iter().map(|node| (id(node), format!("S{node}"))).collect(),
            remove: self.remove.iter().map(id).collect(),
            ..Change::default()
        }
    }
}

impl Scenario {
    pub(crate) fn nodes(&self) -> std::ops::RangeInclusive<Node> {
        1..=self.peers
    }

    /// Whether a disk can be lost before the bootstrap is complete. The invariants then apply to
    /// the first cluster that completes its bootstrap, and not to attempts that fail.
    pub(crate) fn has_rival_bootstraps(&self) -> bool {
        self.start == Start::Empty && self.disk_fault.is_some()
    }

    /// Whether a starting peer's rollback check is explored. Otherwise it times out at once. Its
    /// requests are pre-votes.
    pub(crate) fn has_rollback_checks(&self) -> bool {
        self.has_open_pre_votes || self.disk_fault == Some(DiskFault::Rollback)
    }

    /// The events that lead to the first state. Their messages are delivered at once.
    pub(crate) fn prelude(&self) -> Vec<(Node, Event)> {
        let mut events = Vec::new();
        if self.has_storage_ids && !(self.start == Start::Empty && self.has_rollback_checks()) {
            events.extend((1..=self.voters).map(|node| (node, Event::Timeout)));
        }

        if self.start != Start::Empty {
            events.extend(self.campaign(1));
        }
        match self.start {
            Start::Empty | Start::Elected => {}
            Start::Established => {
                // A bootstrap takes four rounds: one to meet the voters, one for each of its two
                // entries, and one to announce the commit index.
                for _round in 0..4 {
                    events
                        .extend((2..=self.voters).map(|follower| (1, Event::Replicate(follower))));
                }
            }
            Start::Diverged => {
                // In each first attempt, the peer only learns of the current term.
                events.extend([self.campaign(3), self.campaign(3)].concat());
                events.push((1, Event::Timeout));
                events.extend([self.campaign(1), self.campaign(1)].concat());
            }
        }
        events
    }

    /// A timeout at `node`, and its requests for pre-votes and votes to just enough peers, from 2 on.
    fn campaign(&self, node: Node) -> Vec<(Node, Event)> {
        let round = (2..=self.voters / 2 + 1).map(|voter| (node, Event::RequestVote(voter)));
        [(node, Event::Timeout)].into_iter().chain(round.clone()).chain(round).collect()
    }

    /// The bounds, as the cells of a table: peers, terms, entries, delayed and lost messages, and
    /// the rest.
    pub fn bounds(&self) -> [String; 6] {
        let list = |nodes: &[Node]| {
            nodes.iter().map(|node| format!("S{node}")).collect::<Vec<_>>().join(" ")
        };
        let mut rest = vec![format!("starts {:?}", self.start).to_lowercase()];
        let is_rollback = self.disk_fault == Some(DiskFault::Rollback);
        let subsets = [
            ("timeouts", self.timeouts),
            ("slow disk", self.slow_disks),
            ("slow applier", self.slow_appliers),
            ("snapshots", self.snapshots),
            (if is_rollback { "one rolled-back disk" } else { "one lost disk" }, self.faulty_disks),
        ];
        for (name, nodes) in subsets.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
            let is_all = nodes.len() == usize::from(self.peers);
            rest.push(format!("{name}: {}", if is_all { "any".to_owned() } else { list(nodes) }));
        }

        let counts = [("crashes", self.crashes), ("reads", self.reads)];
        let counts = counts.into_iter().filter(|(_, count)| *count > 0);
        rest.extend(counts.map(|(name, count)| format!("{name}: {count}")));

        let switches = [
            ("commands", self.has_commands),
            ("open pre-votes", self.has_open_pre_votes),
            ("transfers", self.has_transfers),
            ("storage ids", self.has_storage_ids),
        ];
        rest.extend(switches.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name.into()));

        for change in self.changes {
            let parts = [("add", change.add), ("remove", change.remove)];
            let parts = parts.into_iter().filter(|(_, nodes)| !nodes.is_empty());
            let parts: Vec<_> =
                parts.map(|(verb, nodes)| format!("{verb} {}", list(nodes))).collect();
            rest.push(parts.join(" and "));
        }
        [
            self.peers.to_string(),
            self.terms.to_string(),
            self.entries.to_string(),
            match self.slow_sender {
                Some(node) => format!("{} from S{node}", self.delayed),
                None => self.delayed.to_string(),
            },
            format!("{:?}", self.losses).to_lowercase(),
            rest.join("; "),
        ]
    }
}

/// A situation that a scenario must reach, so that it cannot pass vacuously.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Two peers are candidates in the same term.
    SplitVote,
    /// Two peers consider themselves leaders.
    TwoLeaders,
    /// An entry is committed in the scenario's highest term.
    CommitInLastTerm,
    /// An entry is committed in a later term than its own.
    OlderEntryCommitted,
    /// A follower replaces an entry.
    EntryReplaced,
    /// A crash loses entries that were only in memory.
    CrashLosesEntries,
    /// A leader has committed an entry that is not on its own disk yet.
    CommitAheadOfLeadersDisk,
    /// A follower installs a snapshot, and keeps the entries after it.
    InstallKeepsEntries,
    /// A follower installs a snapshot that conflicts with its log.
    InstallDiscardsLog,
    /// A follower installs a snapshot.
    SnapshotInstalled,
    /// A peer is elected under a joint configuration.
    ElectedInJointConsensus,
    /// A follower returns to earlier voters, because their entry was replaced.
    ConfigurationReverted,
    /// The removal of a voter is committed.
    VoterRemoved,
    /// A leader serves a read.
    LeaderServesRead,
    /// A follower serves a read.
    FollowerServesRead,
    /// A read begins at a leader that does not know of the latest commit.
    ReadAtStaleLeader,
    /// A follower campaigns because its leader has told it to.
    SuccessorCampaigns,
    /// A bootstrap is completed with the storage ids of all voters.
    BootstrapCompleted,
    /// A peer knows that it has lost its data.
    DataLossDetected,
    /// Rival bootstraps have a leader each, in the same term.
    RivalLeaders,
    /// Two bootstraps are completed: the documented limit of storage ids.
    SecondCluster,
}
