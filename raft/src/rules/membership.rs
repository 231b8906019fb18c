//! Membership changes by joint consensus (section 6; chapter 4 of the dissertation).
//!
//! Peers cannot all switch to a new configuration at the same moment. With a direct switch, a
//! majority of the old voters and a majority of the new ones could be disjoint, and each could
//! elect a leader. So a change of voters has three steps:
//!
//! 1. Each new member is added as a *learner*, which receives the log but does not vote, until it
//!    has nearly caught up. A new voter with an empty log could block commits for as long as it
//!    takes to copy the data.
//! 2. The leader appends the *joint* configuration. Under it, commits and elections need both a
//!    majority of the old voters and a majority of the new ones.
//! 3. Once that entry is committed, the leader appends the new configuration. Any leader does this,
//!    so the change completes even after a failover.
//!
//! Every change of voters uses joint consensus, even the addition of a single one. The
//! dissertation's single-server method would be a second mechanism with its own proof and tests,
//! and it cannot replace a voter in one change.
//!
//! # Invariants
//!
//! - The latest configuration in a peer's log is *in force* at that peer, whether or not it is committed. Followers
//!   learn of commits late. If they switched only at the commit, the leader could not tell when a majority has stopped
//!   using the old configuration. Because an uncommitted configuration is in force, truncating its entry brings the
//!   previous one back.
//! - Only one change runs at a time: see [`Rules::may_change_configuration`].
//! - A leader that removes itself keeps leading until the new configuration is committed, but does not count towards
//!   that configuration's majority.
//! - The id of a removed voter is *retired*, and is never used again. A new peer with that id would not remember the
//!   votes that were cast under it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::state::role::MustStop;
use super::{Progress, Role, Rules};
use crate::change::{CatchingUp, Change, ChangeError, ChangeState};
use crate::configuration::Configuration;
use crate::mistake;
use crate::types::{EntryId, EntryKind, Index, PeerId};

impl Rules {
    /// The configuration in force: the latest in the log.
    pub(crate) fn configuration(&self) -> &Configuration {
        self.configurations.latest()
    }

    /// Whether this peer's removal is committed, according to its own log or to a voter's reply.
    pub(crate) fn is_removed(&self) -> bool {
        self.must_stop == Some(MustStop::Removed) || self.is_removal_committed(self.me)
    }

    /// Whether the configuration in force lists `peer` as retired, and is committed.
    pub(super) fn is_removal_committed(&self, peer: PeerId) -> bool {
        self.configuration().is_retired(peer) && self.is_configuration_committed()
    }

    /// Makes this peer stop, because a voter has reported its removal.
    pub(super) fn learn_of_removal(&mut self) {
        self.must_stop.get_or_insert(MustStop::Removed);
        self.wake.members = true;
    }

    /// The other members with their addresses. An address is empty if the configuration has none.
    pub(crate) fn other_members(&self) -> BTreeMap<PeerId, String> {
        let configuration = self.configuration();
        let others = configuration.members().into_iter().filter(|&peer| peer != self.me);
        let address = |peer| configuration.address(peer).unwrap_or_default().to_owned();
        others.map(|peer| (peer, address(peer))).collect()
    }

    /// Wakes the replication thread.
    pub(crate) fn wake_replication(&mut self) {
        self.wake.entries_to_send = true;
    }

    /// Takes the next step of `change`, and returns the change's state. Callers call again after
    /// each wake-up of the `members` condition variable, until the change is done.
    pub(crate) fn advance_membership_change(
        &mut self,
        change: &Change,
        now: Instant,
    ) -> Result<ChangeState, ChangeError> {
        if !self.is_leader() {
            let left = self.configuration_after_own_removal(change).map(ChangeState::Done);
            return left.ok_or(ChangeError::NotLeader { leader: self.leader() });
        }

        let configuration = self.configuration().clone();
        if change.is_reached_by(&configuration) {
            let settled = self.is_configuration_committed() && !configuration.is_joint();
            let done = settled && self.has_committed_in_term();
            return Ok(if done {
                ChangeState::Done(configuration)
            } else {
                ChangeState::Committing(configuration)
            });
        }

        change.check(&configuration)?;
        if configuration.is_joint() {
            return Err(ChangeError::InProgress { configuration: configuration.to_string() });
        }

        if !self.may_change_configuration() {
            return Ok(ChangeState::Committing(configuration));
        }

        // First update the addresses and add the new members as learners.
        let mut next = configuration.clone();
        for (&peer, address) in &change.relocate {
            next = next.with_address(peer, address.clone());
        }

        for (&peer, address) in &change.add {
            if !next.is_member(peer) {
                next = next.with_learner(peer, address.clone());
            }
        }

        let is_changed = next != configuration;
        if is_changed {
            self.append_configuration(&next, now);
        }

        let lagging = self.not_caught_up(change, now);
        if !lagging.is_empty() {
            return Ok(ChangeState::CatchingUp(lagging));
        }

        if is_changed {
            return Ok(ChangeState::Committing(next));
        }

        // All learners have caught up: change the voters.
        let voters = change.voters_after(&configuration);
        self.check_keeps_healthy_majority(&voters)?;
        if !self.are_reachable(&voters, now)? {
            return Ok(ChangeState::Committing(configuration));
        }
        self.change_voters(voters, &change.remove, now);
        Ok(ChangeState::Committing(self.configuration().clone()))
    }

