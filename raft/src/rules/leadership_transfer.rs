//! Leadership transfer (dissertation 3.10), and stepping down because of a full or stalled disk.
//!
//! A transfer replaces the leader without waiting for an election timeout, for example before the
//! leader shuts down. Unless the caller names a successor, it is the voter with the longest
//! matching log, or the one that has applied the most if the leader monitors apply lag
//! (`apply_lag.rs`).
//!
//! The leader stops accepting commands, waits until the successor has its whole log, and sends it
//! `TimeoutNow`. The successor campaigns at once, without pre-votes, and voters consider its
//! request even though they have a live leader. In all other respects the election is an ordinary
//! one, so nothing here affects safety. If the transfer times out, the leader accepts commands
//! again. Callers have to retry the commands that it refused.
//!
//! A leader whose disk is full steps down once the voters with free disk space form a majority, and one of them has the
//! leader's whole log.
//!
//! A leader also steps down if its disk has stalled. That means that one log write has been running for 1.5 times the
//! longest election timeout, and that the followers have meanwhile stored committed entries which the leader's disk
//! lacks. The followers cannot notice such a stall, because heartbeats do not touch the disk. They would keep following
//! this leader, although every new entry has one copy fewer than it should. Stepping down is always safe.

use std::time::{Duration, Instant};

use super::state::role::LeadershipTransfer;
use super::{Due, Progress, Role, Rules};
use crate::message::{TimeoutNowArgs, TimeoutNowReply};
use crate::mutation::AfterDurable;
use crate::types::{PeerId, Term};

/// How soon a lost `TimeoutNow` is sent again.
const TIMEOUT_NOW_RETRY_DELAY: Duration = Duration::from_millis(10);

impl Rules {
    /// Begins a leadership transfer that times out at `until`, and returns the successor.
    ///
    /// The successor is the voter `chosen`, or else the best one. Returns `None` if there is no such voter,
    /// or this peer does not lead. A transfer that is already under way continues.
    pub(crate) fn begin_leadership_transfer(
        &mut self,
        chosen: Option<PeerId>,
        until: Instant,
        now: Instant,
    ) -> Option<PeerId> {
        if let Some(under_way) = self.transfer {
            return Some(under_way.to);
        }

        let to = match chosen {
            Some(chosen) => {
                self.possible_successors(now).map(|(id, _)| id).find(|id| *id == chosen)
            }
            None => self.best_successor(now),
        }?;
        self.transfer = Some(LeadershipTransfer { to, until, ask_at: Some(now) });
        self.wake.entries_to_send = true;
        self.wake.election = true;
        crate::trace!(self, "LEAD", "transfers leadership to S{to}");
        Some(to)
    }

    /// The voters to which the leadership can be transferred. Such a voter has replied recently, still has the data
    /// directory that is recorded for it, and has free disk space. Its state has not diverged, and it has not recently
    /// declined a transfer.
    pub(super) fn possible_successors(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (PeerId, &Progress)> {
        let followers = match &self.role {
            Role::Leader { progress } => Some(progress),
            _ => None,
        };
        let followers = followers.into_iter().flatten().map(|(peer, progress)| (*peer, progress));
        followers.filter(move |&(peer, progress)| {
            self.configuration().is_voter(peer)
                && self.counts_in_majority(peer)
                && self.may_succeed(peer, now)
                && now < progress.last_contact + self.election_timeout_min()
                && progress.room != Some(false)
        })
    }

    /// Restarts a transfer after `successor` has lost its election and this peer has been
    /// re-elected. If that is not possible yet, returns when to try again.
    ///
    /// A new leader initially treats every follower as responsive, so this waits for an actual
    /// reply from `successor` in the current term.
    pub(crate) fn repeat_leadership_transfer(
        &mut self,
        successor: PeerId,
        until: Instant,
        now: Instant,
    ) -> Due<()> {
        if let Role::Leader { progress } = &self.role
            && progress.get(&successor).is_some_and(|it| it.has_answered)
            && self.begin_leadership_transfer(Some(successor), until, now).is_some()
        {
            return Due::Now(());
        }
        Due::At(until.min(now + self.options.heartbeat_interval))
    }

    /// Whether a leadership transfer is under way.
    pub(crate) fn transfers_leadership(&self) -> bool {
        self.transfer.is_some()
    }

    /// When the leadership transfer times out, if one is under way.
    pub(super) fn transfer_until(&self) -> Option<Instant> {
        self.transfer.map(|transfer| transfer.until)
    }

    /// Gives up the leadership transfer if it has timed out.
    pub(crate) fn expire_leadership_transfer(&mut self, now: Instant) {
        if self.transfer_until().is_some_and(|until| now >= until) {
            crate::trace!(self, "LEAD", "goes on leading: the transfer timed out");
            self.transfer = None;
            self.wake.leader = true;
        }
    }

    /// The `TimeoutNow` for `peer`, if it is the successor and has caught up.
    pub(super) fn timeout_now_due(&mut self, peer: PeerId, now: Instant) -> Due<TimeoutNowArgs> {
        let Role::Leader { progress } = &self.role else { return Due::WhenWoken };
        let Some(transfer) = &mut self.transfer else { return Due::WhenWoken };

        // A successor that lacks entries could lose the election, or win it and discard them.
        let last_index = self.log.last().index;
        let is_caught_up = progress.get(&peer).is_some_and(|p| p.match_index == last_index);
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

    /// Handles the successor's reply to `TimeoutNow`; `None` means that the call failed.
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
                    transfer.ask_at = Some(now + TIMEOUT_NOW_RETRY_DELAY);
                    self.wake.entries_to_send = true;
                }
            }
            Some(_) if term == self.current_term => self.on_transfer_declined(now),
            // The call belongs to an earlier term.
            Some(_) | None => {}
        }
    }

    /// Handles `TimeoutNow`: campaigns at once, unless the message is of an earlier term.
    ///
    /// If the message has a later term, this peer adopts that term, as it does for any other message from a leader.
    /// This can happen when the log is empty: the leader then has no entries to send first, so `TimeoutNow` may be its
    /// first message to this peer.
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

    /// Records whether the disk has room, as the log writer has just reported.
    pub(super) fn on_room(&mut self, has_room: bool, now: Instant) {
        if !self.space.set_room(has_room, now) {
            return;
        }
        crate::trace!(self, "PERS", "room={has_room} last={}", self.log.last());
        self.wake.committed = true;
        if self.is_leader() {
            self.step_down_if_disk_is_full(now);
        } else {
            // A peer without room has a longer election timeout.
            self.draw_election_timeout(now);
        }
    }

    /// Makes a leader with a full disk step down, if the other voters with free disk space form a majority, and one of
    /// them has the whole log. That follower can then win the election even without this peer's vote.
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
            crate::trace!(self, "LEAD", "steps down: its disk is full, and S{successor} can lead");
            self.become_follower(None, now);
        }
    }

    /// Whether this leader's disk has stalled. That is the case if one log write has been running for 1.5 times the
    /// longest election timeout, and a committed entry is still missing from this disk. The election thread calls this
    /// often enough to notice a stall before two timeouts have passed.
    pub(super) fn is_own_disk_stalled(&self, now: Instant) -> bool {
        let limit = self.election_timeout_max() * 3 / 2;
        let stalls = self.group_commit.current_write_duration(now) >= limit;
        // If a committed entry is not on this disk, the other peers form a majority that has it.
        stalls && self.commit_index > self.mutations.durable_index()
    }
}

#[cfg(test)]
mod tests;
