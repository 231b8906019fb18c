//! Storage ids and the bootstrap of a new cluster. Together they ensure that a peer which has lost
//! its data counts neither in elections nor towards commits.
//!
//! Raft is safe only while peers remember their votes and entries. But a data directory can be
//! deleted, left unmounted, or rolled back to an older copy. So majorities here are counted over
//! data directories, not over peers. Each directory has a random [`StorageId`], the configuration
//! records the storage id of each voter, and every message carries its sender's id in a
//! [`PeerHeader`]. A voter counts only when the two ids match.
//!
//! # Recording storage ids
//!
//! A voter whose storage id is not recorded yet still counts when the size of a majority is
//! computed. A leader records a missing id by appending a single configuration entry, without joint
//! consensus. As for any membership change, the configuration in force and an entry of the leader's
//! term must be committed first.
//!
//! A single entry is safe because any majority before that entry and any majority after it have a
//! voter in common. That voter counted before the entry, so its id was already recorded, and a
//! recorded id never changes. Both majorities therefore include the same data directory, and Raft's
//! usual proof holds.
//!
//! # Bootstrap
//!
//! A new cluster is bootstrapped in three steps. Until the last, the leader accepts no commands,
//! and no leader is reported to callers.
//! 1. While all logs are empty, the vote of any voter with an empty log counts. The elected leader
//!    appends nothing yet. It waits until all voters have replied, for at most twice the longest
//!    election timeout.
//! 2. The leader's first entry gives the bootstrap a number, and records the storage id of every
//!    voter that has replied.
//! 3. Once a majority has that entry, and either all voters have it or the same deadline has
//!    passed, a second entry marks the bootstrap as done.
//!
//! The leader may fail during the bootstrap. If it fails before a majority has the first entry,
//! there are two outcomes: either a voter with that entry is elected and continues the bootstrap,
//! or the voters without the entry begin another one. If it fails later, the other voters continue
//! with the storage ids that the first entry records. So if all initial voters had replied to the
//! leader, a majority of them can continue after a failure at any step.
//!
//! A log whose bootstrap is unfinished holds no client's write. A peer with such a log therefore
//! discards it when it hears from the leader of another bootstrap. If the peer has already committed
//! part of that log, it stops instead, and discards the log after its restart. A log whose
//! bootstrap is finished may hold clients' writes, so a peer with such a log ignores messages that
//! carry another bootstrap number. Clusters that were bootstrapped separately therefore never mix
//! their logs. A peer with an empty log never begins a bootstrap once it has heard of a finished
//! one.
//!
//! **An initial voter with a recorded id and an empty log** has replied to the first leader, but
//! missed the first entry. If another peer later loses its data, both have empty logs, and they
//! must not bootstrap a second cluster together. What distinguishes this from a real bootstrap is
//! that the other peer's new directory was created after the voter had left term 0.
//!
//! So the election in step 1 needs either the votes of all voters, or the votes of a majority whose
//! storage ids the candidate saw while the candidate and the voter were both in term 0. These
//! sightings are kept only in memory. A peer that restarts with an empty log and a term above 0
//! therefore needs the votes of all voters.
//!
//! **An initial voter that has not replied** has no recorded id until it first appears. In a
//! cluster of three initial voters, the other two must then both be up for the cluster to make
//! progress. No rule can avoid that, as the following example shows.
//!
//! The first entry records the ids of nodes 1 and 2, and node 2 is then partitioned. Node 3
//! appears, gets its id recorded, and commits clients' writes together with node 1. Then node 3
//! loses its data, node 1 goes down, and node 2 returns. Nodes 2 and 3 cannot distinguish this
//! history from a harmless one, in which node 1 failed right after the first entry and node 3 is
//! new. If they were allowed to continue in the harmless case, they would continue in this one too,
//! and the writes would be lost.
//!
//! **An initial voter that refuses this peer** may hold the data of another cluster, for example
//! after the member list was edited. `reception.rs` then requires the votes of all initial voters.
//!
//! # Rolled-back directories
//!
//! An older copy of a data directory still has the recorded storage id, so the id does not reveal a
//! rollback. Instead, each peer remembers what every other peer last acknowledged to it: the term,
//! a vote, and the last entry. For a leader, it remembers the last entry on the leader's disk. The
//! header of each message echoes this record to the peer that it describes.
//!
//! Before a starting peer votes, it asks all voters for their records, and waits for at most the
//! shortest election timeout. If the peer finds that it has less than it once acknowledged, it
//! switches to a new storage id. No configuration records that id, so the peer stops counting in
//! majorities.
//!
//! # What is not detected
//!
//! The rollback of a single directory is outside Oarlock's fault model, so its detection is only a
//! safety net. It must never raise a false alarm, because that permanently disables a healthy voter.
//!
//! - A directory that is rolled back while all processes that had received its acknowledgements are
//!   down, or have restarted since.
//! - A leader's directory that lacks only the entries written after the leader's last message.
//! - A directory that lacks only a candidate's vote for itself, which nobody records.
//! - A rolled-back peer that learns of a later term before it gets the record that would reveal the
//!   rollback. Records of earlier terms are not compared with the log, because a later leader may
//!   rightly have truncated the acknowledged entries.
//! - A directory that is lost while another initial voter has no recorded id and all remaining
//!   voters are down. The two empty directories are then a majority and may bootstrap a new
//!   cluster. The new cluster and the old one ignore each other.
//!
//! # Special cases
//!
//! A configuration of the oldest stored format has no recorded ids. Its next leader records the ids
//! of the voters whose directories have that format too ([`StorageId::is_former`]). A newer
//! directory belongs to a voter that has lost its data.
//!
//! Storage ids are not used if the persister provides none. Nor are they used in the labs, whose
//! logs must hold only the entries that the tests submit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use oarlock_storage::StorageId;

