//! Carries the settings of the first group to the other groups.
//!
//! `CONFIG SET` is an entry of the first group alone, so all changes have one order. The node that
//! took the command then passes the new settings on, and answers once the other groups have them.
//!
//! A group can miss that: it is down or new, or the node dies. So the supervisor of each group's leader
//! passes the settings on too. A group ignores settings that are older than its own.

use std::sync::Arc;

use oarlock_kvserver::{Answer, Settings};
use parking_lot::Mutex;

use super::local_groups::LocalGroups;
use super::messages::{ShardCommand, ShardOutput};
use crate::config::{FIRST, GroupId};
use crate::slots::SlotSet;

/// Holds back the first group's answer. Each call to another group has a reference, and the last one
/// to finish sends the answer by dropping it.
struct HeldAnswer(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl Drop for HeldAnswer {
    fn drop(&mut self) {
        if let Some(send) = self.0.get_mut().take() {
            send();
        }
    }
}

impl LocalGroups {
    /// Passes `settings` on to all other groups, and then gives `done` the first group's `answer`.
    pub(super) fn spread_settings(
        &self,
        settings: Settings,
        answer: Answer,
        done: impl FnOnce(ShardOutput) + Send + 'static,
    ) {
        let send = move || done(ShardOutput::Broadcast { owned: SlotSet::default(), answer });
        let held = Arc::new(HeldAnswer(Mutex::new(Some(Box::new(send)))));

        let command = ShardCommand::AdoptSettings(settings);
        for group in self.view.get().open_groups().into_iter().filter(|group| *group != FIRST) {
            let held = Arc::clone(&held);
            self.call(group, &command, move |_| drop(held));
        }
    }

    /// Whether `group` is known to have the settings of this node's member of the first group.
    pub(super) fn has_settings_of_first(&self, group: GroupId) -> bool {
        let changes = self.figures(group).map_or(0, |figures| figures.settings_changes);
        changes >= self.first_client.settings_changes()
    }

    /// Passes the settings on to `group` if it has missed a change. Does not wait.
    pub(super) fn catch_up_settings(&self, group: GroupId) {
        if !self.has_settings_of_first(group) {
            self.call(group, &ShardCommand::AdoptSettings(self.first_client.settings()), drop);
        }
    }
}
