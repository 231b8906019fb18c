//! The invariants of a single step, and those of a state of the cluster. `history.rs` checks the
//! two that can be violated only at the moment when it records a fact.

use oarlock_raft::simulation::ReplyResult;
use oarlock_raft::simulation::model::{Body, Effects, Message, ServedRead};
use oarlock_raft::{EntryId, Index};

use crate::event::{Event, Node};
use crate::history::History;
use crate::observation::{Log, NodeSet, Observation};
use crate::scenario::Scenario;
use crate::violation::{Checked, ensure};

/// Checks one step of a peer.
pub(crate) fn check_step(
    before: &Observation,
    event: Event,
    after: &Observation,
    effects: &Effects,
) -> Checked {
    let Observation { node, term, .. } = *after;
    if before.is_leader() && after.is_leader() && before.term == term {
        ensure!(
            LeaderAppendOnly,
            after.log.extends(&before.log),
            "S{node} drops or replaces an entry while it leads T{term}"
        );
    }

    if !event.replaces_disk() {
        let old = before.disk.hard_state;
        let new = after.disk.hard_state;
        ensure!(
            TermAndVoteAreDurable,
            new.current_term > old.current_term
                || new == old
                || (new.current_term == old.current_term && old.voted_for.is_none()),
            "S{node} overwrites {old:?} with {new:?}"
        );
    }

    ensure!(
        DiskCatchesUp,
        after.write_steps > 0
            || (after.log == after.disk.log && term == after.disk.hard_state.current_term),
        "S{node} has nothing left to write, but its disk has another term or log than its memory"
    );

    for ServedRead { required, seen } in &effects.reads {
        ensure!(
            NoStaleRead,
            seen >= required,
            "S{node} serves a read at index {seen}, but {required} was committed before it began"
        );
    }
    effects.messages.iter().try_for_each(|message| check_sent(after, message))
}

/// A crash must not make a peer forget the term or the vote that a message has shown.
fn check_sent(sender: &Observation, message: &Message) -> Checked {
    if message.is_pre_vote() {
        return Ok(());
    }
    let (term, vote) = match &message.body {
        Body::Request(request) => (request.term(), Some(message.from.0)),
        Body::Reply(reply) => {
            let reply = reply.summary();
            (reply.term, (reply.result == ReplyResult::VoteGranted).then_some(message.to.0))
        }
    };
    let stored = sender.disk.hard_state;
    ensure!(
        TermAndVoteAreDurable,
        stored.current_term > term
            || (stored.current_term == term && (vote.is_none() || stored.voted_for == vote)),
        "S{} sends a message of T{term} with the vote {vote:?}, but its disk has {stored:?}",
        sender.node
    );
    Ok(())
}

/// A state of the cluster, as the invariants and the goals see it.
pub(crate) struct Cluster<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) peers: &'a [&'a Observation],
    pub(crate) history: &'a History,
    /// The peer whose disk was lost or rolled back, or 0.
    pub(crate) damaged: Node,
}