use super::state::storage_identity::RollbackCheck;
use super::{Due, HealthIssue, Progress, Role, Rules};
use crate::configuration::{Bootstrap, Configuration};
use crate::message::RequestVoteArgs;
use crate::mistake;
use crate::mutation::WriteStep;
use crate::peer_header::{LastAcknowledged, PeerHeader, VoterSet};
use crate::types::{EntryKind, Index, PeerId, Term};

impl Rules {
    /// Sets this peer's storage id and begins the rollback check. Called right after recovery.
    pub(crate) fn set_storage_id(&mut self, storage_id: StorageId, now: Instant) {
        self.identity.storage_id = storage_id;
        if !self.options.may_found {
            self.identity.bootstrapped_by = Some((self.me, VoterSet::default()));
        }
        let mut unheard = self.configuration().members();
        unheard.retain(|&peer| peer != self.me && self.configuration().is_voter(peer));
        if self.tracks_storage_ids() && !unheard.is_empty() && !mistake!(LostMemoryCounts) {
            let until = now + self.election_timeout_min();
            self.identity.rollback_check = Some(RollbackCheck { unheard, ask_at: now, until });
        }
    }

    /// Whether majorities are counted over storage ids: see "Special cases" above.
    pub(super) fn tracks_storage_ids(&self) -> bool {
        self.options.no_op_on_election && self.identity.storage_id != StorageId::default()
    }

    /// The bootstrap state of this peer's cluster, according to its log.
    pub(super) fn bootstrap(&self) -> Bootstrap {
        self.configuration().bootstrap()
    }

    /// Forgets what a follower has acknowledged, because it now replies with another storage id.
    pub(super) fn reset_progress_of(&mut self, peer: PeerId, now: Instant) {
        let next_index = self.log.last().index + 1;
        let Role::Leader { progress } = &mut self.role else { return };
        if let Some(follower) = progress.get_mut(&peer) {
            follower.reset(next_index, now);
            self.wake.entries_to_send = true;
            self.wake.members = true;
        }
    }

    /// Learns from a header whether this peer was rolled back, and whether the cluster is already
    /// bootstrapped.
    pub(super) fn learn_from_header(&mut self, from: PeerId, header: &PeerHeader, now: Instant) {
        if !self.tracks_storage_ids() || mistake!(LostMemoryCounts) {
            return;
        }

        if self.current_term == 0 {
            self.identity.met_early.insert(from, header.storage_id);
        } else if self.identity.met_early.get(&from) != Some(&header.storage_id) {
            self.identity.met_early.remove(&from);
        }

        let LastAcknowledged { storage_id, term, index, has_voted } = header.receiver;
        let lacks_entries = index > self.log.last().index;
        let lacks_vote = has_voted && self.voted_for.is_none();
        let is_rolled_back = term > self.current_term
            || (term == self.current_term && (lacks_entries || lacks_vote));
        if storage_id == self.identity.storage_id && is_rolled_back {
            crate::trace!(self, "LOST", "S{from} knows of T{term}, entry {index}: rolled back");
            self.renew_storage_id(now);
        }

        let is_log_empty = self.log.last().index == 0;
        if header.bootstrap.is_done() && is_log_empty && self.identity.bootstrapped_by.is_none() {
            self.identity.bootstrapped_by = Some((from, header.voters));
            self.wake.members = true;
            self.wake.leader = true;
            if !matches!(self.role, Role::Follower { .. }) {
                self.become_follower(None, now);
            }
        }
    }

