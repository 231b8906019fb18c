//! The callers that wait for a change of one key of the state.
//!
//! Each key has its own condition variable, so the cost of a command does not depend on the number
//! of callers that wait for other keys.
//!
//! No wake-up is lost, because the applier holds the state machine's lock from before it looks for
//! waiters until after it has applied its batch. A caller registers first, and then takes that lock
//! to check its condition. So either the applier finds the caller, or the caller's check sees the
//! whole batch.
#![expect(clippy::disallowed_methods, reason = "this is not the peer's lock")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use oarlock_sync::{Condvar, Mutex};

use crate::peer::Shared;

/// The keys for which callers wait. The lock is never held while the state machine runs.
#[derive(Default)]
pub(crate) struct KeyWaiters(Mutex<BTreeMap<Vec<u8>, WatchedKey>>);

#[derive(Default)]
struct WatchedKey {
    /// The number of [`Watch`]es. The key is removed with the last one.
    watches: usize,
    /// Counts the wake-ups, so that a caller notices one that came while it was not asleep.
    version: u64,
    changed: Arc<Condvar>,
}

impl WatchedKey {
    fn wake(&mut self) {
        self.version += 1;
        self.changed.notify_all();
    }
}

impl KeyWaiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Registers a caller for `key`, until the result is dropped.
    pub(crate) fn watch<'a>(&'a self, key: &'a [u8]) -> Watch<'a> {
        let mut keys = self.0.lock();
        let watched = keys.entry(key.to_vec()).or_default();
        watched.watches += 1;
        Watch { waiters: self, key, seen: watched.version, changed: Arc::clone(&watched.changed) }
    }

    /// Wakes the callers that wait for one of `changed`.
    pub(crate) fn wake(&self, changed: &[Vec<u8>]) {
        let mut keys = self.0.lock();
        for key in changed {
            if let Some(watched) = keys.get_mut(key) {
                watched.wake();
            }
        }
    }

    pub(crate) fn wake_all(&self) {
        self.0.lock().values_mut().for_each(WatchedKey::wake);
    }
}

/// One caller's registration for a key.
pub(crate) struct Watch<'a> {
    waiters: &'a KeyWaiters,
    key: &'a [u8],
    /// The key's version when the caller registered or last woke up.
    seen: u64,
    changed: Arc<Condvar>,
}

impl Watch<'_> {
    /// Sleeps until the key may have changed since the previous call. Returns false at `deadline`,
    /// even if the key keeps changing.
    pub(crate) fn wait_until(&mut self, deadline: Instant) -> bool {
        let mut keys = self.waiters.0.lock();
        while Shared::now() < deadline {
            let version = keys[self.key].version;
            if version != self.seen {
                self.seen = version;
                return true;
            }
            self.changed.wait_until(&mut keys, deadline);
        }
        false
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let mut keys = self.waiters.0.lock();
        let watched = keys.get_mut(self.key).expect("a key stays registered while it is watched");
        watched.watches -= 1;
        if watched.watches == 0 {
            keys.remove(self.key);
        }
    }
}
