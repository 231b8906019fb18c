//! The order in which requests get one slow-command slot. The requests themselves stay in their groups' queues.
//!
//! The slot goes to the oldest claim. A request times out of its queue every second, so its claim keeps its place and
//! its age, and the retry takes the claim over.
//!
//! A request waits for as long as the commands before it do useful work. A use of the slot is *wasted* if a limit ends
//! its command. A request that would wait too long behind wasted uses is refused. So no backlog of endless scripts
//! outlasts the clients that caused it.

use std::time::{Duration, Instant};

use crate::service::timing::QUEUE_WAIT_MAX;

/// Behind a wasted use, a claim stays only if the next use is likely to end before the claim is this old.
const REFUSAL_DEADLINE: Duration = Duration::from_millis(1500);

/// A slow command holds the other groups up for this long. It may take minutes.
const EXCLUSIVE_FOR: Duration = Duration::from_secs(5);

/// A new request is refused if this many claims wait. As many are kept for retries.
const WAITING_MAX: usize = 200;

/// Identifies a claim.
pub(super) type Ticket = u64;

/// Tells the owner of a claim that has had to wait that the claim is granted or refused.
pub(super) type Wake = Box<dyn FnOnce() + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimState {
    Waiting,
    /// The request has timed out, and may be sent again. The claim is passed over meanwhile.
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
    /// Since when the request has waited behind nothing but wasted uses.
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
    /// Adds a claim of `group`, or takes over the one that an earlier attempt with this `fingerprint` has left.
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
            // After a longer absence this may be another request, which must not be refused for the age of the first.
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

        // The caller sees an immediate decision itself. Waking its queue would check every waiting request in vain.
        let claim = &mut self.claims[nth];
        claim.wake = (claim.state == ClaimState::Waiting).then_some(wake);
        ticket
    }

    pub(super) fn state(&self, ticket: Ticket) -> ClaimState {
        self.position(ticket).map_or(ClaimState::Refused, |nth| self.claims[nth].state)
    }

    /// Keeps a claim for a retry of its request. The place is kept without a time limit, because a long request may
    /// need many seconds to be sent again.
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

        // The others can be refused only when the next use ends, which may take as long as this one.
        self.refuse_older_than(REFUSAL_DEADLINE.saturating_sub(now - at), &busy_groups, now);
    }

    /// Grants the oldest claim whose group holds no slot, unless another group's command holds it up.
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

    /// Refuses the claims that have waited for longer than `age`. Those of the `busy_groups` wait for another command.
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
