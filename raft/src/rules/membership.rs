//! Membership changes (section 6; chapter 4 of the dissertation): joint consensus, for voters that
//! have caught up as learners before.
//!
//! A configuration is in force as soon as it is in the log. A change of voters is two entries: the
//! joint one, which the leader is asked for, and the new one, which any leader appends once the
//! joint one is committed. So the change goes on if a leader dies in between.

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

    /// Whether this peer has left for good: it knows, or was told.
    pub(crate) fn is_removed(&self) -> bool {
        self.must_stop == Some(MustStop::Removed) || self.is_retired_for_good(self.me)
    }

    /// Whether `peer` retired, and that is committed.
    pub(super) fn is_retired_for_good(&self, peer: PeerId) -> bool {
        self.configuration().is_retired(peer) && self.is_configuration_committed()
    }

    /// A voter says that this peer was removed.
    pub(super) fn learn_of_removal(&mut self) {
        self.must_stop.get_or_insert(MustStop::Removed);
        self.wake.members = true;
    }

    /// The other members, and where each is found; empty if the configuration does not say.
    pub(crate) fn other_members(&self) -> BTreeMap<PeerId, String> {
        let configuration = self.configuration();
        let others = configuration.members().into_iter().filter(|&peer| peer != self.me);
        let address = |peer| configuration.address(peer).unwrap_or_default().to_owned();
        others.map(|peer| (peer, address(peer))).collect()
    }

    /// Has every replication thread look.
    pub(crate) fn wake_replication(&mut self) {
        self.wake.entries_to_send = true;
    }

    /// Brings the members one step nearer to what `change` asks for, and tells how far they are.
    /// Callers that wait for members ask again after each wake-up, until the change is done.
    pub(crate) fn advance_membership_change(
        &mut self,
        change: &Change,
        now: Instant,
    ) -> Result<ChangeState, ChangeError> {
        if !self.is_leader() {
            let left = self.left_by(change).map(ChangeState::Done);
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
        let mut next = configuration.clone();
        for (&peer, address) in &change.relocate {
            next = next.with_address(peer, address.clone());
        }
        for (&peer, address) in &change.add {
            if !next.is_member(peer) {
                next = next.with_learner(peer, address.clone());
            }
        }
        let is_another = next != configuration;
        if is_another {
            self.append_configuration(&next, now);
        }
        let behind = self.not_caught_up(change, now);
        if !behind.is_empty() {
            return Ok(ChangeState::CatchingUp(behind));
        }
        if is_another {
            return Ok(ChangeState::Committing(next));
        }
        let voters = change.voters_after(&configuration);
        if !self.are_reachable(&voters, now)? {
            return Ok(ChangeState::Committing(configuration));
        }
        self.change_voters(voters, &change.remove, now);
        Ok(ChangeState::Committing(self.configuration().clone()))
    }

    /// The configuration that `change` has led to, if it removed this peer, and that is committed.
    pub(crate) fn left_by(&self, change: &Change) -> Option<Configuration> {
        if !change.remove.contains(&self.me) || !self.is_removed() {
            return None;
        }
        let latest = self.configuration();
        let settled = if latest.is_joint() { latest.settled() } else { latest.clone() };
        change.is_reached_by(&settled).then_some(settled)
    }

    /// Whether a change may begin: this peer leads, the configuration in force is committed and no
    /// joint one, and so is something of the leader's own term. Without the last, two leaders could
    /// each begin a change that the other knows nothing of.
    pub(crate) fn may_change_configuration(&self) -> bool {
        self.is_leader()
            && !self.configuration().is_joint()
            && self.is_configuration_committed()
            && (self.has_committed_in_term() || mistake!(ChangesInOneStep))
    }

    /// Begins a change of voters.
    pub(crate) fn change_voters(
        &mut self,
        voters: BTreeSet<PeerId>,
        leave: &BTreeSet<PeerId>,
        now: Instant,
    ) -> EntryId {
        let joint = self.with_storage_ids_of_new_voters(self.configuration().joint(voters, leave));
        let moves = joint.voters().symmetric_difference(joint.outgoing()).count();
        let skips = mistake!(SkipsJointConsensus);
        let at_once = if mistake!(ChangesInOneStep) { moves == 1 } else { skips };
        self.append_configuration(&if at_once { joint.settled() } else { joint }, now)
    }

    /// Appends a configuration, which is in force at once.
    pub(crate) fn append_configuration(&mut self, next: &Configuration, now: Instant) -> EntryId {
        assert!(self.may_change_configuration() || self.configuration().is_joint());
        self.append_as_leader(EntryKind::Configuration, next.encode().into(), now)
    }

    /// A new leader's first entry, which it needs to commit anything at all (section 8). If the
    /// configuration is nowhere but in how the peers were started, this is where it gets into the
    /// log: from then on, a peer started with other ones changes nothing.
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

    /// Another configuration is in force.
    pub(super) fn configuration_changed(&mut self, now: Instant) {
        let (latest, at) = (self.configuration(), self.configurations.latest_index());
        crate::trace!(self, "CONF", "{latest} at {at}");
        self.refresh_followers(now);
        // Fewer may have to agree.
        self.confirm_reads();
        self.wake.members = true;
        self.wake.election = true;
        // The cluster may be founded now: then the leader takes commands.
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

    /// Something was committed by this leader: it may be the joint configuration, then the new one
    /// follows; or one that this leader is not in, then it has led for long enough.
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

    /// The voters that `change` adds, and that are not level with this leader's log.
    fn not_caught_up(&self, change: &Change, now: Instant) -> Vec<CatchingUp> {
        let Role::Leader { progress } = &self.role else { return Vec::new() };
        let lately = now.checked_sub(self.election_timeout_max());
        // What it lacks fits one message.
        let is_caught_up = |follower: &Progress| {
            let (matched, last) = (follower.match_index, self.log.last().index);
            Some(follower.last_contact) >= lately
                && matched > 0
                && matched >= self.log.base().index
                && last - matched <= self.options.append_entries_max as Index
                && self.log.bytes_between(matched, last) <= self.options.append_bytes_max as u64
        };
        let learners = change.add.keys().filter(|&&peer| self.configuration().is_learner(peer));
        let behind = learners.filter_map(|&id| {
            let follower = progress.get(&id).filter(|follower| !is_caught_up(follower))?;
            let last_index = self.log.last().index;
            Some(CatchingUp { id, match_index: follower.match_index, last_index })
        });
        behind.collect()
    }

    /// Whether a majority of `voters` answers this leader, so that it could commit the change; false as long as it
    /// leads too short a time to know.
    fn are_reachable(&self, voters: &BTreeSet<PeerId>, now: Instant) -> Result<bool, ChangeError> {
        let Role::Leader { progress } = &self.role else { return Ok(true) };
        let lately = now.checked_sub(self.election_timeout_max());
        let count = |is_counted: fn(&Progress) -> bool| {
            let is_there = |p: &Progress| Some(p.last_contact) >= lately && is_counted(p);
            let is_lost = |peer: &PeerId| {
                self.configuration().is_voter(*peer) && !self.counts_in_majority(*peer)
            };
            let others =
                voters.iter().filter(|peer| !is_lost(peer)).filter_map(|p| progress.get(p));
            others.filter(|p| is_there(p)).count() + usize::from(voters.contains(&self.me))
        };
        let (reachable, majority) = (count(|p| p.has_answered), voters.len() / 2 + 1);
        if reachable < majority && count(|_| true) < majority {
            return Err(ChangeError::Unreachable { voters: voters.len(), reachable });
        }
        Ok(reachable >= majority)
    }
}

#[cfg(test)]
mod tests;
