//! The administrator makes groups join and leave and moves shards, without waiting for migrations.

use std::time::Duration;

use oarlock_shards::rules::{ControllerCommand, Numbering};
use oarlock_shards::{Change, Config, GroupId};
use oarlock_sync::random::SplitMix64;

use super::rpc::{Actor, Event, RpcRequest, Wakeup};
use crate::engine::Engine;
use crate::engine::random::{Draw, millis};

/// The longest pause between two changes.
const CHANGE_INTERVAL_MAX: Duration = millis(700);
/// The longest pause before a change that got no answer is sent again.
const RETRY_DELAY_MAX: Duration = millis(50);
/// The share of the other eligible groups that join or leave together with the chosen one.
const TOGETHER_PERMILLE: u64 = 200;
/// The share of changes to a member group that move one shard to it. In the others it leaves.
const MOVE_PERMILLE: u64 = 300;

pub(super) struct Administrator {
    group_count: u64,
    numbering: Numbering,
    /// The controller's newest configuration, once the pending change is made.
    pub(super) expected_config: Config,
    pending: Option<ControllerCommand>,
}

impl Administrator {
    pub(super) fn new(group_count: u64, initial: Config) -> Self {
        Self { group_count, numbering: Numbering::new(0), expected_config: initial, pending: None }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    /// Repeats the pending change until it is answered. Begins new changes until the run is healed.
    pub(super) fn step(&mut self, wakeup: &Wakeup, engine: &mut Engine<Event>) {
        match wakeup {
            Wakeup::ControllerReply(_) => {
                self.pending = None;
                engine.sleep(Actor::Administrator, CHANGE_INTERVAL_MAX);
            }
            Wakeup::SleepEnded => {
                if self.pending.is_none() && !engine.healed {
                    let change = self.random_change(&mut engine.random);
                    self.expected_config =
                        self.expected_config.changed(&change).expect("the change is valid");
                    self.pending = Some(ControllerCommand::Change(self.numbering.next(0), change));
                }
                if let Some(command) = self.pending.clone() {
                    engine.call(Actor::Administrator, RpcRequest::Controller(command));
                }
            }
            _ => engine.sleep(Actor::Administrator, RETRY_DELAY_MAX),
        }
    }

    fn random_change(&self, random: &mut SplitMix64) -> Change {
        let config = &self.expected_config;
        let is_member = |group: GroupId| config.groups().contains_key(&group);
        let chosen = GroupId(random.below(self.group_count));
        let groups: Vec<GroupId> = (0..self.group_count)
            .map(GroupId)
            .filter(|&group| is_member(group) == is_member(chosen))
            .filter(|&group| group == chosen || random.permille(TOGETHER_PERMILLE))
            .collect();

        if !is_member(chosen) {
            Change::Join(groups.into_iter().map(|group| (group, vec![group.to_string()])).collect())
        } else if random.permille(MOVE_PERMILLE) {
            Change::Move { shard: random.below(config.shards().into()) as u16, to: chosen }
        } else {
            Change::Leave(groups)
        }
    }
}
