//! The events of the shards simulation, and remote calls over the engine's network.
//!
//! An actor has one call or one sleep pending at a time, and is woken exactly once for it.

use std::time::Duration;

use oarlock_shards::GroupId;
use oarlock_shards::rules::{Command, ControllerCommand, ControllerOutput, Output, Request};
use oarlock_sync::random::SplitMix64;

use crate::engine::Engine;
use crate::engine::network::NetworkConfig;
use crate::engine::random::{micros, millis};
use crate::queues::model::ActionId;

/// A caller waits for a reply at most this long.
const CALL_TIMEOUT: Duration = millis(100);

/// A client of the groups and of the controller.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Actor {
    Administrator,
    Clerk(usize),
    Migrator(usize),
    /// One of the migrations that a migrator runs side by side.
    Migration {
        migrator: usize,
        migration: usize,
    },
}

/// Identifies a clerk's operation for the oracle, whichever request ids the clerk has used for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OperationId {
    pub(super) clerk: usize,
    pub(super) number: u64,
    /// What the operation does to a job queue, if it is about one.
    pub(super) action: Option<ActionId>,
}

#[derive(Clone, Debug)]
pub(crate) enum RpcRequest {
    /// With the operation's id if a clerk sends it.
    Group(GroupId, Command, Option<OperationId>),
    Controller(ControllerCommand),
}

/// Why an actor takes its next step.
#[derive(Debug)]
pub(crate) enum Wakeup {
    GroupReply(Output),
    ControllerReply(ControllerOutput),
    /// The callee had no leader, so the call had no effect.
    NoLeader,
    /// The call may or may not have taken effect.
    TimedOut,
    SleepEnded,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// A request arrives. `reply_to` is `None` if its caller does not wait for this copy.
    Request {
        request: RpcRequest,
        reply_to: Option<Actor>,
    },
    Wakeup(Actor, Wakeup),
    /// A fault happens or, after healing, the run looks whether all migrations are done.
    Tick,
    /// The leaders of the groups advance their clocks.
    ClockTick,
}

/// A network on which 1 % to 30 % of all messages go wrong in one way or another.
pub(super) fn random_network(random: &mut SplitMix64) -> NetworkConfig {
    let faulty_permille = random.pick(&[10, 50, 150, 300]);
    NetworkConfig {
        lost_permille: faulty_permille / 4,
        duplicated_permille: faulty_permille / 2,
        slow_permille: faulty_permille / 4,
        slow_delay_max: millis(random.pick(&[200, 3000, 3000])),
        delay_max: millis(4),
        ..NetworkConfig::default()
    }
}

impl Engine<Event> {
    /// Wakes `actor` after a random time below `duration_max`.
    pub(super) fn sleep(&mut self, actor: Actor, duration_max: Duration) {
        self.schedule_within(micros(1)..duration_max, Event::Wakeup(actor, Wakeup::SleepEnded));
    }

    /// Sends `request`. The caller is woken by the reply to its first copy, or by a time-out.
    pub(super) fn call(&mut self, caller: Actor, request: RpcRequest) {
        let copies = self.draw_copies();
        // A clerk concludes from a rejection that its write had no effect. So a write is duplicated
        // only as real networks do it: when the caller gets no reply.
        let is_write =
            matches!(request, RpcRequest::Group(_, Command::Request(Request::Write(..)), _));
        let may_get_reply = !(is_write && copies > 1);

        let mut will_get_reply = false;
        for copy in 0..copies {
            let delay = self.draw_delay();
            let is_awaited = copy == 0 && may_get_reply && delay < CALL_TIMEOUT;
            will_get_reply |= is_awaited;
            let reply_to = is_awaited.then_some(caller);
            self.schedule(delay, Event::Request { request: request.clone(), reply_to });
        }
        if !will_get_reply {
            self.time_out(caller);
        }
    }

    /// Sends `reply` to `caller`, which times out if the reply is lost or late.
    pub(super) fn reply(&mut self, caller: Actor, reply: Wakeup) {
        let is_lost = self.draw_copies() == 0;
        let delay = self.draw_delay();
        if is_lost || delay >= CALL_TIMEOUT {
            self.time_out(caller);
        } else {
            self.schedule(delay, Event::Wakeup(caller, reply));
        }
    }

    /// The time-out is random, so that a retry sometimes overtakes the request that it repeats.
    fn time_out(&mut self, caller: Actor) {
        self.schedule_within(micros(1)..CALL_TIMEOUT, Event::Wakeup(caller, Wakeup::TimedOut));
    }
}
