//! Serves clients with large values one after another while the clients' memory is scarce.
//!
//! Two hundred clients that each send or fetch 4 MiB at the same moment may not fit into the
//! clients' share, though none of them is at fault. So a connection needs a *permit* before it
//! receives a large argument or a long pipeline, or takes a large reply. A permit reserves room,
//! and connections wait for it in the order of their arrival. Small commands need none.
//!
//! A client may keep its permit and stop sending or reading. If no permit ends for a while, all
//! waiting connections therefore go on, and eviction decides among them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::resp::server_state::account::MemoryAccount;

/// An argument, or the answers to a request, of at least this size need a permit.
pub(super) const LARGE_BYTES_MIN: usize = 64 << 10;

/// The waiting connections go on when no permit has begun or ended for this long. It is longer than
/// a request to the store may take, so that a slow store causes no evictions.
const STALL_MAX: Duration = Duration::from_millis(2500);

/// The permits of one event loop's connections.
pub(in crate::resp) struct Permits {
    account: Arc<MemoryAccount>,
    /// The bytes that each permit reserves, by its connection's token.
    granted: HashMap<u64, usize>,
    /// The token of each waiting connection, and the bytes that it needs. Oldest first.
    waiting: VecDeque<(u64, usize)>,
    /// When a permit last began or ended.
    changed_at: Instant,
}

impl Permits {
    pub(super) fn new(account: Arc<MemoryAccount>, now: Instant) -> Self {
        Self { account, granted: HashMap::new(), waiting: VecDeque::new(), changed_at: now }
    }

    /// Grants a permit to a connection that has none, if it need not wait for that.
    pub(super) fn try_grant(&mut self, token: u64, bytes: usize, now: Instant) -> bool {
        let is_granted = self.waiting.is_empty() && self.may_grant(bytes);
        if is_granted {
            self.grant(token, bytes, now);
        }
        is_granted
    }

    /// Lets a connection wait, until [`take_granted`](Self::take_granted) returns its token.
    pub(super) fn wait(&mut self, token: u64, bytes: usize) {
        self.waiting.push_back((token, bytes));
    }

    /// Ends the connection's permit, or its wait for one.
    pub(super) fn end(&mut self, token: u64, now: Instant) {
        if let Some(bytes) = self.granted.remove(&token) {
            self.account.reserved.replace(bytes, 0);
            self.changed_at = now;
        } else {
            self.waiting.retain(|(waiting, _)| *waiting != token);
        }
    }

    /// Returns the waiting connections that may go on now.
    pub(in crate::resp) fn take_granted(&mut self, now: Instant) -> Vec<u64> {
        let mut tokens = Vec::new();
        while let Some(&(token, bytes)) = self.waiting.front()
            && self.may_grant(bytes)
        {
            self.waiting.pop_front();
            self.grant(token, bytes, now);
            tokens.push(token);
        }

        if self.deadline().is_some_and(|at| at <= now) {
            self.end_all();
            tokens.extend(self.waiting.drain(..).map(|(token, _)| token));
        }
        tokens
    }

    /// Notes that a long command is why no permit has ended until `now`.
    pub(in crate::resp) fn excuse_stall(&mut self, now: Instant) {
        self.changed_at = now;
    }

    /// When the waiting connections go on at the latest.
    pub(in crate::resp) fn deadline(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then(|| self.changed_at + STALL_MAX)
    }

    /// Each event loop may grant one permit without room. So a connection only ever waits for
    /// another connection of its own loop, whose progress wakes that loop.
    fn may_grant(&self, bytes: usize) -> bool {
        self.granted.is_empty() || self.account.has_room_for(bytes)
    }

    fn grant(&mut self, token: u64, bytes: usize, now: Instant) {
        let earlier = self.granted.insert(token, bytes);
        self.account.reserved.replace(earlier.unwrap_or(0), bytes);
        self.changed_at = now;
    }

    fn end_all(&mut self) {
        self.account.reserved.replace(self.granted.drain().map(|(_, bytes)| bytes).sum(), 0);
    }
}

impl Drop for Permits {
    fn drop(&mut self) {
        self.end_all();
    }
}
