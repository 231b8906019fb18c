//! Takes the cached keys and the channels with messages away from the restricted user, and gives them back, as an
//! operator who corrects a wrong rule does. The workloads that use those keys and channels check that they miss nothing.
//!
//! Each round also lends the user a new key, and tries it right after the revocation. A gateway has not heard of that
//! change yet, so only a node can refuse the write.

use std::time::Duration;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, PERMANENT_RULES, RESTRICTED_USER, REVOCABLE_RULES};
use crate::nodes::excuse::Excuse;
use crate::nodes::plan::is_restricted_gateway;
use crate::nodes::world::{World, name_of, note};

/// A node or a gateway judges some commands by its own copy of the users, which is this old at most.
const USERS_AGE_MAX: Duration = secs(2);

pub(super) fn run(world: &'static World) {
    let gateway = world.plan.gateways.first().copied().filter(|&it| is_restricted_gateway(it));
    let mut writer = gateway.map(|gateway| Client::victim(world, gateway, Excuse::TakenPermission));
    let change = |rules: &str| {
        let outcome = Client::new(world, world.any_node())
            .ask(&format!("ACL SETUSER {RESTRICTED_USER} {rules}"));
        note(format_args!("the change to {rules} has got {outcome:?}"));
        outcome.is_done()
    };

    for number in (0..).take_while(|_| world.has_faults()) {
        // A grant of unknown result could take effect after the revocation.
        let key = format!("lent.{number}");
        let is_lent = change(&format!("~{key}"));
        world.pause_during_faults(millis(500)..secs(4));
        let set = format!("SET {key} v");
        let had_access =
            is_lent && writer.as_mut().is_some_and(|writer| writer.ask(&set).is_done());

        let is_without_rights = world.begin_excuse(Excuse::TakenPermission);
        let is_revoked = change(&format!("resetkeys resetchannels {PERMANENT_RULES}"));
        if let Some(writer) = writer.as_mut().filter(|_| had_access && is_revoked) {
            world.count(Counter::RightsTaken);
            world.require(Invariant::TakenRightsAreGone, !writer.ask(&set).is_done(), || {
                format!("{} has written {key} after its user lost that key", name_of(writer.node))
            });
        }
        world.pause(millis(10)..secs(3));

        // Otherwise the user may stay without its rights, or lose them later.
        if change(REVOCABLE_RULES) && is_revoked {
            is_without_rights.end_in(USERS_AGE_MAX);
        }
    }
}
