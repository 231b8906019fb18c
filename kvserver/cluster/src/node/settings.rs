//! Copies the settings of group 1 to the other groups.
//!
//! `CONFIG SET` is an entry in the log of group 1 only, so all changes have one order. The node that received the
//! command then sends the new settings to the other groups, and replies once they all have them. If a group does not
//! accept them, the client gets an error, because a revoked permission would still be valid in that group.
//!
//! A group can also miss a change because the group is new, or because the node that received the command crashes. So
//! the node that leads a group also checks periodically whether the group lags, and then sends it the settings. A group
//! ignores settings that are older than its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use oarlock_kvserver::{Answer, ExecuteError, NodeMistake, Settings};
use parking_lot::Mutex;

use super::group_clients::GroupClients;
use super::local_groups::LocalGroups;
use super::messages::{ShardCommand, ShardOutput};
use super::view::SharedView;
use crate::config::GroupId;
use crate::slots::SlotSet;

type OnOutput = Box<dyn FnOnce(ShardOutput) + Send>;

/// Holds back the reply of group 1 to a settings command, until the other groups have responded to the new settings.
/// Each call to another group holds a reference to this value, and dropping the last reference sends the reply.
struct HeldAnswer {
    answer: Answer,
    /// The groups that have not acknowledged the settings.
    missing: Mutex<BTreeSet<GroupId>>,
    view: Arc<SharedView>,
    /// The first error with which one of those groups definitely rejected the call.
    refusal: Mutex<Option<ExecuteError>>,
    done: Mutex<Option<OnOutput>>,
}

impl Drop for HeldAnswer {
    fn drop(&mut self) {
        // A group that has been removed since the change was made serves no client, and needs no settings.
        let view = self.view.get();
        let remaining = self.missing.get_mut().iter().filter(|it| !view.controller.has_left(**it));
        let missing: Vec<_> = remaining.map(ToString::to_string).collect();

        let answer = if missing.is_empty() || NodeMistake::DropsErrorsOfSettings.is_made() {
            self.answer.clone()
        } else {
            let explanation = self.refusal.get_mut().as_ref().map_or_else(String::new, |refusal| {
                format!(". Passing the change on has failed: {refusal}").replace(['\r', '\n'], " ")
            });
            let error = format!(
                "-UNKNOWNRESULT the change is made, but may not hold yet in {}; see `oarlock health`, and \
                 send the command again until it succeeds{explanation}\r\n",
                missing.join(" and ")
            );
            Answer::Reply(error.as_str().into())
        };
        if let Some(done) = self.done.get_mut().take() {
            done(ShardOutput::Broadcast { owned: SlotSet::default(), answer });
        }
    }
}

impl GroupClients {
    /// If `output` is the result of a settings command, sends the settings to the other groups before calling `done`.
    /// The output that `done` receives does not contain the settings.
    pub(super) fn finish_change_of_settings(
        &self,
        output: ShardOutput,
        done: impl FnOnce(ShardOutput) + Send + 'static,
    ) {
        match output {
            ShardOutput::ConfiguredFor { groups, answer, settings } => {
                self.spread_settings(groups, settings, answer, done);
            }
            other => done(other),
        }
    }

    /// Sends `settings` to the other `groups`, and then calls `done` with the `answer` of group 1.
    fn spread_settings(
        &self,
        groups: Vec<GroupId>,
        settings: Settings,
        answer: Answer,
        done: impl FnOnce(ShardOutput) + Send + 'static,
    ) {
        let missing = Mutex::new(groups.iter().copied().collect());
        let done: Mutex<Option<OnOutput>> = Mutex::new(Some(Box::new(done)));
        let view = Arc::clone(&self.view);
        let held = Arc::new(HeldAnswer { answer, missing, view, refusal: Mutex::default(), done });

        let command = ShardCommand::AdoptSettings(settings);
        for group in groups {
            let held = Arc::clone(&held);
            self.call(group, &command, move |result| match result {
                Ok(ShardOutput::Progress(_)) => _ = held.missing.lock().remove(&group),
                Err(error) if !error.may_have_taken_effect() => {
                    held.refusal.lock().get_or_insert(error);
                }
                Ok(_) | Err(_) => {}
            });
        }
    }
}

impl LocalGroups {
    /// Whether the settings of `group` are known to be at least as recent as those of this node's replica of group 1.
    pub(super) fn has_settings_of_first(&self, group: GroupId) -> bool {
        let changes = self.figures(group).map_or(0, |figures| figures.settings_changes);
        changes >= self.first_client.settings_changes()
    }

    /// Passes the settings on to `group` if it has missed a change. Does not wait.
    pub(super) fn catch_up_settings(&self, group: GroupId) {
        if !self.has_settings_of_first(group) {
            self.clients.call(
                group,
                &ShardCommand::AdoptSettings(self.first_client.settings()),
                drop,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::single_node::{SingleNode, WAIT_TIMEOUT};

    /// A retry gets the stored result of its first attempt, which lists the groups of that time.
    #[virtual_time::test]
    fn a_change_need_not_reach_a_removed_group_but_must_reach_one_that_is_not_known_yet() {
        let single = SingleNode::with_two_groups();
        let clients = &single.groups().clients;
        clients.view.update(|view| Arc::make_mut(&mut view.controller).last_group = 3);

        let reply_for = |groups: [u64; 2]| {
            let output = ShardOutput::ConfiguredFor {
                groups: groups.map(GroupId).into(),
                answer: Answer::Reply("+OK\r\n".into()),
                settings: Settings::default(),
            };
            let (sender, result) = crossbeam_channel::bounded(1);
            clients.finish_change_of_settings(output, move |output| sender.send(output).unwrap());
            match result.recv_timeout(WAIT_TIMEOUT).unwrap() {
                ShardOutput::Broadcast { answer: Answer::Reply(reply), .. } => {
                    String::from_utf8(reply.to_vec()).unwrap()
                }
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(reply_for([2, 3]), "+OK\r\n");
        let error = reply_for([3, 4]);
        assert!(error.contains("may not hold yet in group 4;"), "{error}");
    }
}
