//! The waiting line for one slow-command slot, which is the permit to run a slow command. The line holds only a *claim*
//! for each request. The requests themselves stay in their groups' queues.
//!
//! The slot goes to the oldest claim. A waiting request is returned to its sender every second, and the sender retries
//! it. Its claim keeps its place and its age meanwhile, and the retry takes the claim over.
//!
//! A request may wait indefinitely as long as the commands before it finish normally. If a command is aborted because
//! it exceeds a limit, as a runaway script is, its use of the slot is *wasted*. A request that would wait too long
//! behind wasted uses is refused. So a backlog of runaway scripts does not keep running long after their clients have
//! given up.

use std::time::{Duration, Instant};

use crate::service::timing::QUEUE_WAIT_MAX;

/// After a command was aborted by a limit, the next command is assumed to take just as long. A waiting claim is refused
/// at once if it would be older than this by the time that next command ends.
const REFUSAL_DEADLINE: Duration = Duration::from_millis(1500);

/// How long a slow command has the slot to itself. A command may take minutes, so after this time a slow command of
/// another group may run concurrently.
const EXCLUSIVE_FOR: Duration = Duration::from_secs(5);

/// The maximum number of waiting claims; additional requests are refused. The same limit applies separately to the
/// claims that are kept for a retry (`ClaimState::Away`).
const WAITING_MAX: usize = 200;

/// Identifies a claim.
pub(super) type Ticket = u64;

/// A callback that tells the owner of a waiting claim that the claim has been granted or refused.
pub(super) type Wake = Box<dyn FnOnce() + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimState {
    Waiting,
    /// The request has been returned to its sender, and may be retried. The claim keeps its place, but cannot be
    /// granted until the retry arrives.
    Away {
        since: Instant,
    },
    Granted {
        at: Instant,
    },
    Refused,
}

struct Claim {
    ticket: Ticket,
    group: u64,
    /// Recognizes a retry of the request.
    fingerprint: u64,
    /// The time from which the claim's age is measured. It is reset whenever a command finishes normally, so the age
    /// counts only the time spent behind aborted commands.
    since: Instant,
    state: ClaimState,
    wake: Option<Wake>,
}

/// The claims to one slot. This type reads no clock, and takes no lock.
#[derive(Default)]
pub(super) struct Line {
    /// Oldest first.
    claims: Vec<Claim>,
    last_ticket: Ticket,
}

impl Line {
    /// Adds a claim for a request of `group`, and returns its ticket. If an earlier attempt with the same `fingerprint`
    /// has left a claim in the line, the new claim takes its place.
    pub(super) fn join(
        &mut self,
        group: u64,
        fingerprint: u64,
        wake: Wake,
        now: Instant,
    ) -> Ticket {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let state = ClaimState::Waiting;
        let mut claim = Claim { ticket, group, fingerprint, since: now, state, wake: None };

        let is_left_for_it =
            |it: &Claim| is_away(it.state) && (it.group, it.fingerprint) == (group, fingerprint);
        let nth = self.claims.iter().position(is_left_for_it).unwrap_or(self.claims.len());
        if let Some(left) = self.claims.get_mut(nth) {
            // Inherit the old claim's age only if the retry came promptly. A later request with the same fingerprint
            // may be a different request, which must not be refused because of the first one's age.
            if matches!(left.state, ClaimState::Away { since } if now < since + QUEUE_WAIT_MAX) {
                claim.since = left.since;
            }
            *left = claim;
        } else {
            if self.count(|state| state == ClaimState::Waiting) >= WAITING_MAX {
                claim.state = ClaimState::Refused;
            }
            self.claims.push(claim);
        }
        self.grant_next(now);

        // Store the callback only if the claim has to wait. If it was granted or refused at once, the caller sees that
        // itself, and the callback would needlessly recheck every request in its queue.
        let claim = &mut self.claims[nth];
        claim.wake = (claim.state == ClaimState::Waiting).then_some(wake);
        ticket
    }

