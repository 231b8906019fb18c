//! Delivers the effects of applied entries to clients that are blocked, subscribe to pub/sub messages, or cache keys.
//!
//! Such a client is known only to its own process, so no log entry or snapshot mentions it. Each replica of a group
//! keeps a [change feed](change_feed), and a node reads one replica's feed for each group. Blocked clients have a
//! shortcut: a local replica wakes them directly, because it knows how many elements a key has.
//!
//! # Blocking pops
//!
//! 1. The blocked client joins the queue of each of its keys. It then sends a *probe*: a read that tells
//!    whether the pop would find anything.
//! 2. After each entry, the applier wakes as many blocked clients as the written keys have elements, the
//!    oldest first. If the node has no up-to-date replica, the thread that reads the change feed
//!    wakes only the first blocked client. A leader tells its followers about the commit of such an entry
//!    at once, instead of with its next message.
//! 3. Each woken blocked client sends its pop through the log. The pop records a lease on its elements. The
//!    event loop acknowledges the lease if the reply reaches the client, and otherwise returns the
//!    elements to their key (`kvserver/keyspace/src/leases`).
//!
//! At its timeout, a blocked client makes one more attempt, and replies nil only if that finds nothing.
//! `blocked_clients` explains why no wake-up is lost. A Rust program makes the same attempts from its own
//! thread (`kvserver/src/command`), and for a remote Rust client (a *clerk*), a node keeps the
//! client's place in the queue (`kvserver/src/service/waits`).
//!
//! # Pub/sub
//!
//! `PUBLISH` is a log entry, so its message appears in the feed of every replica of its group.
//! Before a node changes a subscription, it processes the feed up to the leader's commit index (a
//! Raft read index). So the subscriber gets no message that was published before it subscribed. A
//! subscriber that would miss a message is disconnected.

#[doc(hidden)]
pub mod audience;
pub(crate) mod blocked_clients;
pub(crate) mod caches;
#[doc(hidden)]
pub mod change_feed;
#[doc(hidden)]
pub mod feeds;
#[doc(hidden)]
pub mod interest;
pub(crate) mod invalidations;
pub(crate) mod monitor_buffers;
pub(crate) mod selection;
mod tracking_table;

use std::cmp;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use oarlock_keyspace::commands::{Attempt, AwaitedKey, Finding, WaitingCall};
use oarlock_keyspace::{Keyspace, Message, Settings};
use parking_lot::Mutex;

use self::blocked_clients::{BlockedClientId, BlockedClients, Hold, Supply};
use self::caches::Caches;
use self::change_feed::EntryEvents;
use self::feeds::{Broadcast, Feeds};
use self::interest::InterestRegistry;

/// The blocked clients, subscribers and client-side caches of one node. The state machines of all its groups share this
/// value.
#[derive(Default)]
pub struct Listeners {
    /// Wakers are called under this lock.
    blocked_clients: Mutex<BlockedClients<Waker>>,
    /// Lets the appliers skip the lock while no client is blocked.
    has_blocked_clients: AtomicBool,
    /// The version (change count) of this node's copy of the cluster's settings, which include the
    /// ACL. The copy comes from the first Raft group.
    settings_changes: AtomicU64,
    /// The total number of blocking calls that have started.
    waits: AtomicU64,
    #[doc(hidden)]
    pub feeds: Arc<Feeds>,
    #[doc(hidden)]
    pub caches: Arc<Caches>,
    #[doc(hidden)]
    pub interest: Arc<InterestRegistry>,
    pub(crate) monitor_buffers: Arc<monitor_buffers::MonitorBuffers>,
}

impl fmt::Debug for Listeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listeners").finish_non_exhaustive()
    }
}

impl Listeners {
    /// Whether any client waits, subscribes or caches.
    #[doc(hidden)]
    pub fn is_in_use(&self) -> bool {
        self.has_blocked_clients.load(Ordering::SeqCst)
            || self.feeds.are_open()
            || self.caches.are_in_use()
    }

    pub(crate) fn has_blocked_clients(&self) -> bool {
        self.has_blocked_clients.load(Ordering::SeqCst)
    }

    /// Whether a client waits for the key at `position`.
    pub(crate) fn is_awaited(&self, position: u64) -> bool {
        self.has_blocked_clients() && self.blocked_clients.lock().has_line_at(position)
    }

    pub(crate) fn awaited_positions(&self) -> Vec<u64> {
        self.blocked_clients.lock().positions()
    }

    /// Rebuilds a gateway's change feed filter, without the keys and channels that no client needs any more.
    #[doc(hidden)]
    pub fn renew_interest(&self) {
        let blocked_clients = self.blocked_clients.lock();
        self.interest.renew(&blocked_clients.positions());
    }

    /// See `BlockedClients::hold`.
    pub(crate) fn hold(&self, positions: &[u64], hold: &Hold) -> usize {
        let mut blocked_clients = self.blocked_clients.lock();
        positions.iter().map(|position| blocked_clients.hold(*position, hold)).sum()
    }

    /// The total number of blocking calls that have started.
    #[doc(hidden)]
    pub fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    /// The number of keys that have a blocked call which meets `condition`.
    pub(crate) fn count_keys(&self, condition: fn(&AwaitedKey) -> bool) -> usize {
        self.blocked_clients.lock().count_keys(condition)
    }

    /// Delivers the pub/sub messages of an entry to the threads that serve subscribers.
    #[doc(hidden)]
    pub fn on_messages(&self, messages: &[Arc<[Message]>]) {
        for messages in messages.iter().filter(|_| self.feeds.are_open()) {
            self.feeds.send(&Broadcast::Messages(Arc::clone(messages)));
        }
    }

