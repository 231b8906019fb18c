//! The administrator runs `oarlock group` and `oarlock member` commands at random, without checking
//! whether the nodes are healthy. Once the faults have ended, it only removes and replaces broken
//! nodes.

use std::ops::Range;
use std::time::Duration;

use oarlock_raft::{Change, ChangeError, ChangeState, PeerId};
use oarlock_shards::node::{FIRST, GroupChange};
use oarlock_shards::rules::{Action, ShardRequest};

use crate::engine::counters::Counter;
use crate::engine::random::{Draw, millis, secs};
use crate::placement::config::SHARDS;
use crate::placement::event::Event;
use crate::placement::node::Fate;
use crate::placement::world::World;

const POLL_INTERVAL: Range<Duration> = millis(50)..millis(400);
/// After this time, the administrator abandons a membership change and moves on to the next.
const CHANGE_TIMEOUT: Duration = secs(8);
const CANCEL_DELAY: Range<Duration> = millis(1)..millis(900);

const NODES_MIN: usize = 3;
const NODES_MAX: usize = 6;
const GROUPS_MAX: usize = 5;
/// The share of commands that change the membership.
const NODE_COMMAND_PERMILLE: u64 = 300;

impl World {
    pub(in crate::placement) fn on_administrator_wakes(&mut self) {
        if self.engine.healed {
            return;
        }
        let interval_max = self.config.command_interval_max;
        self.engine.schedule_within(interval_max / 10..interval_max, Event::AdministratorWakes);

        let is_sharded = self.records.controller.groups().len() > 1;
        if is_sharded && self.engine.random.permille(NODE_COMMAND_PERMILLE) {
            if self.administrator.change.is_none() {
                let change = self.choose_repair().unwrap_or_else(|| self.choose_node_change());
                self.begin_node_change(change);
            }
            return;
        }

        let change = self.choose_group_change();
        self.change_groups(change);
        if self.engine.random.permille(self.config.cancel_permille) {
            self.engine.schedule_within(CANCEL_DELAY, Event::AdministratorCancels);
        }
    }

    pub(in crate::placement) fn on_administrator_cancels(&mut self) {
        if !self.engine.healed {
            self.change_groups(GroupChange::Cancel);
        }
    }

    /// Sometimes cancels a slot migration at the last possible moment. This is called when the migrator on `node`,
    /// which drives the migration, is about to report its completion to the controller.
    pub(super) fn cancel_at_last_moment(&mut self, node: PeerId) {
        if !self.engine.healed && self.engine.random.permille(self.config.cancel_permille / 2) {
            self.change_groups_at(node, GroupChange::Cancel);
        }
    }

    fn choose_group_change(&mut self) -> GroupChange {
        let settled = &self.records.controller.placement.settled;
        let groups: Vec<_> = settled.groups().keys().copied().collect();
        let random = &mut self.engine.random;
        let group = groups[random.index(groups.len())];
        let counts = [Some(1), Some(3), Some(3), Some(3), None];

        match random.below(10) {
            0..4 if groups.len() < GROUPS_MAX - 1 => GroupChange::Add(random.pick(&[1, 1, 2])),
            0..5 if group != FIRST => GroupChange::Remove(group),
            5..7 if groups.len() > 1 => {
                let start = random.below(SHARDS.into()) as u16;
                let len = 1 + random.below((SHARDS - start).into()) as u16;
                GroupChange::Move(start..start + len, group)
            }
            7 if groups.len() > 1 => GroupChange::Cancel,
            _ => GroupChange::Replicas(random.pick(&counts)),
        }
    }

    fn change_groups(&mut self, change: GroupChange) {
        let voters = self.voters();
        let node = self.pick(&voters).expect("the first group has voters");
        self.change_groups_at(node, change);
    }

    fn change_groups_at(&mut self, node: PeerId, change: GroupChange) {
        let settled = self.records.controller.placement.settled.num();
        self.engine.record("ADMIN", &[node.0, settled], format_args!("{change:?} at S{node}"));
        self.tell_controller(node, ShardRequest::from_change(settled, change));
    }