    /// Like [`advance_membership_change`](Self::advance_membership_change), for a new member that stays a learner.
    pub(crate) fn advance_new_learner(
        &mut self,
        peer: PeerId,
        address: &str,
        now: Instant,
    ) -> Result<ChangeState, ChangeError> {
        if !self.is_leader() {
            return Err(ChangeError::NotLeader { leader: self.leader() });
        }

        let configuration = self.configuration().clone();
        let has_address = configuration.address(peer) == Some(address);
        let is_added = configuration.is_learner(peer) && has_address;
        if !is_added {
            Change::default().adding(peer, address).check(&configuration)?;
            if configuration.is_member(peer) {
                return Err(ChangeError::OtherAddress { id: peer, known: address.to_owned() });
            }
        }

        if self.may_change_configuration() {
            if is_added {
                return Ok(ChangeState::Done(configuration));
            }
            self.append_configuration(&configuration.with_learner(peer, address.to_owned()), now);
        }
        Ok(ChangeState::Committing(self.configuration().clone()))
    }

    /// Removes the learner `peer` and retires its id. Returns whether that has begun.
    pub(crate) fn retire_learner(&mut self, peer: PeerId, now: Instant) -> bool {
        let may = self.may_change_configuration() && self.configuration().is_learner(peer);
        if may {
            self.append_configuration(&self.configuration().with_retired_learner(peer), now);
        }
        may
    }

    /// The configuration after `change`, if the change removed this peer and that is committed.
    pub(crate) fn configuration_after_own_removal(&self, change: &Change) -> Option<Configuration> {
        if !change.remove.contains(&self.me) || !self.is_removed() {
            return None;
        }
        let latest = self.configuration();
        let settled = if latest.is_joint() { latest.settled() } else { latest.clone() };
        change.is_reached_by(&settled).then_some(settled)
    }

    /// Whether a membership change may begin. This peer must lead, the configuration in force must
    /// be committed and not joint, and an entry of the current term must be committed.
    ///
    /// The last condition is needed because an earlier leader may have appended a configuration
    /// that this leader has never seen. Once an entry of the current term is committed, a peer
    /// whose log ends in that earlier term can no longer be elected, so the two changes cannot both
    /// take effect.
    pub(crate) fn may_change_configuration(&self) -> bool {
        self.is_leader()
            && !self.configuration().is_joint()
            && self.is_configuration_committed()
            && (self.has_committed_in_term() || mistake!(ChangesInOneStep))
    }

    /// Begins a change of voters by appending the joint configuration.
    pub(crate) fn change_voters(
        &mut self,
        voters: BTreeSet<PeerId>,
        leave: &BTreeSet<PeerId>,
        now: Instant,
    ) -> EntryId {
        let joint = self.with_storage_ids_of_new_voters(self.configuration().joint(voters, leave));
        let changed_voters = joint.voters().symmetric_difference(joint.outgoing()).count();
        let skips = mistake!(SkipsJointConsensus);
        let at_once = if mistake!(ChangesInOneStep) { changed_voters == 1 } else { skips };
        let next = if at_once { joint.settled() } else { joint };
        self.append_configuration(&next, now)
    }

    /// Appends a configuration, which is in force at once.
    pub(crate) fn append_configuration(&mut self, next: &Configuration, now: Instant) -> EntryId {
        assert!(self.may_change_configuration() || self.configuration().is_joint());
        self.append_as_leader(EntryKind::Configuration, next.encode().into(), now)
    }

    /// Appends a new leader's first entry. The leader cannot commit entries of earlier terms until it has committed one
    /// of its own term (section 8).
    ///
    /// The entry is normally a no-op. But if the configuration so far exists only in the peers' start-up options, the
    /// entry stores that configuration in the log. From then on, restarting a peer with other options does not change
    /// the members.
    pub(super) fn append_first_entry(&mut self, now: Instant) {
        if self.begin_wait_for_initial_voters(now) {
            self.record_storage_ids(now);
        } else if self.configurations.is_stored() {
            self.append_as_leader(EntryKind::NoOp, [].into(), now);
        } else {
            let configuration = self.configuration().encode();
            self.append_as_leader(EntryKind::Configuration, configuration.into(), now);
        }
    }

