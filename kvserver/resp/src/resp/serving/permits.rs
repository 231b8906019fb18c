//! Serves clients with large values one after another while client memory is scarce.
//!
//! Two hundred clients that each send or fetch 4 MiB at the same moment may exceed the client memory limit, although
//! none of them misbehaves. So a connection needs a *permit* before it receives a large argument or a long pipeline, or
//! accepts a large reply. A permit reserves memory, and connections get their permits in the order of their requests.
//! Small commands need no permit.
//!
//! A client may stop sending or reading while it holds a permit. If no permit is granted or released for [`STALL_MAX`],
//! and no holder is waiting for the store, all waiting connections therefore proceed. Client eviction then enforces the
//! limit.
//!
//! Large writes are special while key eviction is not keeping up. Such a write has one permit for
//! all its arguments. When it has to wait for key eviction, it *parks* its permit, which keeps the
//! memory for its request reserved. While any permit is parked, additional large writes are *held
//! back*. They proceed only when memory is free, even after the timeout above, and all other
//! connections may overtake them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::resp::connection::permit::Purpose;
use crate::resp::server_state::account::MemoryAccount;

/// An argument, or the answers to a request, of at least this size need a permit.
pub(super) const LARGE_BYTES_MIN: usize = 64 << 10;

/// The waiting connections proceed when no permit has been granted or released for this long.
const STALL_MAX: Duration = Duration::from_millis(2500);

/// The permits of one event loop's connections.
pub(in crate::resp) struct Permits {
    account: Arc<MemoryAccount>,
    /// The bytes that each permit reserves, by its connection's token.
    granted: HashMap<u64, usize>,
    /// The same for the parked permits.
    parked: HashMap<u64, usize>,
    /// Oldest first.
    waiting: VecDeque<Claim>,
    /// When a permit last began or ended.
    changed_at: Instant,
}

/// The permit that a connection asks for.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub(super) token: u64,
    pub(super) purpose: Purpose,
    pub(super) bytes: usize,
}

impl Permits {
    pub(super) fn new(account: Arc<MemoryAccount>, now: Instant) -> Self {
        Self {
            account,
            granted: HashMap::new(),
            parked: HashMap::new(),
            waiting: VecDeque::new(),
            changed_at: now,
        }
    }

    /// Grants a permit to a connection that has none, if it need not wait for that.
    pub(super) fn try_grant(&mut self, claim: Claim, now: Instant) -> bool {
        let passes = |earlier| self.is_held_back(earlier) && !self.is_held_back(&claim);
        let is_granted = self.waiting.iter().all(passes) && self.may_grant(&claim);
        if is_granted {
            self.grant(claim, now);
        }
        is_granted
    }

    /// Lets a connection wait, until [`take_granted`](Self::take_granted) returns its token.
    pub(super) fn wait(&mut self, claim: Claim) {
        self.waiting.push_back(claim);
    }

    /// Changes how much the connection's permit reserves, without checking the limit. A write that
    /// is partly received must not wait for memory, or the memory could fill up with incomplete
    /// writes.
    pub(super) fn resize(&mut self, token: u64, bytes: usize) {
        if let Some(reserved) = self.granted.get_mut(&token) {
            self.account.reserved.replace(std::mem::replace(reserved, bytes), bytes);
        }
    }

    /// Reserves `bytes` for the waiting write of a connection that has no permit.
    pub(super) fn park(&mut self, token: u64, bytes: usize) {
        self.parked.insert(token, bytes);
        self.account.reserved.replace(0, bytes);
    }

    /// Makes the connection's permit an ordinary one, if it is parked.
    pub(super) fn unpark(&mut self, token: u64, now: Instant) {
        if let Some(bytes) = self.parked.remove(&token) {
            self.granted.insert(token, bytes);
            self.changed_at = now;
        }
    }

    /// Ends the connection's permit, or its wait for one.
    pub(super) fn end(&mut self, token: u64, now: Instant) {
        if let Some(bytes) = self.granted.remove(&token).or_else(|| self.parked.remove(&token)) {
            self.account.reserved.replace(bytes, 0);
            self.changed_at = now;
        } else {
            self.waiting.retain(|claim| claim.token != token);
        }
    }

