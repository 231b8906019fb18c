//! Gives the restricted gateway's user a key, takes it away at a node, and at once tries it at the gateway. The gateway has
//! not heard of that change yet, so only a node can refuse the write.

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::Client;
use crate::nodes::machines::GATEWAY_USER;
use crate::nodes::plan::RESTRICTED_GATEWAY;
use crate::nodes::world::World;

pub(super) fn run(world: &'static World) {
    let mut writer = Client::new(world, RESTRICTED_GATEWAY);
    let change = |rules: &str| {
        let mut admin = Client::new(world, world.any_node());
        admin.ask(&format!("ACL SETUSER {GATEWAY_USER} {rules}")).is_done()
    };

    for number in (0..).take_while(|_| world.has_faults()) {
        // A grant of unknown result could take effect after the revocation.
        let key = format!("lent.{number}");
        let is_lent = change(&format!("~{key}"));
        world.pause(millis(10)..secs(1));
        if is_lent && writer.ask(&format!("SET {key} v")).is_done() && change("resetkeys ~{*") {
            world.count(Counter::RightsTaken);
            let outcome = writer.ask(&format!("SET {key} v"));
            world.require(Invariant::TakenRightsAreGone, !outcome.is_done(), || {
                format!("the gateway has written {key} after its user lost that key")
            });
        }
    }
}