    /// Records that the front end uses these `settings` from now on.
    pub(crate) fn on_settings(&self, settings: &Settings) {
        self.settings_changes.store(settings.changes(), Ordering::SeqCst);
        self.caches.limit_keys(settings.tracked_keys_max());
    }

    /// Compares this node's version of the settings, whose ACL its subscribers are checked against,
    /// with `settings_changes`. Returns `Less` if this node's version is older, and `None` if the
    /// node has no subscriber.
    #[doc(hidden)]
    pub fn compare_users_with(&self, settings_changes: u64) -> Option<cmp::Ordering> {
        let own = self.settings_changes.load(Ordering::SeqCst);
        self.feeds.are_open().then(|| own.cmp(&settings_changes))
    }

    /// Disconnects the subscribers, and logs `why`.
    #[doc(hidden)]
    pub fn disconnect_subscribers(&self, why: &'static str) {
        self.feeds.send(&Broadcast::Gap(why));
    }

    /// Handles a gap in the change feed: invalidates all client-side caches, and disconnects the subscribers for the
    /// reason `why`.
    #[doc(hidden)]
    pub fn on_gap(&self, why: &'static str) {
        self.caches.invalidate_all();
        self.disconnect_subscribers(why);
    }

    /// Like `on_gap`, and also makes all blocked clients check their keys again.
    #[doc(hidden)]
    pub fn on_missed_events(&self, why: &'static str) {
        self.wake_all();
        self.on_gap(why);
    }

    /// Wakes the clients that are blocked on the keys that an entry has written.
    ///
    /// A client that starts waiting too late for this call misses nothing: the entry is committed,
    /// so the client's first attempt sees the write.
    pub(crate) fn on_entry(&self, keyspace: &mut Keyspace) {
        if !self.has_blocked_clients.load(Ordering::SeqCst) {
            return;
        }
        let mut activity = std::mem::take(&mut keyspace.activity);
        let mut blocked_clients = self.blocked_clients.lock();
        let supply = |key: &AwaitedKey| Supply {
            elements: key.supply(keyspace),
            last_id: key.last_id(keyspace),
        };
        let all = activity.has_flushed().then(|| blocked_clients.positions());
        for position in all.as_deref().unwrap_or_else(|| activity.positions()) {
            blocked_clients.on_write(*position, supply, Waker::wake_by_ref);
        }
        keyspace.activity = activity;
    }

    /// Wakes the clients that are blocked on the keys of `events`, an entry that was read from a change feed instead of
    /// being applied here.
    #[doc(hidden)]
    pub fn on_remote_writes(&self, events: &EntryEvents) {
        if events.has_flushed {
            self.wake_all();
        } else if !events.positions.is_empty() && self.has_blocked_clients() {
            let mut blocked_clients = self.blocked_clients.lock();
            for position in &events.positions {
                blocked_clients.on_remote_write(*position, Waker::wake_by_ref);
            }
        }
    }

    /// Makes every blocked client check its keys at the leader, because this node may have missed writes.
    ///
    /// If there is no leader, they get the same error as any other command.
    #[doc(hidden)]
    pub fn wake_all(&self) {
        self.blocked_clients.lock().call_all(Waker::wake_by_ref);
    }
}

/// A blocking call at this node. Dropping it removes the call from its queues. It is public for the simulation.
#[derive(Debug)]
pub struct BlockedClient {
    listeners: Arc<Listeners>,
    id: BlockedClientId,
    has_taken: bool,
}

impl BlockedClient {
    /// Begins a wait, and returns its first attempt: see `BlockedClients::join`. `waker` must not block.
    pub fn join(
        listeners: Arc<Listeners>,
        call: &WaitingCall,
        expects_data: bool,
        waker: Waker,
    ) -> (Self, Attempt) {
        let mut blocked_clients = listeners.blocked_clients.lock();
        let (id, attempt) = blocked_clients.join(call, expects_data, waker);
        listeners.interest.add_keys(call.keys().map(|key| key.position()));
        listeners.has_blocked_clients.store(true, Ordering::SeqCst);
        listeners.waits.fetch_add(1, Ordering::Relaxed);
        drop(blocked_clients);
        (Self { listeners, id, has_taken: false }, attempt)
    }

    /// The attempt to make after one with this `finding`. `None` if the blocked client goes to sleep or is finished.
    pub fn next_attempt(&self, finding: Finding) -> Option<Attempt> {
        match finding {
            Finding::Nothing => self.listeners.blocked_clients.lock().on_nothing(self.id),
            Finding::Ready => self.listeners.blocked_clients.lock().on_ready(self.id),
            Finding::Due => Some(Attempt::Take),
            Finding::Reply => None,
        }
    }

    /// The attempt that the sleeping blocked client has been woken for, if any.
    pub fn take_call(&self) -> Option<Attempt> {
        self.listeners.blocked_clients.lock().take_call(self.id)
    }

    /// Records that the call has received its data.
    pub fn set_taken(&mut self) {
        self.has_taken = true;
    }
}

impl Drop for BlockedClient {
    fn drop(&mut self) {
        let mut blocked_clients = self.listeners.blocked_clients.lock();
        blocked_clients.leave(self.id, self.has_taken, Waker::wake_by_ref);
        self.listeners.has_blocked_clients.store(!blocked_clients.is_empty(), Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests;
