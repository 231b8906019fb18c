//! Keeps what the dials of a link find, and tells the changes to its watchers.

use parking_lot::Mutex;

use crate::{Reception, ReceptionWatcher};

/// The watchers run under the lock, so that they get the changes in their order.
pub(crate) struct ReceptionWatch(Mutex<State>);

struct State {
    latest: Reception,
    watchers: Vec<ReceptionWatcher>,
}

impl ReceptionWatch {
    /// The watch of a link whose first dial has not ended.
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