impl Cluster<'_> {
    pub(crate) fn check(&self) -> Checked {
        for (position, peer) in self.peers.iter().enumerate() {
            self.check_running(peer)?;
            for other in &self.peers[..position] {
                self.check_pair(peer, other)?;
            }
            if self.history.covers(peer.bootstrap, self.scenario) {
                self.check_committed(peer)?;
                self.check_configuration(peer)?;
                if peer.is_leader() {
                    self.check_leader(peer)?;
                }
            }
        }
        self.check_durability()
    }

    fn has_rivals(&self) -> bool {
        self.scenario.has_rival_bootstraps() && self.damaged != 0
    }

    /// A peer stops if it meets a leader that contradicts it. Only rival bootstraps may cause that.
    fn check_running(&self, peer: &Observation) -> Checked {
        if let Some(contradiction) = &peer.contradiction {
            ensure!(Assertions, self.has_rivals(), "S{} stops: {contradiction}", peer.node);
        }
        Ok(())
    }

    fn check_pair(&self, one: &Observation, other: &Observation) -> Checked {
        let are_rivals =
            one.bootstrap.number != other.bootstrap.number || one.bootstrap.number == 0;
        if self.has_rivals() && are_rivals {
            return Ok(());
        }
        let (first, second) = (other.node, one.node);
        ensure!(
            ElectionSafety,
            !(one.is_leader() && other.is_leader() && one.term == other.term),
            "S{first} and S{second} both lead T{}",
            one.term
        );
        let mismatch = first_mismatch(&one.log, &other.log);
        if let Some((shared, index)) = mismatch {
            ensure!(
                LogMatching,
                false,
                "S{first} and S{second} have {shared}, but differ at {index}"
            );
        }
        Ok(())
    }

    /// Whatever a peer considers committed, has applied or has put into a snapshot agrees with the
    /// first peer that committed those indexes.
    fn check_committed(&self, peer: &Observation) -> Checked {
        let node = peer.node;
        for committed in self.history.committed.iter().take(peer.commit_index as usize) {
            let id = committed.record.id;
            ensure!(
                StateMachineSafety,
                peer.log.holds(&committed.record)
                    && peer.log.id_at(id.index).is_none_or(|it| it == id),
                "{id} is committed, but S{node} commits another entry at that index"
            );
        }

        let in_snapshot = peer.disk.snapshot.map(|(machine, _)| machine);
        for machine in in_snapshot.into_iter().chain([peer.machine]).filter(|it| it.index > 0) {
            ensure!(
                StateMachineSafety,
                self.history.at(machine.index).is_some_and(|it| it.machine == machine),
                "the state of S{node} at index {} is not the result of the committed entries",
                machine.index
            );
        }
        Ok(())
    }

    fn check_configuration(&self, peer: &Observation) -> Checked {
        let committed_at = |log: &Log| self.history.at(log.base.index)?.configuration;
        let in_log = peer.log.records.iter().rev().find_map(|record| record.configuration);
        ensure!(
            ConfigurationFollowsLog,
            peer.configuration == in_log.or_else(|| committed_at(&peer.log)),
            "S{} does not use the last configuration in its log",
            peer.node
        );
        ensure!(
            ConfigurationFollowsLog,
            peer.disk.snapshot.map(|(_, it)| it) == committed_at(&peer.disk.log),
            "the snapshot of S{} does not have the configuration at {}",
            peer.node,
            peer.disk.log.base
        );
        Ok(())
    }

    fn check_leader(&self, leader: &Observation) -> Checked {
        let Observation { node, term, .. } = *leader;
        for committed in self.history.committed.iter().filter(|it| it.in_term <= term) {
            ensure!(
                LeaderCompleteness,
                leader.log.holds(&committed.record),
                "S{node} leads T{term} without {}, which was committed in T{}",
                committed.record.id,
                committed.in_term
            );
        }

        for &(follower, index) in &leader.match_indexes {
            // In a later term, another leader may have replaced the follower's entries.
            let peer = self.peers[usize::from(follower) - 1];
            if peer.term > term || follower == self.damaged || self.has_rivals() {
                continue;
            }
            let disk = &peer.disk.log;
            ensure!(
                MatchIndexIsTrue,
                index <= disk.last().index && leader.log.get(index).is_none_or(|it| disk.holds(it)),
                "S{node} has the match index {index} for S{follower}, whose disk ends at {}",
                disk.last()
            );
        }
        Ok(())
    }

    /// If all peers crashed now, the committed entries would survive: a disk has them, and no peer
    /// without them could win an election. This does not depend on the scenario's bounds on crashes
    /// and terms.
    fn check_durability(&self) -> Checked {
        let Some(last) = self.history.committed.last() else { return Ok(()) };
        let id = last.record.id;
        let has_all = |log: &Log| self.history.committed.iter().all(|it| log.holds(&it.record));
        let mut is_stored = false;
        for candidate in self.peers {
            let disk = &candidate.disk;
            if !self.history.covers(disk.bootstrap, self.scenario) {
                continue;
            }
            if has_all(&disk.log) {
                is_stored = true;
            } else if candidate.node != self.damaged {
                ensure!(
                    CommittedIsDurable,
                    !disk.voters.are_quorum(self.possible_voters_for(disk.log.last())),
                    "{id} is committed, but after a power failure S{} could be elected without it",
                    candidate.node
                );
            }
        }
        ensure!(CommittedIsDurable, is_stored, "{id} is committed, but no disk has it");
        Ok(())
    }

    /// The peers whose stored logs are not more up to date than one that ends with `last`.
    fn possible_voters_for(&self, last: EntryId) -> NodeSet {
        let intact = self.peers.iter().filter(|peer| peer.node != self.damaged);
        intact.filter(|peer| peer.disk.log.last() <= last).fold(0, |set, peer| set | 1 << peer.node)
    }
}

/// An entry that both logs have, and an index up to that entry at which they differ.
fn first_mismatch(one: &Log, other: &Log) -> Option<(EntryId, Index)> {
    let mut ids = one.records.iter().rev().map(|record| record.id);
    let shared = ids.find(|id| other.id_at(id.index) == Some(*id))?;
    let differs = |&index: &Index| {
        one.id_at(index) != other.id_at(index)
            || one.get(index).zip(other.get(index)).is_some_and(|(ours, theirs)| ours != theirs)
    };
    let index = (one.base.index.max(other.base.index)..=shared.index).find(differs)?;
    Some((shared, index))
}
