//! Stores the result of a link's latest connection attempt, and notifies watchers when it changes.

use parking_lot::Mutex;

use crate::{Reception, ReceptionWatcher};

/// The result of the latest connection attempt, and the callbacks that watch it. The callbacks are called under the
/// lock, so they see the changes in order.
pub(crate) struct ReceptionWatch(Mutex<State>);

struct State {
    latest: Reception,
    watchers: Vec<ReceptionWatcher>,
}

impl ReceptionWatch {
    /// Creates the state for a link whose first connection attempt has not finished.
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State { latest: Reception::Pending, watchers: Vec::new() }))
    }

    pub(crate) fn add_watcher(&self, watcher: ReceptionWatcher) {
        let mut state = self.0.lock();
        if watcher(state.latest) {
            state.watchers.push(watcher);
        }
    }

    pub(crate) fn report(&self, reception: Reception) {
        let mut state = self.0.lock();
        if state.latest != reception {
            state.latest = reception;
            state.watchers.retain(|watcher| watcher(reception));
        }
    }
}
