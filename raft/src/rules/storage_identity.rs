//! A peer that lost what it had on disk neither votes nor counts.
//!
//! Raft is safe as long as peers remember their votes and entries. Directories are lost, though: removed, not mounted,
//! set back to an older copy. So a majority is not one of peers but of *directories*, each known by its random number
//! ([`StorageId`]): the configuration names the directory in each voter's *seat*, every message says which one its
//! sender has ([`PeerHeader`]), and messages from other directories count for nothing.
//!
//! **Seats.** A majority still needs as many voters as there are by number. An empty seat is filled by one entry of the
//! log, as any change of members, once the configuration in force and an entry of the leader's term are committed.
//! Any majority before that entry and any after it share a voter. It had its seat before, since it counted, and a
//! filled seat never changes. So both majorities share a directory, and the usual proof holds.
//!
//! **Founding** takes three steps, and the leader takes no commands before the last:
//! 1. While no log has an entry, any voter's vote counts if its log is empty too. The leader that is elected so appends
//!    nothing. It waits until all voters have answered it, or for twice the longest election time-out.
//! 2. Its first entry gives the cluster a number, and a seat to every voter that has answered.
//! 3. When a majority has that entry, and all voters have it or the same time is over, the next entry says that the
//!    cluster *is founded*.
//!
//! If the leader is lost before a majority has the first entry, either a voter that has the entry is elected and goes on,
//! or voters without it found another cluster. A log that does not say that its cluster is founded holds nothing of
//! clients, so its peer gives it up for that of another founding. After step 2 the others go on with the seats in the
//! first entry. So a majority of the founders can go on after each step, if all had answered. A log that says that its
//! cluster is founded may hold clients' writes: its peer ignores messages of a cluster with another number. A peer with
//! an empty log that hears of a founded cluster founds none.
//!
//! **A founder with a seat and an empty log** has answered the leader and missed the first entry. It must not found
//! another cluster with a peer that has lost its directory since. That directory is younger than the founder's first
//! term. So step 1 takes a majority of directories that met the candidate while both were in term 0, or else all voters.
//! A peer that starts with a term and an empty log has met none.
//!
//! **A founder that has not answered** has no seat until it comes. Of three founders, the first two then need each other.
//! No rule can spare them that. Say that node 2 is cut off after the first entry, which names nodes 1 and 2. Node 3
//! comes, gets its seat, and takes clients' writes with node 1. Then node 3 loses its directory, node 1 is down, and
//! node 2 is back. Nodes 2 and 3 know exactly what they would know if node 1 had been lost at once and node 3 were new.
//! If they could go on in that case, they would go on without the writes in this one.
//!
//! **Directories set back** have the number that is in the seat. But each peer remembers what others told it: the latest
//! term, a vote, the last entry acknowledged, and of a leader the last entry on its disk. It says so with every message,
//! and a peer that starts asks all voters before it votes, for the shortest election time-out at most. One that hears of
//! more than it has gives its directory another number, which is in no seat.
//!
//! **Not noticed** is a directory that is set back while all processes that it had acknowledged something to are down, or
//! have been started again since; nor a leader's that lacks only what it wrote after its last message. Nor is it noticed
//! that one was lost while a founder still has no seat and all others are down, for then two empty directories are a
//! majority that may found a cluster. That one and the old one ignore each other.
//!
//! **Clusters of Oarlock 0.1** have no seats. The first leader fills those of the voters whose directories are from
//! before, too ([`StorageId::is_former`]): a directory that is made anew is of a voter that lost its own.
//!
//! State without a number, and the labs, whose logs hold nothing but the tests' entries, do without all this.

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
    /// The peer's state has this number. Said right after it is recovered.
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

    /// Whether directories count here, not only peers.
    fn tracks_storage_ids(&self) -> bool {
        self.options.no_op_on_election && self.identity.storage_id != StorageId::default()
    }

    /// How this peer's cluster was founded, as its log says.
    pub(super) fn bootstrap(&self) -> Bootstrap {
        self.configuration().bootstrap()
    }

    /// A follower answers from another directory: what the one before acknowledged is not there.
    pub(super) fn reset_progress_of(&mut self, peer: PeerId, now: Instant) {
        let next_index = self.log.last().index + 1;
        let Role::Leader { progress } = &mut self.role else { return };
        if let Some(follower) = progress.get_mut(&peer) {
            follower.reset(next_index, now);
            self.wake.entries_to_send = true;
            self.wake.members = true;
        }
    }

    /// Takes in what a card says of this peer and its cluster.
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
        let has_less = term > self.current_term
            || term == self.current_term
                && (index > self.log.last().index || has_voted && self.voted_for.is_none());
        if storage_id == self.identity.storage_id && has_less {
            crate::trace!(self, "LOST", "S{from} knows of T{term}, entry {index}: set back");
            self.renew_storage_id(now);
        }
        if header.bootstrap.is_done()
            && self.log.last().index == 0
            && self.identity.bootstrapped_by.is_none()
        {
            self.identity.bootstrapped_by = Some((from, header.voters));
            self.wake.members = true;
            self.wake.leader = true;
            if !matches!(self.role, Role::Follower { .. }) {
                self.become_follower(None, now);
            }
        }
    }

    /// This peer's state is older than what it has told others: it gets a number that is in no seat.
    fn renew_storage_id(&mut self, now: Instant) {
        self.identity.storage_id = self.identity.storage_id.renewed();
        self.mutations.push(WriteStep::SetStorageId(self.identity.storage_id));
        self.wake.log_writer = true;
        self.wake.members = true;
        self.become_follower(None, now);
    }

    /// A peer has told this process what is on its disk.
    pub(super) fn record_acknowledgement(
        &mut self,
        peer: PeerId,
        term: Term,
        index: Index,
        has_voted: bool,
    ) {
        let said =
            LastAcknowledged { storage_id: self.storage_id_of(peer), term, index, has_voted };
        self.identity.last_acknowledged.entry(peer).or_default().add(said);
    }

    /// Whether what `peer` says counts towards a majority: if it is a voter and has the directory in its seat. While no
    /// voter has a seat, each counts that may get one.
    pub(super) fn counts_in_majority(&self, peer: PeerId) -> bool {
        let storage_id = self.storage_id_of(peer);
        !self.tracks_storage_ids()
            || mistake!(LostMemoryCounts)
            || self.configuration().has_storage_id(peer, storage_id)
            || (!self.configuration().has_storage_ids()
                && self.may_record_storage_id(peer, storage_id))
    }

    /// Whether these votes, which all count, elect this peer.
    pub(super) fn is_elected_by(&self, votes: &BTreeSet<PeerId>) -> bool {
        let configuration = self.configuration();
        let founds = self.tracks_storage_ids() && self.log.last().index == 0;
        let is_any_enough =
            !founds || configuration.voters().is_subset(votes) || mistake!(LostMemoryCounts);
        let met_early = |peer| peer == self.me || self.identity.met_early.contains_key(&peer);
        configuration
            .has_majority(|peer| votes.contains(&peer) && (is_any_enough || met_early(peer)))
    }

    /// A round of pre-votes has run out. If it had a majority, the operator is told why that was not enough.
    pub(super) fn note_missing_initial_voters(&mut self) {
        let Role::PreCandidate { votes } = &self.role else { return };
        let had_majority = self.configuration().has_majority(|peer| votes.contains(&peer));
        self.identity.needs_all_initial_voters |= had_majority;
        self.wake.members |= had_majority;
    }

    /// Whether `peer` may get a seat with this directory. Where nothing is in the log, any founder may.
    fn may_record_storage_id(&self, peer: PeerId, storage_id: StorageId) -> bool {
        !self.configurations.is_stored()
            || self.configuration().may_record_storage_id(peer, storage_id)
    }

    fn storage_id_of(&self, peer: PeerId) -> StorageId {
        if peer == self.me {
            return self.identity.storage_id;
        }
        self.identity.heard.get(&peer).copied().unwrap_or_default()
    }

    /// Whether this peer may ask for votes, as far as its directory is concerned.
    pub(super) fn storage_allows_campaign(&self) -> bool {
        let configuration = self.configuration();
        let may_found = self.log.last().index > 0 || self.identity.bootstrapped_by.is_none();
        // One that has left may have to lead until that is committed, by the votes of others.
        let counts = !configuration.is_voter(self.me) || self.counts_in_majority(self.me);
        !self.tracks_storage_ids() || mistake!(LostMemoryCounts) || (may_found && counts)
    }

    /// Whether this voter's log is of an unfinished founding that gave it no seat. No commit has counted on it, and it cannot
    /// campaign with it. So it votes as if it had none: else it would keep the others from founding the cluster for ever.
    pub(super) fn is_log_void(&self) -> bool {
        let configuration = self.configuration();
        let is_unfinished = !self.bootstrap().is_done() && self.commit_index == 0;
        is_unfinished && configuration.is_voter(self.me) && !self.counts_in_majority(self.me)
    }

    /// Whether this peer has just started, and asks what others remember of it: until then it gives no vote.
    pub(super) fn is_checking_rollback(&self) -> bool {
        self.identity.rollback_check.is_some()
    }

    /// Whether this peer may vote now for the candidate that asks. One that has just started does not know yet; and one
    /// that knows of a founded cluster helps to found no other.
    pub(super) fn storage_allows_vote(&self, args: &RequestVoteArgs) -> bool {
        !self.is_checking_rollback()
            && (args.last_log.index > 0 || self.identity.bootstrapped_by.is_none())
    }

    /// When to ask the voters again what they remember; `None` once that is known, or has taken too long.
    pub(super) fn rollback_check_due(&mut self, now: Instant) -> Option<Due<()>> {
        let asking = self.identity.rollback_check.as_mut()?;
        if asking.unheard.is_empty() || now >= asking.until {
            self.identity.rollback_check = None;
            self.draw_election_timeout(now);
            return None;
        }
        if now < asking.ask_at {
            return Some(Due::At(asking.ask_at.min(asking.until)));
        }
        asking.ask_at = now + self.options.heartbeat_interval;
        Some(Due::Now(()))
    }

    /// Whether the leader takes commands, as far as this peer knows: its log says that the cluster is founded, and names
    /// voters' directories. A peer with an empty log may have heard so.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        let configuration = self.configuration();
        let log_says_so = configuration.bootstrap().is_done() && configuration.has_storage_ids();
        let has_heard = !self.is_leader() && self.identity.bootstrapped_by.is_some();
        !self.tracks_storage_ids() || log_says_so || has_heard
    }

    /// Whether this leader's first entry is to name the voters' directories, and waits for them.
    pub(super) fn begin_wait_for_initial_voters(&mut self, now: Instant) -> bool {
        self.identity.bootstrap_wait_until = Some(now + 2 * self.election_timeout_max());
        self.tracks_storage_ids() && !self.configuration().has_storage_ids()
    }

    /// Gives seats to the voters that have none and are here, and says that the cluster is founded, as soon as this leader
    /// may.
    pub(super) fn record_storage_ids(&mut self, now: Instant) {
        let Role::Leader { progress } = &self.role else { return };
        if !self.tracks_storage_ids() {
            return;
        }
        let configuration = self.configuration();
        let (is_first, bootstrap) = (!configuration.has_storage_ids(), configuration.bootstrap());
        // Once there is a log, a voter must have some of it: then it does not help to found another cluster.
        let is_here = |p: &Progress| if is_first { p.has_answered } else { p.match_index > 0 };
        let others =
            progress.iter().filter(|(_, follower)| is_here(follower)).map(|(&peer, _)| peer);
        let here = others.chain([self.me]).map(|peer| (peer, self.storage_id_of(peer)));
        let newcomers: BTreeMap<_, _> = here
            .filter(|&(peer, storage_id)| self.may_record_storage_id(peer, storage_id))
            .collect();
        let is_awaited = |(&peer, follower)| configuration.is_voter(peer) && !is_here(follower);
        let waits = self.identity.bootstrap_wait_until.is_some_and(|until| now < until)
            && progress.iter().any(is_awaited);
        let next = configuration.with_storage_ids(&newcomers);
        if is_first {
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

    /// The directories of `peers`, for the seats of those that are to vote.
    pub(super) fn with_storage_ids_of_new_voters(
        &self,
        configuration: Configuration,
    ) -> Configuration {
        if !self.tracks_storage_ids() || !configuration.has_storage_ids() {
            return configuration;
        }
        let learned = |&peer: &PeerId| self.configuration().is_learner(peer);
        let new = configuration.voters().iter().copied().filter(learned);
        let storage_ids = new.map(|peer| (peer, self.storage_id_of(peer))).collect();
        configuration.with_storage_ids(&storage_ids)
    }

    /// A leader of `term` speaks. If it is of another founding than this peer's log, and that was never completed, the log
    /// goes: it holds nothing of clients. Entries of two foundings may have the same index and term.
    pub(super) fn drop_log_of_failed_bootstrap(
        &mut self,
        term: Term,
        header: &PeerHeader,
        now: Instant,
    ) {
        let mine = self.configuration().bootstrap();
        let is_other = !mine.is_done() && mine.differs_from(header.bootstrap);
        if is_other && term >= self.current_term && !self.is_leader() && self.commit_index == 0 {
            crate::trace!(self, "REPL", "drops the log of a founding that came to nothing");
            self.truncate_from(1);
            self.configuration_changed(now);
        }
    }

    /// What is wrong with this peer's place in its cluster.
    pub(crate) fn health_issue(&self) -> Option<HealthIssue> {
        let (me, configuration) = (self.me, self.configuration());
        let is_lost = configuration.is_voter(me)
            && configuration.has_storage_ids()
            && !self.counts_in_majority(me);
        if is_lost && !configuration.may_record_storage_id(me, self.identity.storage_id) {
            return Some(HealthIssue::LostMemory);
        }
        // A peer that was told of no voters joins a cluster, and waits for its leader as it should.
        if let Some((founded_by, voters)) = self.identity.bootstrapped_by
            && configuration.is_voter(me)
            && self.log.last().index == 0
        {
            return Some(HealthIssue::WaitsForCluster { founded_by, voters: voters.ids() });
        }
        if self.identity.needs_all_initial_voters && self.log.last().index == 0 {
            return Some(HealthIssue::WaitsForFounders);
        }
        self.identity
            .apart
            .map(|(from, voters)| HealthIssue::FoundedApart { from, voters: voters.ids() })
    }

    /// The voters whose directory is another than the one that this leader's configuration names.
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
        self.identity.heard.iter().filter(|heard| is_lost(*heard)).map(|(&peer, _)| peer).collect()
    }
}
