//! A membership change: its goal, its state, and the reasons to refuse it.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_rpc_core::codec::Wire;
use serde::{Deserialize, Serialize};

use crate::configuration::{ADDRESS_BYTES_MAX, Configuration, MEMBERS_MAX};
use crate::error::{Stopped, leader_is};
use crate::types::{Index, PeerId};

/// Members to add, to remove, or to give a new address.
///
/// A change names the goal, not the steps, so it is idempotent. If it is submitted again, even to
/// another leader, it resumes where it stopped; if the goal is already reached, it is done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The new voters, with their addresses.
    pub add: BTreeMap<PeerId, String>,
    /// The members to remove. Removed voters are retired: their ids are never used again.
    pub remove: BTreeSet<PeerId>,
    /// Members that have moved, and their new addresses.
    pub relocate: BTreeMap<PeerId, String>,
}

impl Wire for Change {}

impl Change {
    /// Adds `peer` at `address` as a voter.
    #[must_use]
    pub fn adding(mut self, peer: PeerId, address: impl Into<String>) -> Self {
        self.add.insert(peer, address.into());
        self
    }

    /// Removes `peer`.
    #[must_use]
    pub fn removing(mut self, peer: PeerId) -> Self {
        self.remove.insert(peer);
        self
    }

    /// Gives the member `peer` a new address.
    #[must_use]
    pub fn relocating(mut self, peer: PeerId, address: impl Into<String>) -> Self {
        self.relocate.insert(peer, address.into());
        self
    }

    /// Whether `configuration` already has the members and addresses that this change asks for. A
    /// joint configuration counts too, if its new set of voters is the requested one.
    pub(crate) fn is_reached_by(&self, configuration: &Configuration) -> bool {
        let stays = |peer: &PeerId| {
            configuration.voters().contains(peer) || configuration.is_learner(*peer)
        };
        let is_added = |(peer, address): (&PeerId, &String)| {
            let is_elsewhere = configuration.address(*peer).is_some_and(|known| known != address);
            configuration.voters().contains(peer) && !is_elsewhere
        };
        self.add.iter().all(is_added)
            && !self.remove.iter().any(stays)
            && self
                .relocate
                .iter()
                .all(|(&peer, address)| configuration.address(peer) == Some(&**address))
    }

    /// The voters after this change is applied to `configuration`.
    pub(crate) fn voters_after(&self, configuration: &Configuration) -> BTreeSet<PeerId> {
        let all = configuration.voters().iter().chain(self.add.keys()).copied();
        all.filter(|peer| !self.remove.contains(peer)).collect()
    }

    /// Checks that this change is valid in `configuration`.
    pub fn check(&self, configuration: &Configuration) -> Result<(), ChangeError> {
        if let Some(&id) = self.add.keys().find(|peer| self.remove.contains(peer)) {
            return Err(ChangeError::AddedAndRemoved { id });
        }

        if let Some(&id) = self.relocate.keys().find(|&&peer| !configuration.is_member(peer)) {
            return Err(ChangeError::NoMember { id });
        }

        let mut addresses = self.add.iter().chain(&self.relocate);
        if let Some((&id, _)) = addresses.find(|(_, address)| address.len() > ADDRESS_BYTES_MAX) {
            return Err(ChangeError::LongAddress { id, len_max: ADDRESS_BYTES_MAX });
        }

        for (&id, address) in &self.add {
            if configuration.is_retired(id) {
                return Err(ChangeError::Retired { id });
            }
            let known = configuration.address(id).filter(|known| known != address);
            if let Some(known) = known {
                return Err(ChangeError::OtherAddress { id, known: known.to_owned() });
            }
        }

        let voters = self.voters_after(configuration);
        if voters.is_empty() {
            return Err(ChangeError::NoVoters);
        }

        if voters.len() + configuration.members().len() > MEMBERS_MAX {
            return Err(ChangeError::TooMany { members_max: MEMBERS_MAX });
        }
        Ok(())
    }
}

/// How far a change has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeState {
    /// The new configuration is committed.
    Done(Configuration),
    /// These new members are learners, and become voters once they have caught up with the log.
    CatchingUp(Vec<CatchingUp>),
    /// The change waits for a log entry to be committed.
    Committing(Configuration),
}

/// A new member that has not caught up with the leader's log yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchingUp {
    /// Which member.
    pub id: PeerId,
    /// The last index at which the member's log matches the leader's; 0 until it first replies.
    pub match_index: Index,
    /// The last index of the leader's log.
    pub last_index: Index,
}

impl std::fmt::Display for ChangeState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Done(configuration) => write!(f, "the voters are {configuration}"),
            Self::Committing(configuration) => {
                write!(f, "{configuration} waits for a majority to have it")
            }
            Self::CatchingUp(members) => {
                for (nth, CatchingUp { id, match_index, last_index }) in members.iter().enumerate()
                {
                    let separator = if nth == 0 { "" } else { "; " };
                    if *match_index == 0 {
                        write!(f, "{separator}peer {id} has not answered yet")?;
                    } else {
                        let has = format_args!("has {match_index} of {last_index} entries");
                        write!(f, "{separator}peer {id} {has}")?;
                    }
                }
                Ok(())
            }
        }
    }
}

/// A change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeError {
    /// This peer does not lead; nothing was done.
    #[error("this peer is not the leader; {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// Another change is under way; nothing was done.
    #[error("another change is under way: {configuration}; try again when it is done")]
    InProgress {
        /// The configuration in force: both sets of voters.
        configuration: String,
    },
    /// The id belongs to a removed voter.
    #[error("peer {id} was removed, and an id is never used again; choose a new one")]
    Retired {
        /// The id.
        id: PeerId,
    },
    /// The id belongs to a member with another address.
    #[error("peer {id} is a member already, at {known}; choose a new id, or say that it has moved")]
    OtherAddress {
        /// The id.
        id: PeerId,
        /// That member's address.
        known: String,
    },
    /// The peer that should get a new address is not a member.
    #[error("peer {id} is no member")]
    NoMember {
        /// The id.
        id: PeerId,
    },
    /// The change both adds and removes the same peer.
    #[error("peer {id} is to be added and removed at once")]
    AddedAndRemoved {
        /// The id.
        id: PeerId,
    },
    /// An address is too long.
    #[error("the address of peer {id} is longer than {len_max} bytes")]
    LongAddress {
        /// The id.
        id: PeerId,
        /// The limit, in bytes.
        len_max: usize,
    },
    /// The cluster would have no voters.
    #[error("no voter would be left; to end a cluster, stop its peers")]
    NoVoters,
    /// The cluster would have too many members.
    #[error("there may be no more than {members_max} members, leaving ones included")]
    TooMany {
        /// The limit.
        members_max: usize,
    },
    /// A majority of the future voters does not reply, so the cluster could commit nothing after
    /// the change.
    #[error(
        "of the {voters} voters there would be, only {reachable} answer now; bring the others \
         back first, or remove those that are gone for good"
    )]
    Unreachable {
        /// The number of future voters.
        voters: usize,
        /// How many of them have replied recently.
        reachable: usize,
    },
    /// The change did not finish in time.
    #[error("the change is not done in time: {state}")]
    TimedOut {
        /// The state that the change had reached.
        state: Box<ChangeState>,
        /// Whether the learners that the change had added were removed again.
        undone: bool,
    },
    /// The peer stopped.
    #[error("this peer has stopped: {0}")]
    Stopped(String),
}

impl Wire for ChangeState {}
impl Wire for ChangeError {}

impl From<Stopped> for ChangeError {
    fn from(stopped: Stopped) -> Self {
        Self::Stopped(stopped.0)
    }
}
