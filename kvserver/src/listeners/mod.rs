//! The way from a node's appliers to its clients that wait for data, subscribe to messages, or cache values.
//!
//! Such a client is known to its own node only, so no entry or snapshot has to mention it. Every node
//! applies the log of the first group. Of the other groups it reads a [`journal`]: that of its own
//! member, or else that of the leader.

pub(crate) mod caches;
pub(crate) mod feeds;
pub(crate) mod invalidations;
pub(crate) mod journal;
mod tracking_table;
pub(crate) mod waiters;
mod withheld;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use oarlock_keyspace::commands::{Attempt, AwaitedKey, Finding, WaitingCall};
use oarlock_keyspace::{Keyspace, Message};
use parking_lot::Mutex;

use self::caches::Caches;
use self::feeds::{Broadcast, Feeds};
use self::waiters::{Hold, Supply, WaiterId, Waiters};
use self::withheld::{Item, Withheld};

/// Why a node in quarantine keeps no subscriber.
pub(crate) const MISLED: &str = "this node's data differs from that of the other replicas";

/// Why a node gives up the messages that it has withheld.
const LACKS_USERS: &str = "this node lacks a change of users or settings that another group has";

/// The clients of one node that wait for changes. The state machines of all its groups share it.
#[derive(Default)]
pub struct Listeners {
    /// Wakers are called under this lock.
    waiters: Mutex<Waiters<Waker>>,
    /// Saves the appliers the lock while no client waits.
    has_waiters: AtomicBool,
    /// Whether the node's own state misses writes, because the node is out of step.
    is_blind: AtomicBool,
    /// Whether the node's state of the first group computes wrong messages, because it has diverged.
    is_misled: AtomicBool,
    /// Whether the node's state of the first group, which has the users, may be seconds old.
    is_stale: AtomicBool,
    /// How many waits have begun.
    waits: AtomicU64,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) caches: Arc<Caches>,
    /// Items go on under this lock, so that they keep their order.
    withheld: Mutex<Withheld>,
}

impl fmt::Debug for Listeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listeners").finish_non_exhaustive()
    }
}

