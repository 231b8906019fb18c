//! Delivers the steps of a slot migration from the migrator to their groups.
//!
//! A step is sent through this node's client of the group. If that client cannot reach the group's leader, another node
//! *relays* the step through its own client, so a single broken link does not stop a migration. A step may then arrive
//! twice or late, which is harmless.
//!
//! If a step cannot be delivered, its callback is simply dropped. The migrator then sees a call without a reply, and
//! tries the next route.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use oarlock_kvserver::{Level, NodeMistake};
use oarlock_raft::PeerId;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, End, Method, Service, UnknownMethod};
use serde::{Deserialize, Serialize};

use super::local_groups::LocalGroups;
use super::messages::{ShardCommand, ShardOutput};
use crate::config::GroupId;
use crate::group::messages::{Command, Output, Step};
use crate::placement::Move;
use crate::remote::Remote;
use crate::service::Reply;

/// Asks a node to relay a [`StepCall`].
const RELAY: Method = Method::bulk("Moves.Relay");

/// How many other nodes the migrator tries as relays. With one broken link, at least one of any two nodes can still
/// reach both the migrator and the leader.
const RELAYS: usize = 2;

/// One step of a slot migration, addressed to `group`. It also carries the feature level and the settings version that
/// the destination group of the migration must have reached before any step is executed.
#[derive(Serialize, Deserialize)]
struct StepCall {
    group: GroupId,
    slot_move: Move,
    step: Step,
    /// The feature level of group 1 at the migrator's node. It is sent along because a relay's own replica may lag.
    level: Level,
    /// The version of the settings at the migrator's node. Like `level`, it is sent along because a relay's own replica
    /// may lag.
    settings_changes: u64,
}

impl Wire for StepCall {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

impl StepCall {
    /// The call for the encoded [`Command`] that the migrator sends to `group`.
    fn new(groups: &LocalGroups, group: GroupId, command: &[u8]) -> Self {
        let Ok(Command::Step(slot_move, step)) = codec::decode(command) else {
            unreachable!("a migrator sends only steps, and has just encoded this one");
        };
        let settings_changes = groups.first_client.settings_changes();
        Self { group, slot_move, step, level: groups.first.level(), settings_changes }
    }

    /// Whether the move's new group is ready to receive keys from any group.
    ///
    /// The new group must have finished its bootstrap, and this node's client of the group must have been started for
    /// that bootstrap, not for an earlier attempt. The group must also have reached the feature level of group 1. It
    /// can then store the keys of any group, because no group is ever above that level. Groups raise their levels to
    /// that of group 1 automatically.
    ///
    /// Both the new group and the group that executes this step must have the current settings. The settings determine
    /// each group's share of `maxmemory` during the migration.
    fn is_new_group_ready(&self, groups: &LocalGroups) -> bool {
        let Move { num, to, .. } = self.slot_move;
        let view = groups.view.get();
        let is_known = view.controller.placement.configs().any(|config| config.num() >= num);
        let generation =
            groups.clients.others.read().get(&to).map(|client| client.first_generation);
        let is_reached =
            view.replica_set(to).is_none_or(|it| Some(it.first_generation) == generation);

        is_known
            && view.is_open(to)
            && is_reached
            && groups.figures(to).is_some_and(|figures| figures.level >= self.level)
            && [to, self.group].into_iter().all(|group| {
                groups.figures(group).is_some_and(|it| it.settings_changes >= self.settings_changes)
            })
    }

