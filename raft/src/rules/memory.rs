//! A peer that lost what it had on disk neither votes nor counts.
//!
//! Raft is safe as long as peers remember their votes and entries. Directories are lost, though: removed, not mounted,
//! set back to an older copy. So a majority is not one of peers but of *directories*, each known by its random number
//! ([`DirectoryId`]): the configuration names the directory in each voter's *seat*, every message says which one its
//! sender has ([`Card`]), and messages from other directories count for nothing.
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
//! before, too ([`DirectoryId::is_former`]): a directory that is made anew is of a voter that lost its own.
//!
//! State without a number, and the labs, whose logs hold nothing but the tests' entries, do without all this.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use oarlock_storage::DirectoryId;

use super::state::memory::Asking;
use super::{Due, Progress, Role, Rules, Trouble};
use crate::card::{Card, Known, VoterSet};
use crate::configuration::{Configuration, Founding};
use crate::message::RequestVoteArgs;
use crate::mistake;
use crate::mutation::WriteStep;
use crate::types::{EntryKind, Index, PeerId, Term};

impl Rules {
    /// The peer's state has this number. Said right after it is recovered.
    pub(crate) fn sits_in(&mut self, directory: DirectoryId, now: Instant) {
        self.memory.directory = directory;
        if !self.options.may_found {
            self.memory.founded_by = Some((self.me, VoterSet::default()));
        }
        let mut unheard = self.configuration().members();
        unheard.retain(|&peer| peer != self.me && self.configuration().is_voter(peer));
        if self.keeps_seats() && !unheard.is_empty() && !mistake!(LostMemoryCounts) {
            let until = now + self.election_timeout_min();
            self.memory.asking = Some(Asking { unheard, ask_at: now, until });
        }
    }

    /// Whether directories count here, not only peers.
    fn keeps_seats(&self) -> bool {
        self.options.no_op_on_election && self.memory.directory != DirectoryId::default()
    }

    /// How this peer's cluster was founded, as its log says.
    pub(super) fn founding(&self) -> Founding {
        self.configuration().founding()
    }

    /// A follower answers from another directory: what the one before acknowledged is not there.
    pub(super) fn begin_again_with(&mut self, peer: PeerId, now: Instant) {
        let next_index = self.log.last().index + 1;
        let Role::Leader { progress } = &mut self.role else { return };
        if let Some(follower) = progress.get_mut(&peer) {
            follower.begin_again(next_index, now);
            self.wake.entries_to_send = true;
            self.wake.members = true;
        }
    }

    /// Takes in what a card says of this peer and its cluster.
    pub(super) fn learn(&mut self, from: PeerId, card: &Card, now: Instant) {
        if !self.keeps_seats() || mistake!(LostMemoryCounts) {
            return;
        }
        if self.current_term == 0 {
            self.memory.met_early.insert(from, card.directory);
        } else if self.memory.met_early.get(&from) != Some(&card.directory) {
            self.memory.met_early.remove(&from);
        }
        let Known { directory, term, index, has_voted } = card.receiver;
        let has_less = term > self.current_term
            || term == self.current_term
                && (index > self.log.last().index || has_voted && self.voted_for.is_none());
        if directory == self.memory.directory && has_less {
            crate::trace!(self, "LOST", "S{from} knows of T{term}, entry {index}: set back");
            self.give_up_seat(now);
        }
        if card.founding.is_done() && self.log.last().index == 0 && self.memory.founded_by.is_none()
        {
            self.memory.founded_by = Some((from, card.voters));
            self.wake.members = true;
            self.wake.leader = true;
            if !matches!(self.role, Role::Follower { .. }) {
                self.become_follower(None, now);
            }
        }
    }

    /// This peer's state is older than what it has told others: it gets a number that is in no seat.
    fn give_up_seat(&mut self, now: Instant) {
        self.memory.directory = self.memory.directory.renewed();
        self.mutations.push(WriteStep::Renumber(self.memory.directory));
        self.wake.log_writer = true;
        self.wake.members = true;
        self.become_follower(None, now);
    }

    /// A peer has told this process what is on its disk.
    pub(super) fn remember(&mut self, peer: PeerId, term: Term, index: Index, has_voted: bool) {
        let said = Known { directory: self.directory_of(peer), term, index, has_voted };
        self.memory.known.entry(peer).or_default().add(said);
    }

