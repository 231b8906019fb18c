//! Revokes the restricted user's access to the cached keys and the pub/sub channels, and then
//! grants it again, like an operator who corrects a wrong rule. The workloads that use those keys
//! and channels check that they miss nothing.
//!
//! Each round also grants the user a new key, and tries to write it right after the revocation. A
//! gateway has not learned of the revocation yet, so only a node can refuse the write.

use std::time::Duration;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, PERMANENT_RULES, RESTRICTED_USER, REVOCABLE_RULES};
use crate::nodes::excuse::Excuse;
use crate::nodes::plan::is_restricted_gateway;
use crate::nodes::world::{World, name_of, note};

/// A node or gateway authorises some commands with its own copy of the ACL, which is at most this
/// stale.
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
        // A grant with an unknown outcome could take effect after the revocation.
        let key = format!("lent.{number}");
        let is_lent = change(&format!("~{key}"));
        world.pause_during_faults(millis(500)..secs(4));
        let set = format!("SET {key} v");
        let had_access =
            is_lent && writer.as_mut().is_some_and(|writer| writer.ask(&set).is_done());

        let lacks_permissions = world.begin_excuse(Excuse::TakenPermission);
        let is_revoked = change(&format!("resetkeys resetchannels {PERMANENT_RULES}"));
        if let Some(writer) = writer.as_mut().filter(|_| had_access && is_revoked) {
            world.count(Counter::RightsTaken);
            world.require(Invariant::TakenRightsAreGone, !writer.ask(&set).is_done(), || {
                format!("{} has written {key} after its user lost that key", name_of(writer.node))
            });
        }
        world.pause(millis(10)..secs(3));

        // End the excuse only if both changes were acknowledged. Otherwise the user may still lack
        // its permissions, or lose them later.
        if change(REVOCABLE_RULES) && is_revoked {
            lacks_permissions.end_in(USERS_AGE_MAX);
        }
    }
}