impl Listeners {
    /// Whether any client waits, subscribes or caches.
    pub(crate) fn is_in_use(&self) -> bool {
        self.has_waiters.load(Ordering::SeqCst) || self.feeds.are_open() || self.caches.are_in_use()
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Acquire)
    }

    pub(crate) fn set_stale(&self, is_stale: bool) {
        self.is_stale.store(is_stale, Ordering::Release);
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Ordering::SeqCst)
    }

    /// Whether a client waits for the key at `position`.
    pub(crate) fn is_awaited(&self, position: u64) -> bool {
        self.has_waiters() && self.waiters.lock().has_line_at(position)
    }

    pub(crate) fn awaited_positions(&self) -> Vec<u64> {
        self.waiters.lock().positions()
    }

    /// See `Waiters::hold`.
    pub(crate) fn hold(&self, positions: &[u64], hold: &Hold) -> usize {
        let mut waiters = self.waiters.lock();
        positions.iter().map(|position| waiters.hold(*position, hold)).sum()
    }

    /// How many waits have begun so far.
    pub(crate) fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    /// The number of keys that calls wait for in a way that meets `condition`.
    pub(crate) fn count_keys(&self, condition: fn(&AwaitedKey) -> bool) -> usize {
        self.waiters.lock().count_keys(condition)
    }

    /// Hands on the messages of an entry of the first group.
    pub(crate) fn on_messages(&self, messages: &Arc<[Message]>) {
        if messages.is_empty() || !self.feeds.are_open() {
            return;
        }
        if self.is_misled.load(Ordering::SeqCst) {
            self.on_gap(MISLED);
        } else {
            self.feeds.send(&Broadcast::Messages(Arc::clone(messages)));
        }
    }

    /// Hands on the messages of a further group, once this node has that group's `settings_changes`.
    pub(crate) fn on_relayed_messages(&self, messages: &Arc<[Message]>, settings_changes: u64) {
        if !self.feeds.are_open() {
            return;
        }
        let mut withheld = self.withheld.lock();
        if withheld.is_full() {
            return self.give_up(&mut withheld);
        }
        self.pass_on(withheld.admit(Item::Messages(Arc::clone(messages)), settings_changes));
    }

    /// Makes `call`, which must not block, once all messages so far were handed on or given up.
    pub(crate) fn after_messages(&self, call: impl FnOnce() + Send + 'static) {
        let mut withheld = self.withheld.lock();
        self.pass_on(withheld.admit(Item::Call(Box::new(call)), 0));
    }

    /// Notes that the front end now goes by settings with this many `changes`.
    pub(crate) fn on_settings(&self, changes: u64) {
        let mut withheld = self.withheld.lock();
        self.pass_on(withheld.release(changes));
    }

    /// Cuts the subscribers off if a message has been withheld for `time_max`.
    pub(crate) fn limit_withholding(&self, time_max: Duration) {
        let mut withheld = self.withheld.lock();
        if withheld.since().is_some_and(|since| since.elapsed() >= time_max) {
            self.give_up(&mut withheld);
        }
    }

    fn give_up(&self, withheld: &mut Withheld) {
        self.on_gap(LACKS_USERS);
        self.pass_on(withheld.take_all().into_iter().filter(|item| matches!(item, Item::Call(_))));
    }

    fn pass_on(&self, items: impl IntoIterator<Item = Item>) {
        for item in items {
            match item {
                Item::Messages(messages) => self.on_messages(&messages),
                Item::Call(call) => call(),
            }
        }
    }

    /// Tells the subscribers that they may miss messages, and `why`. The caches may miss changes too.
    pub(crate) fn on_gap(&self, why: &'static str) {
        self.caches.invalidate_all();
        self.feeds.send(&Broadcast::Gap(why));
    }

    /// Tells waiters and subscribers that this node may lack news of a further group, and `why`.
    #[doc(hidden)]
    pub fn on_missed_news(&self, why: &'static str) {
        self.wake_all();
        self.on_gap(why);
    }

    /// Wakes the waiters of the keys that an entry has written.
    ///
    /// A waiter that joins too late for this call misses nothing: the entry is committed, so the
    /// waiter's first attempt sees it.
    pub(crate) fn on_entry(&self, keyspace: &mut Keyspace) {
        if !self.has_waiters.load(Ordering::SeqCst) {
            return;
        }
        let mut activity = std::mem::take(&mut keyspace.activity);
        let mut waiters = self.waiters.lock();
        let supply = |key: &AwaitedKey| Supply {
            elements: key.supply(keyspace),
            last_id: key.last_id(keyspace),
        };
        let all = activity.has_flushed().then(|| waiters.positions());
        for position in all.as_deref().unwrap_or_else(|| activity.positions()) {
            waiters.on_write(*position, supply, Waker::wake_by_ref);
        }
        keyspace.activity = activity;
    }

    /// Wakes the waiters of the keys at `positions`, which a group on other nodes has written.
    pub(crate) fn on_distant_writes(&self, positions: &[u64]) {
        if !positions.is_empty() && self.has_waiters.load(Ordering::SeqCst) {
            let mut waiters = self.waiters.lock();
            for position in positions {
                waiters.on_distant_write(*position, Waker::wake_by_ref);
            }
        }
    }

    pub(crate) fn set_blind(&self, is_blind: bool) {
        self.is_blind.store(is_blind, Ordering::SeqCst);
    }

    pub(crate) fn set_misled(&self, is_misled: bool) {
        self.is_misled.store(is_misled, Ordering::SeqCst);
    }

    /// Lets the first waiter of each key ask the leader, which has writes that this node does not get.
    pub(crate) fn on_unseen_writes(&self) {
        let positions = self.waiters.lock().positions();
        self.on_distant_writes(&positions);
    }

    /// Lets every waiter ask the leader, because this node's state may not show all writes. If there is
    /// no leader, the waiters so get the error that any command would.
    #[doc(hidden)]
    pub fn wake_all(&self) {
        self.waiters.lock().call_all(Waker::wake_by_ref);
    }
}

/// A call that waits at this node. Dropping it ends the wait. It is public for the simulation.
#[derive(Debug)]
pub struct Waiter {
    listeners: Arc<Listeners>,
    id: WaiterId,
    has_taken: bool,
}

impl Waiter {
    /// Begins a wait, and returns its first attempt: see `Waiters::join`. `waker` must not block.
    pub fn join(
        listeners: Arc<Listeners>,
        call: &WaitingCall,
        expects_data: bool,
        waker: Waker,
    ) -> (Self, Attempt) {
        let mut waiters = listeners.waiters.lock();
        let (id, attempt) = waiters.join(call, expects_data, waker);
        listeners.has_waiters.store(true, Ordering::SeqCst);
        listeners.waits.fetch_add(1, Ordering::Relaxed);
        drop(waiters);
        (Self { listeners, id, has_taken: false }, attempt)
    }

    /// The attempt that follows one with this `finding`; `None` if the waiter sleeps or is done.
    pub fn next_attempt(&self, finding: Finding) -> Option<Attempt> {
        match finding {
            Finding::Nothing => self.listeners.waiters.lock().on_nothing(self.id),
            Finding::Ready => self.listeners.waiters.lock().on_ready(self.id),
            Finding::Due => Some(Attempt::Take),
            Finding::Reply => None,
        }
    }

    /// The attempt that the sleeping waiter has been woken for, if any.
    pub fn take_call(&self) -> Option<Attempt> {
        self.listeners.waiters.lock().take_call(self.id)
    }

    /// Notes that the call has got its data.
    pub fn set_taken(&mut self) {
        self.has_taken = true;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut waiters = self.listeners.waiters.lock();
        // A node that does not see the write of this pop must call the next waiter itself.
        let has_visible_write = self.has_taken && !self.listeners.is_blind.load(Ordering::SeqCst);
        waiters.leave(self.id, has_visible_write, Waker::wake_by_ref);
        self.listeners.has_waiters.store(!waiters.is_empty(), Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests;