    /// Whether what `peer` says counts towards a majority: if it is a voter and has the directory in its seat. While no
    /// voter has a seat, each counts that may get one.
    pub(super) fn counts(&self, peer: PeerId) -> bool {
        let directory = self.directory_of(peer);
        !self.keeps_seats()
            || mistake!(LostMemoryCounts)
            || self.configuration().is_seated(peer, directory)
            || (!self.configuration().has_seats() && self.may_take_seat(peer, directory))
    }

    /// Whether these votes, which all count, elect this peer.
    pub(super) fn is_elected_by(&self, votes: &BTreeSet<PeerId>) -> bool {
        let configuration = self.configuration();
        let founds = self.keeps_seats() && self.log.last().index == 0;
        let is_any_enough =
            !founds || configuration.voters().is_subset(votes) || mistake!(LostMemoryCounts);
        let met_early = |peer| peer == self.me || self.memory.met_early.contains_key(&peer);
        configuration
            .has_majority(|peer| votes.contains(&peer) && (is_any_enough || met_early(peer)))
    }

    /// A round of pre-votes has run out. If it had a majority, the operator is told why that was not enough.
    pub(super) fn note_missing_founders(&mut self) {
        let Role::PreCandidate { votes } = &self.role else { return };
        let had_majority = self.configuration().has_majority(|peer| votes.contains(&peer));
        self.memory.needs_all_founders |= had_majority;
        self.wake.members |= had_majority;
    }

    /// Whether `peer` may get a seat with this directory. Where nothing is in the log, any founder may.
    fn may_take_seat(&self, peer: PeerId, directory: DirectoryId) -> bool {
        !self.configurations.is_stored() || self.configuration().may_take_seat(peer, directory)
    }

    fn directory_of(&self, peer: PeerId) -> DirectoryId {
        if peer == self.me {
            return self.memory.directory;
        }
        self.memory.heard.get(&peer).copied().unwrap_or_default()
    }

    /// Whether this peer may ask for votes, as far as its directory is concerned.
    pub(super) fn has_seat(&self) -> bool {
        let configuration = self.configuration();
        let may_found = self.log.last().index > 0 || self.memory.founded_by.is_none();
        // One that has left may have to lead until that is committed, by the votes of others.
        let counts = !configuration.is_voter(self.me) || self.counts(self.me);
        !self.keeps_seats() || mistake!(LostMemoryCounts) || (may_found && counts)
    }

    /// Whether this voter's log is of an unfinished founding that gave it no seat. No commit has counted on it, and it cannot
    /// campaign with it. So it votes as if it had none: else it would keep the others from founding the cluster for ever.
    pub(super) fn is_log_void(&self) -> bool {
        let configuration = self.configuration();
        let is_unfinished = !self.founding().is_done() && self.commit_index == 0;
        is_unfinished && configuration.is_voter(self.me) && !self.counts(self.me)
    }

    /// Whether this peer has just started, and asks what others remember of it: until then it gives no vote.
    pub(super) fn is_asking(&self) -> bool {
        self.memory.asking.is_some()
    }

    /// Whether this peer may vote now for the candidate that asks. One that has just started does not know yet; and one
    /// that knows of a founded cluster helps to found no other.
    pub(super) fn remembers_enough(&self, args: &RequestVoteArgs) -> bool {
        !self.is_asking() && (args.last_log.index > 0 || self.memory.founded_by.is_none())
    }