    /// Switches to a new storage id, because this peer has less on its disk than it once
    /// acknowledged. No configuration records the new id, so the peer stops counting in majorities.
    fn renew_storage_id(&mut self, now: Instant) {
        self.identity.storage_id = self.identity.storage_id.renewed();
        self.mutations.push(WriteStep::SetStorageId(self.identity.storage_id));
        self.wake.log_writer = true;
        self.wake.members = true;
        self.become_follower(None, now);
    }

    /// Records that `peer` has acknowledged this term, index and vote.
    pub(super) fn record_acknowledgement(
        &mut self,
        peer: PeerId,
        term: Term,
        index: Index,
        has_voted: bool,
    ) {
        let acknowledged =
            LastAcknowledged { storage_id: self.storage_id_of(peer), term, index, has_voted };
        self.identity.last_acknowledged.entry(peer).or_default().add(acknowledged);
    }

    /// Whether `peer` counts towards a majority. Normally it must be a voter whose current storage
    /// id is the one that the configuration records. If the configuration records no storage ids at
    /// all yet, a voter counts if its id would be accepted for recording.
    pub(super) fn counts_in_majority(&self, peer: PeerId) -> bool {
        let storage_id = self.storage_id_of(peer);
        !self.tracks_storage_ids()
            || mistake!(LostMemoryCounts)
            || self.configuration().has_storage_id(peer, storage_id)
            || (!self.configuration().has_storage_ids()
                && self.may_record_storage_id(peer, storage_id))
    }

    /// Whether `votes` elect this peer. The caller has checked that each vote counts in a majority.
    pub(super) fn is_elected_by(&self, votes: &BTreeSet<PeerId>) -> bool {
        let configuration = self.configuration();
        let is_bootstrap = self.tracks_storage_ids() && self.log.last().index == 0;
        let any_vote_counts =
            !is_bootstrap || configuration.voters().is_subset(votes) || mistake!(LostMemoryCounts);
        let met_early = |peer| peer == self.me || self.identity.met_early.contains_key(&peer);
        configuration
            .has_majority(|peer| votes.contains(&peer) && (any_vote_counts || met_early(peer)))
    }

    /// Called when a round of pre-votes has timed out. If a majority had granted its pre-votes, the
    /// round can only have failed because the bootstrap needs all initial voters. This is recorded,
    /// so that it can be reported to the operator.
    pub(super) fn note_missing_initial_voters(&mut self) {
        let Role::PreCandidate { votes } = &self.role else { return };
        let had_majority = self.configuration().has_majority(|peer| votes.contains(&peer));
        self.identity.needs_all_initial_voters |= had_majority;
        self.wake.members |= had_majority;
    }

    /// Whether `storage_id` may be recorded for `peer`. Before the first configuration is in the
    /// log, any id may.
    fn may_record_storage_id(&self, peer: PeerId, storage_id: StorageId) -> bool {
        !self.configurations.is_stored()
            || self.configuration().may_record_storage_id(peer, storage_id)
    }

    fn storage_id_of(&self, peer: PeerId) -> StorageId {
        if peer == self.me {
            return self.identity.storage_id;
        }
        self.identity.peer_storage_ids.get(&peer).copied().unwrap_or_default()
    }

    /// Whether this peer's storage id and the state of the bootstrap allow it to campaign.
    pub(super) fn storage_allows_campaign(&self) -> bool {
        let configuration = self.configuration();
        let has_log_or_may_bootstrap =
            self.log.last().index > 0 || self.identity.bootstrapped_by.is_none();
        // A voter that is being removed may campaign until its removal is committed. It needs no
        // recorded storage id for that, because its own vote does not count.
        let counts = !configuration.is_voter(self.me) || self.counts_in_majority(self.me);
        !self.tracks_storage_ids()
            || mistake!(LostMemoryCounts)
            || (has_log_or_may_bootstrap && counts)
    }

    /// Whether this voter's log must be disregarded in elections. That is the case if the log comes
    /// from an unfinished bootstrap that did not record this voter's storage id.
    ///
    /// No commit has relied on such a log, and the voter cannot campaign with it. The voter
    /// therefore votes as if its log were empty. Otherwise it would refuse every candidate with an
    /// empty log, and block the bootstrap for ever.
    pub(super) fn is_log_void(&self) -> bool {
        let configuration = self.configuration();
        let is_unfinished = !self.bootstrap().is_done() && self.commit_index == 0;
        is_unfinished && configuration.is_voter(self.me) && !self.counts_in_majority(self.me)
    }

