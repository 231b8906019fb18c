//! A leader that passes its leadership on before it stops (dissertation 3.10).
//!
//! It takes no more commands, brings the successor's log level with its own, and tells it to
//! campaign at once: `TimeoutNow`. That candidacy asks for no pre-votes, and voters listen to it
//! though they hear a leader: it is that leader's own wish. For all else it is an election like any
//! other, so nothing here bears on safety. Should it come to nothing, the leader goes on leading
//! when its patience ends; commands that were refused meanwhile are tried again by the callers.
//!
//! A leader without room on its disk steps down once a follower with room holds its whole log; so does one whose disk finishes
//! nothing for more than one election time-out, if a majority has on disk what it has not. Its heartbeats need no disk, so followers
//! would see a leader that works, while one copy fewer is made of everything. To step down is always allowed.

use std::time::{Duration, Instant};

use super::state::role::LeadershipTransfer;
use super::{Due, Role, Rules};
use crate::message::{TimeoutNowArgs, TimeoutNowReply};
use crate::mutation::AfterDurable;
use crate::types::{PeerId, Term};

/// How soon a successor that did not hear is told again.
const ASK_AGAIN: Duration = Duration::from_millis(10);

impl Rules {
    /// Begins to pass leadership on, until `until`, to the voter `chosen`, or to the one whose log is most
    /// up-to-date, if that was heard lately and has room. `None` if this peer does not lead, or there is
    /// no such voter. A transfer that is under way goes on.
    pub(crate) fn begin_leadership_transfer(
        &mut self,
        chosen: Option<PeerId>,
        until: Instant,
        now: Instant,
    ) -> Option<PeerId> {
        if let Some(under_way) = self.transfer {
            return Some(under_way.to);
        }
        let Role::Leader { progress } = &self.role else { return None };
        let is_there = |contact: Instant| now < contact + self.election_timeout_min();
        let (&to, _) = progress
            .iter()
            .filter(|(peer, _)| chosen.is_none_or(|chosen| chosen == **peer))
            .filter(|(peer, _)| {
                self.configuration().is_voter(**peer) && self.counts_in_majority(**peer)
            })
            .filter(|(_, p)| is_there(p.last_contact) && p.room != Some(false))
            .max_by_key(|(_, p)| p.match_index)?;
        self.transfer = Some(LeadershipTransfer { to, until, ask_at: Some(now) });
        self.wake.entries_to_send = true;
        self.wake.election = true;
        crate::trace!(self, "LEAD", "hands over to S{to}");
        Some(to)
    }

    /// Whether this leader is passing its leadership on.
    pub(crate) fn transfers_leadership(&self) -> bool {
        self.transfer.is_some()
    }

    /// When this leader goes on leading, if it is handing over.
    pub(super) fn transfer_until(&self) -> Option<Instant> {
        self.transfer.map(|transfer| transfer.until)
    }

    /// Goes on leading once patience has ended.
    pub(crate) fn expire_leadership_transfer(&mut self, now: Instant) {
        if self.transfer_until().is_some_and(|until| now >= until) {
            crate::trace!(self, "LEAD", "goes on leading: the transfer came to nothing");
            self.transfer = None;
            self.wake.leader = true;
        }
    }

    /// Whether `peer` is to be told to campaign.
    pub(super) fn timeout_now_due(&mut self, peer: PeerId, now: Instant) -> Due<TimeoutNowArgs> {
        let Role::Leader { progress } = &self.role else { return Due::WhenWoken };
        let Some(transfer) = &mut self.transfer else { return Due::WhenWoken };
        let is_caught_up = progress.get(&peer).is_some_and(|p| {
            // What is behind its log's end would be lost with this leader.
            p.match_index == self.log.last().index
        });
        match transfer.ask_at {
            Some(at) if transfer.to == peer && is_caught_up => {
                if now < at {
                    return Due::At(at);
                }
                transfer.ask_at = None;
                Due::Now(TimeoutNowArgs { term: self.current_term, leader_id: self.me })
            }
            _ => Due::WhenWoken,
        }
    }

    /// The successor answered, or nothing came back.
    pub(crate) fn on_timeout_now_reply(
        &mut self,
        term: Term,
        reply: Option<&TimeoutNowReply>,
        now: Instant,
    ) {
        match reply {
            Some(reply) if reply.term > self.current_term => self.advance_to_term(reply.term, now),
            None if term == self.current_term => {
                if let Some(transfer) = &mut self.transfer {
                    transfer.ask_at = Some(now + ASK_AGAIN);
                    self.wake.entries_to_send = true;
                }
            }
            // It heard: its campaign, or our patience, ends this. Or it was long ago.
            Some(_) | None => {}
        }
    }

    /// The leader wants this peer to succeed it: campaigns at once, unless the message is of an
    /// earlier term. A later one counts like any other message of its leader: where a log is empty,
    /// this may be the first that is heard of it.
    pub(crate) fn handle_timeout_now(
        &mut self,
        args: &TimeoutNowArgs,
        now: Instant,
    ) -> AfterDurable<TimeoutNowReply> {
        if args.term >= self.current_term {
            self.follow(args.term, args.leader_id, now);
            if self.may_campaign() {
                self.become_follower(None, now);
                self.become_candidate(true, now);
            }
        }
        self.mutations.after_hard_state(TimeoutNowReply { term: self.current_term })
    }

    /// The log writer looked at the disk.
    pub(super) fn on_room(&mut self, has_room: bool, now: Instant) {
        if !self.space.set_room(has_room, now) {
            return;
        }
        crate::trace!(self, "PERS", "room={has_room} last={}", self.log.last());
        self.wake.committed = true;
        if self.is_leader() {
            self.step_down_if_disk_is_full(now);
        } else {
            // How long it waits depends on its room.
            self.draw_election_timeout(now);
        }
    }

    /// A leader without room steps down if a majority has room without it, and one of them holds
    /// its whole log: that one can win the election, whatever this peer voted or will vote.
    pub(super) fn step_down_if_disk_is_full(&mut self, now: Instant) {
        let Role::Leader { progress } = &self.role else { return };
        if self.space.has_room() {
            return;
        }
        let last = self.log.last().index;
        let has_room = |peer: PeerId| progress.get(&peer).is_some_and(|p| p.room == Some(true));
        let is_caught_up = |peer: &PeerId| progress[peer].match_index == last;
        let successor = progress.keys().copied().find(|peer| {
            has_room(*peer) && is_caught_up(peer) && self.configuration().is_voter(*peer)
        });
        if let Some(successor) = successor
            && self.configuration().has_majority(has_room)
        {
            crate::trace!(self, "LEAD", "has no room and gives way, to S{successor} or another");
            self.become_follower(None, now);
        }
    }

    /// A leader whose disk has been busy with one visit of the log writer for one and a half of the
    /// longest election time-outs, while a majority has on disk what it has not. The election thread
    /// looks often enough to find out before there are two.
    pub(super) fn is_own_disk_stalled(&self, now: Instant) -> bool {
        let limit = self.election_timeout_max() * 3 / 2;
        let stalls = self.group_commit.writes_for(now) >= limit;
        // What is committed and not on our disk, a majority without us has on theirs.
        stalls && self.commit_index > self.mutations.durable_index()
    }
}

#[cfg(test)]
mod tests;