    /// Sends the step to its group, through this node's client of that group. `done` gets the result, encoded like the
    /// reply of a `GroupServer`. If the new group is not ready, `done` is dropped, and the migrator retries.
    fn submit(self, groups: &LocalGroups, done: Completion) {
        if !matches!(self.step, Step::Withdraw) && !self.is_new_group_ready(groups) {
            // A group may not be ready because it lacks the current settings. Its leader cannot get them by itself
            // while it is partitioned from group 1, so send them from here.
            let open = groups.view.get().open_groups();
            for group in [self.slot_move.to, self.group].into_iter().filter(|it| open.contains(it))
            {
                groups.catch_up_settings(group);
            }
            return;
        }

        groups.clients.call(self.group, &ShardCommand::Step(self.slot_move, self.step), |result| {
            if let Ok(ShardOutput::Progress(progress)) = result {
                let reply = Reply::Done(Output::Progress(progress));
                done.complete(codec::encode(&reply).ok());
            }
        });
    }
}

/// The migrator's routes to `group`: first the direct one, then the relays.
pub(super) fn remote_of(groups: &Arc<LocalGroups>, group: GroupId) -> Remote {
    let direct =
        Arc::new(DirectEnd { groups: Arc::clone(groups), group, in_flight: Arc::default() });
    let relay = |nth| Arc::new(RelayEnd { direct: Arc::clone(&direct), nth }) as Arc<dyn End>;

    let mut ends: Vec<Arc<dyn End>> = vec![Arc::clone(&direct) as _];
    ends.extend((0..RELAYS).map(relay));
    Remote::new(ends)
}

/// The direct route, through this node's client of `group`.
struct DirectEnd {
    groups: Arc<LocalGroups>,
    group: GroupId,
    /// The number of its calls that have not completed.
    in_flight: Arc<AtomicUsize>,
}

impl DirectEnd {
    fn hears(&self, node: PeerId) -> bool {
        node == self.groups.me || self.groups.observed.lock().report(node, Instant::now()).is_some()
    }

    /// Whether the direct route is healthy, so that a relay would not help with `call`: no step is outstanding, and the
    /// leaders of the step's group and of the new group are reachable.
    fn is_healthy_for(&self, call: &StepCall) -> bool {
        let hears_leader = |group| self.groups.leader(group).is_some_and(|node| self.hears(node));
        self.in_flight.load(Ordering::SeqCst) == 0
            && hears_leader(call.group)
            && hears_leader(call.slot_move.to)
    }
}

impl End for DirectEnd {
    fn start(&self, _: Method, args: Vec<u8>, done: Completion) {
        let in_flight = Arc::clone(&self.in_flight);
        in_flight.fetch_add(1, Ordering::SeqCst);
        let done = Completion::new(move |reply| {
            in_flight.fetch_sub(1, Ordering::SeqCst);
            done.complete(reply);
        });
        StepCall::new(&self.groups, self.group, &args).submit(&self.groups, done);
    }
}

/// The route that relays a step through another node: the `nth` of the nodes that are reachable. While the direct route
/// is healthy, calls on this route fail on purpose, so that the migrator returns to the direct route.
struct RelayEnd {
    direct: Arc<DirectEnd>,
    nth: usize,
}

impl End for RelayEnd {
    fn start(&self, _: Method, args: Vec<u8>, done: Completion) {
        let DirectEnd { groups, group, .. } = &*self.direct;
        let call = StepCall::new(groups, *group, &args);
        if self.direct.is_healthy_for(&call) || NodeMistake::RelaysNoStep.is_made() {
            return;
        }

        let others = groups.first.replicated().raft().ends().into_iter();
        let mut answering = others.filter(|(node, _)| self.direct.hears(*node));
        if let Some((_, end)) = answering.nth(self.nth) {
            let call =
                codec::encode(&call).expect("a step that fits into an entry fits into a call");
            end.start(RELAY, call, done);
        }
    }
}

/// Relays the steps of other nodes' migrators.
pub(super) struct RelayService {
    pub(super) groups: Arc<LocalGroups>,
}

impl Service for RelayService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != RELAY.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        match codec::decode::<StepCall>(args) {
            Ok(call) => call.submit(&self.groups, reply),
            Err(error) => {
                log::warn!(target: "MOVE", "ignored a migration step that cannot be decoded: {error}");
            }
        }
        Ok(())
    }
}