    /// Returns the waiting connections that may proceed now.
    ///
    /// After `STALL_MAX` without progress, that is all of them, except held-back writes. This
    /// timeout is suspended while `waits_for_store` is true for a permit's holder, because a slow
    /// store must not get clients evicted.
    pub(in crate::resp) fn take_granted(
        &mut self,
        now: Instant,
        waits_for_store: impl Fn(u64) -> bool,
    ) -> Vec<u64> {
        let mut tokens = Vec::new();
        while let Some(claim) = self.next_to_grant().and_then(|at| self.waiting.remove(at)) {
            self.grant(claim, now);
            tokens.push(claim.token);
        }

        let has_stalled = self.deadline().is_some_and(|at| at <= now);
        if has_stalled && self.granted.keys().copied().any(waits_for_store) {
            self.changed_at = now;
        } else if has_stalled {
            self.end_all();
            for claim in std::mem::take(&mut self.waiting) {
                if self.is_held_back(&claim) {
                    self.waiting.push_back(claim);
                } else {
                    tokens.push(claim.token);
                }
            }
        }
        tokens
    }

    /// When the waiting connections go on at the latest.
    pub(in crate::resp) fn deadline(&self) -> Option<Instant> {
        self.first_not_held_back().map(|_| self.changed_at + STALL_MAX)
    }

    /// The position of the waiting claim that gets its permit now.
    fn next_to_grant(&self) -> Option<usize> {
        if self.may_grant(self.waiting.front()?) {
            return Some(0);
        }
        self.first_not_held_back().filter(|at| self.may_grant(&self.waiting[*at]))
    }

    fn first_not_held_back(&self) -> Option<usize> {
        self.waiting.iter().position(|claim| !self.is_held_back(claim))
    }

    fn is_held_back(&self, claim: &Claim) -> bool {
        claim.purpose == Purpose::Write && !self.parked.is_empty()
    }

    /// Whether `claim` can get its permit now. Normally that needs free memory. But an event loop
    /// that has granted no permit may grant one regardless, unless the claim is a held-back write.
    ///
    /// So a connection only ever waits for another connection of its own loop, whose progress wakes
    /// that loop.
    fn may_grant(&self, claim: &Claim) -> bool {
        (self.granted.is_empty() && !self.is_held_back(claim))
            || self.account.has_room_for(claim.bytes)
    }

    fn grant(&mut self, claim: Claim, now: Instant) {
        let earlier = self.granted.insert(claim.token, claim.bytes);
        self.account.reserved.replace(earlier.unwrap_or(0), claim.bytes);
        self.changed_at = now;
    }

    fn end_all(&mut self) {
        self.account.reserved.replace(self.granted.drain().map(|(_, bytes)| bytes).sum(), 0);
    }
}

impl Drop for Permits {
    fn drop(&mut self) {
        self.granted.extend(self.parked.drain());
        self.end_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parked_permit_holds_only_writes_back_until_its_connection_ends() {
        let account = Arc::new(MemoryAccount::new(100));
        let now = Instant::now();
        let mut permits = Permits::new(Arc::clone(&account), now);
        let claim = |token, purpose| Claim { token, purpose, bytes: 60 };

        permits.park(1, 60);
        assert!(!permits.try_grant(claim(2, Purpose::Write), now));
        permits.wait(claim(2, Purpose::Write));
        assert!(permits.try_grant(claim(3, Purpose::Replies), now));
        permits.wait(claim(4, Purpose::Answers));
        assert!(permits.take_granted(now + STALL_MAX, |_| true).is_empty());
        let now = now + STALL_MAX;
        assert_eq!(permits.take_granted(now + STALL_MAX, |_| false), [4]);
        assert_eq!(permits.deadline(), None);

        permits.end(1, now);
        assert_eq!(permits.take_granted(now, |_| false), [2]);
        permits.resize(2, 70);
        permits.park(5, 10);
        assert_eq!(account.reserved.get(), 80);
        drop(permits);
        assert_eq!(account.reserved.get(), 0);
    }
}