    pub(super) fn state(&self, ticket: Ticket) -> ClaimState {
        self.position(ticket).map_or(ClaimState::Refused, |nth| self.claims[nth].state)
    }

    /// Keeps the place of a claim whose request is being returned to its sender, so that the retry can take it over.
    /// The place has no time limit, because resending a large request may take many seconds.
    pub(super) fn keep_place(&mut self, ticket: Ticket, now: Instant) {
        let Some(nth) = self.position(ticket) else { return };
        self.claims[nth].state = ClaimState::Away { since: now };
        if self.count(is_away) > WAITING_MAX {
            let oldest = self.claims.iter().position(|it| is_away(it.state));
            self.claims.remove(oldest.expect("some claims are away"));
        }
        self.grant_next(now);
    }

    /// Removes a claim, unless it is kept for a retry. If it held the slot, passes the slot on.
    pub(super) fn leave(&mut self, ticket: Ticket, is_wasted: bool, now: Instant) {
        let is_present = |nth: &usize| !is_away(self.claims[*nth].state);
        let Some(nth) = self.position(ticket).filter(is_present) else { return };
        let ClaimState::Granted { at } = self.claims.remove(nth).state else { return };
        if !is_wasted {
            self.claims.iter_mut().for_each(|claim| claim.since = now);
            return self.grant_next(now);
        }

        let busy_groups: Vec<u64> = self.holders().map(|(group, _)| group).collect();
        self.refuse_older_than(QUEUE_WAIT_MAX, &busy_groups, now);
        self.grant_next(now);

        // The remaining claims have their next chance to be refused only when the next command ends, which may take as
        // long as this one did. So refuse those now that would exceed `REFUSAL_DEADLINE` by then.
        self.refuse_older_than(REFUSAL_DEADLINE.saturating_sub(now - at), &busy_groups, now);
    }

    /// Grants the slot to the oldest waiting claim whose group does not already hold it. Does nothing if a current
    /// holder has had the slot for less than `EXCLUSIVE_FOR`.
    pub(super) fn grant_next(&mut self, now: Instant) {
        if self.holders().any(|(_, at)| now < at + EXCLUSIVE_FOR) {
            return;
        }
        let is_next = |it: &Claim| {
            it.state == ClaimState::Waiting && self.holders().all(|(group, _)| group != it.group)
        };
        if let Some(next) = self.claims.iter().position(is_next) {
            self.claims[next].state = ClaimState::Granted { at: now };
        }
    }

    /// Takes the callbacks of the claims that were granted or refused since the last call.
    pub(super) fn take_wakes(&mut self) -> Vec<Wake> {
        let is_decided =
            |it: &&mut Claim| matches!(it.state, ClaimState::Granted { .. } | ClaimState::Refused);
        self.claims.iter_mut().filter(is_decided).filter_map(|it| it.wake.take()).collect()
    }

    /// Refuses the claims that have waited for longer than `age`. Claims of the `busy_groups` are exempt, because they
    /// are waiting for a command of their own group that is still running.
    fn refuse_older_than(&mut self, age: Duration, busy_groups: &[u64], now: Instant) {
        for claim in &mut self.claims {
            let is_old = now - claim.since > age && !busy_groups.contains(&claim.group);
            if is_old && claim.state == ClaimState::Waiting {
                claim.state = ClaimState::Refused;
            }
        }
    }

    /// The groups that hold the slot, and since when.
    fn holders(&self) -> impl Iterator<Item = (u64, Instant)> {
        self.claims.iter().filter_map(|claim| match claim.state {
            ClaimState::Granted { at } => Some((claim.group, at)),
            _ => None,
        })
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        self.claims.iter().position(|claim| claim.ticket == ticket)
    }

    fn count(&self, is_counted: impl Fn(ClaimState) -> bool) -> usize {
        self.claims.iter().filter(|claim| is_counted(claim.state)).count()
    }
}

fn is_away(state: ClaimState) -> bool {
    matches!(state, ClaimState::Away { .. })
}

#[cfg(test)]
mod tests;