    /// The voters that are not being drained.
    fn hosts(&self) -> Vec<PeerId> {
        let mut hosts = self.voters();
        hosts.retain(|node| !self.records.controller.desired().leaving.contains(node));
        hosts
    }

    fn choose_node_change(&mut self) -> Change {
        let hosts = self.hosts();
        let old = self.pick(&hosts);
        let (adds, removes) = match self.engine.random.below(5) {
            0..2 if hosts.len() < NODES_MAX => (true, false),
            0..4 if hosts.len() > NODES_MIN => (false, true),
            _ => (true, true),
        };
        self.node_change(adds, old.filter(|_| removes))
    }

    /// Chooses a membership change that cleans up after the faults. It removes a learner that an abandoned change has
    /// left behind or, if there is none, a broken node.
    fn choose_repair(&mut self) -> Option<Change> {
        if let Some(learner) = self.records.groups[&FIRST].members.learners().first() {
            return Some(Change::default().removing(*learner));
        }
        let hosts = self.hosts();
        let broken: Vec<_> =
            hosts.iter().copied().filter(|it| self.nodes[it].fate != Fate::Healthy).collect();
        let old = self.pick(&broken)?;
        let adds = hosts.len() <= NODES_MIN || self.engine.random.permille(500);
        Some(self.node_change(adds, Some(old)))
    }

    fn node_change(&mut self, adds: bool, old: Option<PeerId>) -> Change {
        let add = adds.then(|| (self.add_node(), String::new()));
        Change {
            add: add.into_iter().collect(),
            remove: old.into_iter().collect(),
            ..Change::default()
        }
    }

    fn begin_node_change(&mut self, change: Change) {
        let text = format_args!("adds {:?}, removes {:?}", change.add.keys(), change.remove);
        self.engine.record("ADMIN", &[change.add.len() as u64, change.remove.len() as u64], text);
        self.administrator.change = Some((change, self.engine.now + CHANGE_TIMEOUT));
    }

    pub(in crate::placement) fn on_administrator_polls(&mut self) {
        self.engine.schedule_within(POLL_INTERVAL, Event::AdministratorPolls);
        let Some((change, until)) = self.administrator.change.take() else {
            if self.administrator.only_repairs
                && let Some(change) = self.choose_repair()
            {
                self.begin_node_change(change);
            }
            return;
        };

        let leaders = self.leaders(FIRST);
        let state = self.pick(&leaders).and_then(|leader| self.pursue_node_change(leader, &change));
        let counter = match state {
            Some(Ok(ChangeState::Done(_))) => Counter::Changes,
            _ if self.engine.now >= until => Counter::ChangesAbandoned,
            _ => return self.administrator.change = Some((change, until)),
        };
        self.engine.record("ADMIN", &[counter as u64], format_args!("{counter:?}: {state:?}"));
        self.engine.count(counter);
    }

    /// Advances the membership change `change` by one step at the node `leader`, as a real node does for
    /// `oarlock member`. The change is made in group 1, which holds the cluster's membership. Returns `None` while it
    /// must wait for the other groups to move their replicas.
    fn pursue_node_change(
        &mut self,
        leader: PeerId,
        change: &Change,
    ) -> Option<Result<ChangeState, ChangeError>> {
        let node = &self.nodes[&leader];
        let first = node.replica(FIRST).filter(|_| node.is_current())?.run;
        let cluster_view = self.cluster_view(leader)?;
        let input = cluster_view.input();

        let before_drain = match input.before_drain(change) {
            Ok(before_drain) => before_drain,
            Err(error) => return Some(Err(error)),
        };
        if before_drain.is_none() && !change.add.is_empty() {
            self.records.replaced.extend(&change.remove);
        }
        let next = before_drain.as_ref().unwrap_or(change);
        let state = self.step_peer(first, |peer, now| peer.pursue_change(next, now))?;
        if !matches!(state, Ok(ChangeState::Done(_))) {
            return Some(state);
        }
        if before_drain.is_none() {
            return input.have_groups_followed().then_some(state);
        }

        let step = match input.begin_drain(change) {
            Ok(step) => step?,
            Err(error) => return Some(Err(error)),
        };
        let request = ShardRequest::from_action(input.controller, &Action::Steer(step))?;
        self.tell_controller(leader, request);
        None
    }
}
