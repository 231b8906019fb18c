//! The status of a node, for people and tools.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use oarlock_raft::{Configuration, Index, PeerId, RoleName, Status, Term};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

/// The state of one node at one moment, from that node's own point of view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node's id.
    pub id: PeerId,
    /// The node's role.
    pub role: NodeRole,
    /// The node's current term.
    pub term: Term,
    /// The leader of that term, if the node knows it.
    pub leader: Option<PeerId>,
    /// The highest index that the node knows to be committed.
    pub commit_index: Index,
    /// The highest index that has been passed to the state machine.
    pub last_applied: Index,
    /// The last index of the log.
    pub last_index: Index,
    /// The first index of the log. Earlier entries are in the snapshot.
    pub first_index: Index,
    /// The size of the log and the hard state, in bytes.
    pub raft_state_bytes: u64,
    /// Whether the disk has room for new entries.
    pub has_room: bool,
    /// The node's health issue, if it has one: why it cannot take part in its cluster, and how to
    /// fix that.
    pub trouble: Option<String>,
    /// The mean duration of the last few writes to the log, including their sync.
    pub write_takes: Duration,
    /// The number of keys.
    pub keys: u64,
    /// The total length of all keys and values, in bytes.
    pub data_bytes: u64,
    /// The number of client sessions.
    pub sessions: u64,
    /// All members of the cluster, including this node, in the order of their ids.
    pub members: Vec<MemberStatus>,
}

impl Wire for NodeStatus {}

/// A node's view of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member's id.
    pub id: PeerId,
    /// The member's role in the configuration.
    pub role: MemberRole,
    /// The member's address for peers, if the configuration has it.
    pub peer_addr: Option<String>,
    /// The member's address for clients, if it is known.
    pub client_addr: Option<String>,
    /// The highest index up to which the member's durable log matches the leader's. Only the leader
    /// knows this.
    pub match_index: Option<Index>,
    /// The time since the member last answered the leader. Only the leader knows this, and only of
    /// the other members.
    pub last_contact: Option<Duration>,
}

/// A member's role in the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRole {
    /// The member votes.
    Voter,
    /// The member receives the log, but counts towards no majority.
    Learner,
    /// A membership change is in progress that makes the member a voter.
    Joining,
    /// A membership change is in progress that removes the member.
    Leaving,
}

impl MemberRole {
    /// The role of member `id`.
    pub(crate) fn of(id: PeerId, configuration: &Configuration) -> Self {
        let is_incoming = configuration.voters().contains(&id);
        let is_outgoing = configuration.outgoing().contains(&id);
        match (is_incoming, is_outgoing) {
            (true, false) if configuration.is_joint() => Self::Joining,
            (true, _) => Self::Voter,
            (false, true) => Self::Leaving,
            (false, false) => Self::Learner,
        }
    }

    /// Whether the member is a voter once the current membership change, if any, is complete.
    fn votes(self) -> bool {
        matches!(self, Self::Voter | Self::Joining)
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Joining => "joining",
            Self::Leaving => "leaving",
        })
    }
}

/// A node's role in Raft, in the form that is sent over the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRole {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether an election could be won.
    PreCandidate,
    /// Campaigns.
    Candidate,
    /// Leads its term.
    Leader,
}

impl From<RoleName> for NodeRole {
    fn from(role: RoleName) -> Self {
        match role {
            RoleName::Follower => Self::Follower,
            RoleName::PreCandidate => Self::PreCandidate,
            RoleName::Candidate => Self::Candidate,
            RoleName::Leader => Self::Leader,
        }
    }
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        })
    }
}

impl MemberStatus {
    /// The view that the peer with the status `raft` has of the member `id`.
    fn new(id: PeerId, raft: &Status, client_addrs: &BTreeMap<PeerId, String>) -> Self {
        // The configuration has the address for peers, optionally with a slash and the address for
        // clients.
        let address = raft.configuration.address(id).filter(|address| !address.is_empty());
        let (peer_addr, configured) = match address.and_then(|address| address.split_once('/')) {
            Some((for_peers, for_clients)) => (Some(for_peers), Some(for_clients)),
            None => (address, None),
        };

        // A node knows its own address better than the configuration does.
        let told = client_addrs.get(&id.node()).map(String::as_str);
        let client_addr = if id == raft.id { told.or(configured) } else { configured.or(told) };

        let progress = raft.peers.iter().find(|peer| peer.id == id);
        Self {
            id: id.node(),
            role: MemberRole::of(id, &raft.configuration),
            peer_addr: peer_addr.map(str::to_owned),
            client_addr: client_addr.map(str::to_owned),
            match_index: progress.map(|peer| peer.match_index),
            last_contact: progress.map(|peer| peer.last_contact),
        }
    }
}

impl NodeStatus {
    /// The status of a process that knows nothing of any cluster.
    #[doc(hidden)]
    pub fn empty() -> Self {
        Self {
            id: PeerId(0),
            role: NodeRole::Follower,
            term: 0,
            leader: None,
            commit_index: 0,
            last_applied: 0,
            last_index: 0,
            first_index: 0,
            raft_state_bytes: 0,
            has_room: true,
            trouble: None,
            write_takes: Duration::ZERO,
            keys: 0,
            data_bytes: 0,
            sessions: 0,
            members: Vec::new(),
        }
    }