    /// Updates everything that depends on the configuration in force, after that has changed.
    pub(super) fn configuration_changed(&mut self, now: Instant) {
        let latest = self.configuration();
        let at = self.configurations.latest_index();
        crate::trace!(self, "CONF", "{latest} at {at}");
        self.refresh_followers(now);
        // A smaller majority may now be enough to confirm waiting reads.
        self.confirm_reads();
        self.wake.members = true;
        self.wake.election = true;
        // The new configuration may complete the bootstrap, after which the leader accepts
        // commands.
        self.wake.leader = true;
        self.wake.entries_to_send |= self.is_leader();
    }

    /// Keeps a [`Progress`] for each other member.
    pub(super) fn refresh_followers(&mut self, now: Instant) {
        let next_index = self.log.last().index + 1;
        let Role::Leader { progress } = &mut self.role else { return };
        let members = self.configurations.latest().members();
        progress.retain(|peer, _| members.contains(peer));
        for peer in members.into_iter().filter(|&peer| peer != self.me) {
            progress.entry(peer).or_insert_with(|| Progress::new(next_index, now));
        }
    }

    /// Continues a membership change after this leader has committed entries. If the joint configuration is now
    /// committed, the leader appends the final one. If a committed configuration no longer includes the leader as a
    /// voter, the leader steps down.
    pub(super) fn on_commit_for_membership(&mut self, now: Instant) {
        if !self.is_configuration_committed() {
            return;
        }

        if self.configuration().is_joint() {
            let settled = self.configuration().settled();
            self.append_configuration(&settled, now);
        } else if !self.configuration().is_voter(self.me) {
            crate::trace!(self, "CONF", "is in the configuration no more");
            self.become_follower(None, now);
        } else {
            self.record_storage_ids(now);
        }
    }

    pub(super) fn is_configuration_committed(&self) -> bool {
        self.commit_index >= self.configurations.latest_index()
    }

    /// The learners that `change` adds and that have not caught up with this leader's log.
    fn not_caught_up(&self, change: &Change, now: Instant) -> Vec<CatchingUp> {
        let Role::Leader { progress } = &self.role else { return Vec::new() };
        let silence_limit = now.checked_sub(self.election_timeout_max());

        // A learner has caught up if it replied recently and the entries it lacks fit in one
        // message.
        let is_caught_up = |follower: &Progress| {
            let matched = follower.match_index;
            let last = self.log.last().index;
            Some(follower.last_contact) >= silence_limit
                && matched > 0
                && matched >= self.log.base().index
                && last - matched <= self.options.append_entries_max as Index
                && self.log.bytes_between(matched, last) <= self.options.append_bytes_max as u64
        };
        let learners = change.add.keys().filter(|&&peer| self.configuration().is_learner(peer));
        let lagging = learners.filter_map(|&id| {
            let follower = progress.get(&id).filter(|follower| !is_caught_up(follower))?;
            let last_index = self.log.last().index;
            Some(CatchingUp { id, match_index: follower.match_index, last_index })
        });
        lagging.collect()
    }

    /// Whether a majority of `voters`, the future voters, has recently replied to this leader. Without such a majority,
    /// the joint configuration could not be committed, and it would block all later commits too.
    ///
    /// Returns false if the leader was elected so recently that replies may still arrive. Returns an error if too many
    /// of the voters are known to be unresponsive.
    fn are_reachable(&self, voters: &BTreeSet<PeerId>, now: Instant) -> Result<bool, ChangeError> {
        let Role::Leader { progress } = &self.role else { return Ok(true) };
        let silence_limit = now.checked_sub(self.election_timeout_max());
        let count = |is_counted: fn(&Progress) -> bool| {
            let is_reachable =
                |p: &Progress| Some(p.last_contact) >= silence_limit && is_counted(p);
            let is_lost = |peer: &PeerId| {
                self.configuration().is_voter(*peer) && !self.counts_in_majority(*peer)
            };
            let others =
                voters.iter().filter(|peer| !is_lost(peer)).filter_map(|p| progress.get(p));
            others.filter(|p| is_reachable(p)).count() + usize::from(voters.contains(&self.me))
        };
        let reachable = count(|p| p.has_answered);
        let majority = voters.len() / 2 + 1;
        if reachable < majority && count(|_| true) < majority {
            return Err(ChangeError::Unreachable { voters: voters.len(), reachable });
        }
        Ok(reachable >= majority)
    }
}

#[cfg(test)]
mod tests;
