//! Changes a setting back and forth, and checks that each change applies in every group once it is
//! acknowledged.
//!
//! The setting is `maxmemory`, because any write shows whether a low limit is in force. The limit is low only briefly,
//! because it also makes the writes of other workloads fail.

use super::maxmemory::{Limit, NO_EVICTION};
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Clients, Outcome, TAGS};
use crate::nodes::world::{World, name_of};

pub(super) fn run(world: &'static World) {
    let mut clients = Clients::new(world);
    while world.has_faults() {
        let limit = Limit::set(world, NO_EVICTION, 1);
        (0..2).for_each(|_| check(world, &mut clients, true));
        limit.lift_and_then(|| (0..2).for_each(|_| check(world, &mut clients, false)));
        world.pause(millis(500)..secs(3));
    }
}

fn check(world: &World, clients: &mut Clients, is_limited: bool) {
    let key = format!("{}limited", world.pick(&TAGS));
    let client = clients.any();
    // Write twice. A group without any data is not above the limit, so it may accept the first write.
    let outcomes = [(); 2].map(|()| client.ask(&format!("APPEND {key} v")));
    let holds = if is_limited {
        !outcomes.iter().all(Outcome::is_done)
    } else {
        !outcomes.iter().any(Outcome::is_above_maxmemory)
    };
    world.require(Invariant::SettingsHoldEverywhere, holds, || {
        let limit = if is_limited { "a limit of one byte" } else { "no limit" };
        format!("with {limit}, {} has answered {outcomes:?} for {key}", name_of(client.node))
    });
}