    /// The status of the Raft peer, without the numbers of its state machine. `client_addrs` has the
    /// members' addresses for clients, as far as this node has been told them.
    #[doc(hidden)]
    pub fn new(raft: Status, client_addrs: &BTreeMap<PeerId, String>) -> Self {
        let member_ids = raft.configuration.members().into_iter();
        let mut members: Vec<_> =
            member_ids.map(|id| MemberStatus::new(id, &raft, client_addrs)).collect();
        members.sort_by_key(|member| member.id);
        Self {
            id: raft.id.node(),
            role: raft.role.into(),
            term: raft.term,
            leader: raft.leader.map(PeerId::node),
            commit_index: raft.commit_index,
            last_applied: raft.last_applied,
            last_index: raft.last_index,
            first_index: raft.first_index,
            raft_state_bytes: raft.raft_state_bytes,
            has_room: raft.has_room,
            trouble: raft.trouble.map(|trouble| trouble.explain(raft.id, &raft.configuration)),
            write_takes: raft.write_takes,
            keys: 0,
            data_bytes: 0,
            sessions: 0,
            members,
        }
    }

    /// The state of the node's disk in one word: `lost` if the node has a health issue such as lost
    /// data, `full` if the disk has no room for new entries, and otherwise `ok`.
    pub fn disk(&self) -> &'static str {
        match (&self.trouble, self.has_room) {
            (Some(_), _) => "lost",
            (None, true) => "ok",
            (None, false) => "full",
        }
    }

    /// The number of voters.
    pub fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.role.votes()).count()
    }

    /// The number of voters that make a majority.
    pub fn majority(&self) -> usize {
        self.voters() / 2 + 1
    }

    /// Explains a timed-out request: returns true if a working leader exists, so that the cause
    /// must be a busy leader.
    ///
    /// `in_touch` is a leader that this node is known to be in contact with: it still holds the
    /// request, or messages pass in both directions. A voter counts as unreachable if it has not
    /// replied for `silent_after`.
    #[doc(hidden)]
    pub fn is_leader_busy(&self, in_touch: Option<PeerId>, silent_after: Duration) -> bool {
        if self.trouble.is_some() || self.leader.is_none() {
            return false;
        }
        // A follower forgets a leader that sends no heartbeats.
        if self.role != NodeRole::Leader {
            return in_touch == self.leader || self.last_applied < self.commit_index;
        }

        let voters = self.members.iter().filter(|member| member.role.votes());
        let reachable =
            voters.filter(|voter| voter.last_contact.is_none_or(|ago| ago < silent_after));
        self.has_room && reachable.count() >= self.majority()
    }

    /// Explains why no leader executes requests, as far as this node can tell. A voter counts as
    /// unreachable if it has not answered for `silent_after`.
    #[doc(hidden)]
    pub fn why_no_leader(&self, silent_after: Duration) -> String {
        if let Some(trouble) = &self.trouble {
            return trouble.clone();
        }

        let Self { id, role, term, .. } = self;
        let voters = self.voters();
        let need = self.majority();
        if *role != NodeRole::Leader {
            return match self.leader {
                Some(leader) => format!("n{leader} leads term {term} and does not answer"),
                None => format!(
                    "n{id} is {role} in term {term} and knows none; {need} of {voters} voters must \
                     reach each other"
                ),
            };
        }
        if !self.has_room {
            return format!(
                "n{id} leads term {term}, but its disk is full, and no other can take over yet"
            );
        }

        let mut silent = Vec::new();
        for voter in self.members.iter().filter(|member| member.role.votes()) {
            if let Some(silence) = voter.last_contact.filter(|silence| *silence >= silent_after) {
                silent.push(format!("n{} silent {:.1}s", voter.id, silence.as_secs_f64()));
            }
        }
        let reachable = voters - silent.len();
        format!("{reachable} of {voters} voters reachable, need {need} ({})", silent.join(", "))
    }
}

/// One `name:value` line for each fact, then one for each member.
impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = self.leader.map_or_else(|| "none".to_owned(), |id| format!("n{id}"));
        writeln!(f, "id:n{}", self.id)?;
        writeln!(f, "role:{}", self.role)?;
        writeln!(f, "term:{}", self.term)?;
        writeln!(f, "leader:{leader}")?;
        writeln!(f, "commit_index:{}", self.commit_index)?;
        writeln!(f, "last_applied:{}", self.last_applied)?;
        writeln!(f, "first_index:{}", self.first_index)?;
        writeln!(f, "last_index:{}", self.last_index)?;
        writeln!(f, "raft_state_bytes:{}", self.raft_state_bytes)?;
        writeln!(f, "disk:{}", self.disk())?;
        if let Some(trouble) = &self.trouble {
            writeln!(f, "trouble:{trouble}")?;
        }
        writeln!(f, "keys:{}", self.keys)?;
        writeln!(f, "data_bytes:{}", self.data_bytes)?;
        writeln!(f, "sessions:{}", self.sessions)?;

        writeln!(f, "members:{}", self.members.len())?;
        for member in &self.members {
            let addr = member.client_addr.as_deref().unwrap_or("unknown");
            write!(f, "member_n{}:addr={addr},role={}", member.id, member.role)?;
            if let (Some(index), Some(contact)) = (member.match_index, member.last_contact) {
                write!(f, ",match_index={index},last_contact_ms={}", contact.as_millis())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