    /// When to ask the voters again what they remember; `None` once that is known, or has taken too long.
    pub(super) fn asking_due(&mut self, now: Instant) -> Option<Due<()>> {
        let asking = self.memory.asking.as_mut()?;
        if asking.unheard.is_empty() || now >= asking.until {
            self.memory.asking = None;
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
    pub(crate) fn is_founded(&self) -> bool {
        let configuration = self.configuration();
        let log_says_so = configuration.founding().is_done() && configuration.has_seats();
        let has_heard = !self.is_leader() && self.memory.founded_by.is_some();
        !self.keeps_seats() || log_says_so || has_heard
    }

    /// Whether this leader's first entry is to name the voters' directories, and waits for them.
    pub(super) fn waits_for_founders(&mut self, now: Instant) -> bool {
        self.memory.founders_until = Some(now + 2 * self.election_timeout_max());
        self.keeps_seats() && !self.configuration().has_seats()
    }

    /// Gives seats to the voters that have none and are here, and says that the cluster is founded, as soon as this leader
    /// may.
    pub(super) fn fill_seats(&mut self, now: Instant) {
        let Role::Leader { progress } = &self.role else { return };
        if !self.keeps_seats() {
            return;
        }
        let configuration = self.configuration();
        let (is_first, founding) = (!configuration.has_seats(), configuration.founding());
        // Once there is a log, a voter must have some of it: then it does not help to found another cluster.
        let is_here = |p: &Progress| if is_first { p.has_answered } else { p.match_index > 0 };
        let others =
            progress.iter().filter(|(_, follower)| is_here(follower)).map(|(&peer, _)| peer);
        let here = others.chain([self.me]).map(|peer| (peer, self.directory_of(peer)));
        let newcomers: BTreeMap<_, _> =
            here.filter(|&(peer, directory)| self.may_take_seat(peer, directory)).collect();
        let is_awaited = |(&peer, follower)| configuration.is_voter(peer) && !is_here(follower);
        let waits = self.memory.founders_until.is_some_and(|until| now < until)
            && progress.iter().any(is_awaited);
        let next = configuration.with_seats(&newcomers);
        if is_first {
            let next = if self.configurations.is_stored() {
                next
            } else {
                next.with_founding(Founding::begun(self.memory.directory))
            };
            if !waits && next.has_majority(|peer| newcomers.contains_key(&peer)) {
                self.append_as_leader(EntryKind::Configuration, next.encode().into(), now);
            }
        } else if (!newcomers.is_empty() || (!founding.is_done() && !waits))
            && self.may_change_configuration()
        {
            let founding = if waits { founding } else { founding.done() };
            self.append_configuration(&next.with_founding(founding), now);
        }
    }

    /// The directories of `peers`, for the seats of those that are to vote.
    pub(super) fn seats_for(&self, configuration: Configuration) -> Configuration {
        if !self.keeps_seats() || !configuration.has_seats() {
            return configuration;
        }
        let learned = |&peer: &PeerId| self.configuration().is_learner(peer);
        let new = configuration.voters().iter().copied().filter(learned);
        let seats = new.map(|peer| (peer, self.directory_of(peer))).collect();
        configuration.with_seats(&seats)
    }

    /// A leader of `term` speaks. If it is of another founding than this peer's log, and that was never completed, the log
    /// goes: it holds nothing of clients. Entries of two foundings may have the same index and term.
    pub(super) fn drop_unfounded_log(&mut self, term: Term, card: &Card, now: Instant) {
        let mine = self.configuration().founding();
        let is_other = !mine.is_done() && mine.differs_from(card.founding);
        if is_other && term >= self.current_term && !self.is_leader() && self.commit_index == 0 {
            crate::trace!(self, "REPL", "drops the log of a founding that came to nothing");
            self.truncate_from(1);
            self.configuration_changed(now);
        }
    }

    /// What is wrong with this peer's place in its cluster.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let (me, configuration) = (self.me, self.configuration());
        let is_lost = configuration.is_voter(me) && configuration.has_seats() && !self.counts(me);
        if is_lost && !configuration.may_take_seat(me, self.memory.directory) {
            return Some(Trouble::LostMemory);
        }
        // A peer that was told of no voters joins a cluster, and waits for its leader as it should.
        if let Some((founded_by, voters)) = self.memory.founded_by
            && configuration.is_voter(me)
            && self.log.last().index == 0
        {
            return Some(Trouble::WaitsForCluster { founded_by, voters: voters.ids() });
        }
        if self.memory.needs_all_founders && self.log.last().index == 0 {
            return Some(Trouble::WaitsForFounders);
        }
        self.memory.apart.map(|(from, voters)| Trouble::FoundedApart { from, voters: voters.ids() })
    }

    /// The voters whose directory is another than the one that this leader's configuration names.
    pub(crate) fn lost_members(&self) -> Vec<PeerId> {
        if !self.is_leader() || !self.keeps_seats() || !self.configuration().has_seats() {
            return Vec::new();
        }
        let configuration = self.configuration();
        let is_lost = |(&peer, &directory): (&PeerId, &DirectoryId)| {
            configuration.is_voter(peer)
                && !configuration.is_seated(peer, directory)
                && !configuration.may_take_seat(peer, directory)
        };
        self.memory.heard.iter().filter(|heard| is_lost(*heard)).map(|(&peer, _)| peer).collect()
    }
}