    /// Whether this peer is still asking the voters if it was rolled back. It grants no vote until
    /// the check ends.
    pub(crate) fn is_checking_rollback(&self) -> bool {
        self.identity.rollback_check.is_some()
    }

    /// Whether this peer may vote for the candidate. It may not during the rollback check, nor for
    /// a candidate with an empty log once it knows of a bootstrapped cluster.
    pub(super) fn storage_allows_vote(&self, args: &RequestVoteArgs) -> bool {
        !self.is_checking_rollback()
            && (args.last_log.index > 0 || self.identity.bootstrapped_by.is_none())
    }

    /// When to send the next round of the rollback check. Returns `None` once all voters have
    /// replied, or the check has timed out.
    pub(super) fn rollback_check_due(&mut self, now: Instant) -> Option<Due<()>> {
        let check = self.identity.rollback_check.as_mut()?;
        if check.unheard.is_empty() || now >= check.until {
            self.identity.rollback_check = None;
            self.draw_election_timeout(now);
            return None;
        }
        if now < check.ask_at {
            return Some(Due::At(check.ask_at.min(check.until)));
        }
        check.ask_at = now + self.options.heartbeat_interval;
        Some(Due::Now(()))
    }

    /// Whether the bootstrap is complete as far as this peer knows. Until then, the leader accepts
    /// no commands, and no peer reports a leader to its callers.
    ///
    /// The peer knows this in one of two ways. Either its own configuration marks the bootstrap as
    /// done and records storage ids, or the peer is not the leader and another peer has reported a
    /// completed bootstrap.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        let configuration = self.configuration();
        let log_says_so = configuration.bootstrap().is_done() && configuration.has_storage_ids();
        let has_heard = !self.is_leader() && self.identity.bootstrapped_by.is_some();
        !self.tracks_storage_ids() || log_says_so || has_heard
    }

    /// Starts the period in which a new leader waits for all voters to reply, so that it can record
    /// their storage ids. Returns true if no storage ids are recorded yet. The leader's first entry
    /// must then record them, and is delayed until the voters have replied or the period ends.
    pub(super) fn begin_wait_for_initial_voters(&mut self, now: Instant) -> bool {
        self.identity.bootstrap_wait_until = Some(now + 2 * self.election_timeout_max());
        self.tracks_storage_ids() && !self.configuration().has_storage_ids()
    }

    /// Appends a configuration entry that records the storage ids of voters that have appeared, or
    /// that marks the bootstrap as done. Does nothing if this peer does not lead, or if it must
    /// still wait for voters to reply or for an earlier entry to be committed.
    pub(super) fn record_storage_ids(&mut self, now: Instant) {
        let Role::Leader { progress } = &self.role else { return };
        if !self.tracks_storage_ids() {
            return;
        }

        let configuration = self.configuration();
        let is_first_entry = !configuration.has_storage_ids();
        let bootstrap = configuration.bootstrap();

        // For the first entry, it is enough that a voter has replied. Later, a voter's id is
        // recorded only once the voter has stored some of the log. That is safer, because a voter
        // whose log is not empty never helps to bootstrap another cluster.
        let is_present = |follower: &Progress| {
            if is_first_entry { follower.has_answered } else { follower.match_index > 0 }
        };

        let present_followers =
            progress.iter().filter(|(_, follower)| is_present(follower)).map(|(&peer, _)| peer);
        let newcomers: BTreeMap<_, _> = present_followers
            .chain([self.me])
            .map(|peer| (peer, self.storage_id_of(peer)))
            .filter(|&(peer, storage_id)| self.may_record_storage_id(peer, storage_id))
            .collect();

        let is_missing = |(&peer, follower)| configuration.is_voter(peer) && !is_present(follower);
        let waits = progress.iter().any(|(peer, follower)| {
            is_missing((peer, follower)) && self.waits_for_initial_voter(*peer, now)
        });

        let next = configuration.with_storage_ids(&newcomers);
        if is_first_entry {
            let next = if self.configurations.is_stored() {
                next
            } else {
                next.with_bootstrap(Bootstrap::begun(self.identity.storage_id))
            };
            if !waits && next.has_majority(|peer| newcomers.contains_key(&peer)) {
                self.append_as_leader(EntryKind::Configuration, next.encode().into(), now);
            }
        } else if (!newcomers.is_empty() || (!bootstrap.is_done() && !waits))
            && self.may_change_configuration()
        {
            let bootstrap = if waits { bootstrap } else { bootstrap.done() };
            self.append_configuration(&next.with_bootstrap(bootstrap), now);
        }
    }

    /// Returns `configuration` with the storage ids of the learners that it promotes to voters.
    pub(super) fn with_storage_ids_of_new_voters(
        &self,
        configuration: Configuration,
    ) -> Configuration {
        if !self.tracks_storage_ids() || !configuration.has_storage_ids() {
            return configuration;
        }
        let was_learner = |&peer: &PeerId| self.configuration().is_learner(peer);
        let promoted = configuration.voters().iter().copied().filter(was_learner);
        let storage_ids = promoted.map(|peer| (peer, self.storage_id_of(peer))).collect();
        configuration.with_storage_ids(&storage_ids)
    }

    /// Drops this peer's log if it comes from an unfinished bootstrap and the leader of `term`
    /// belongs to another bootstrap. Returns false if the log cannot be dropped; the caller must
    /// then refuse the leader's message.
    ///
    /// Such a log holds no client's write, so it is safe to drop. It must never reach Raft's usual
    /// consistency check, because different entries of two bootstraps may have the same index and
    /// term. The check would take them for equal, and the log would become a mixture of both.
    pub(super) fn drop_log_of_failed_bootstrap(
        &mut self,
        leader: PeerId,
        term: Term,
        header: &PeerHeader,
        now: Instant,
    ) -> bool {
        let own = self.configuration().bootstrap();
        let is_other_bootstrap = !own.is_done() && own.differs_from(header.bootstrap);
        if !is_other_bootstrap || term < self.current_term {
            return true;
        }
        if self.detect_second_leader(term, leader) {
            return false;
        }

        // This can happen only if a data directory was lost during the bootstrap. A running peer
        // cannot take back a commit. A restart resets the commit index, unless the peer has already
        // taken a snapshot.
        if self.commit_index > 0 {
            self.stop_for_contradiction(format!(
                "node {leader} leads another bootstrap than the unfinished one that this node took \
                 part in; restart this node, and replace it if it stops again"
            ));
            return false;
        }

        // A leader must step down before it truncates its log.
        if term > self.current_term {
            self.advance_to_term(term, now);
        }
        crate::trace!(self, "REPL", "drops the log of a failed bootstrap");
        self.truncate_from(1);
        self.configuration_changed(now);
        true
    }

    /// The condition that keeps this peer from taking part in its cluster, if there is one.
    pub(crate) fn health_issue(&self) -> Option<HealthIssue> {
        let me = self.me;
        let configuration = self.configuration();
        let is_lost = configuration.is_voter(me)
            && configuration.has_storage_ids()
            && !self.counts_in_majority(me);
        if is_lost && !configuration.may_record_storage_id(me, self.identity.storage_id) {
            return Some(HealthIssue::LostMemory);
        }

        // A joining peer is not a voter yet, and it is normal for it to wait with an empty log.
        if let Some((founded_by, voters)) = self.identity.bootstrapped_by
            && configuration.is_voter(me)
            && self.log.last().index == 0
        {
            return Some(HealthIssue::WaitsForCluster { founded_by, voters: voters.ids() });
        }

        if let Some(refused) = self.refused_bootstrap() {
            return Some(refused);
        }

        if self.identity.needs_all_initial_voters && self.log.last().index == 0 {
            return Some(HealthIssue::WaitsForFounders);
        }

        self.identity
            .foreign_peer
            .map(|(from, voters)| HealthIssue::FoundedApart { from, voters: voters.ids() })
    }

    /// The voters that reply with a storage id other than the recorded one. Empty unless this peer
    /// leads.
    pub(crate) fn lost_members(&self) -> Vec<PeerId> {
        if !self.is_leader()
            || !self.tracks_storage_ids()
            || !self.configuration().has_storage_ids()
        {
            return Vec::new();
        }

        let configuration = self.configuration();
        let is_lost = |(&peer, &storage_id): (&PeerId, &StorageId)| {
            configuration.is_voter(peer)
                && !configuration.has_storage_id(peer, storage_id)
                && !configuration.may_record_storage_id(peer, storage_id)
        };
        let storage_ids = self.identity.peer_storage_ids.iter();
        storage_ids.filter(|pair| is_lost(*pair)).map(|(&peer, _)| peer).collect()
    }
}

#[cfg(test)]
mod tests;
