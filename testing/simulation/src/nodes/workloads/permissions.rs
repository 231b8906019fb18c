//! Revokes some permissions of the restricted ACL user and then grants them again, like an operator who corrects a
//! wrong rule. The permissions cover the pub/sub channels and the keys that clients cache. The workloads that use those
//! channels and keys check that they miss no message or invalidation.
//!
//! Each iteration also grants the user access to a new key, and tries to write that key right after the revocation. A
//! gateway has not learned of the revocation by then, so the node behind it must refuse the write.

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
            .change_settings(&format!("ACL SETUSER {RESTRICTED_USER} {rules}"));
        note(format_args!("the change to {rules} has got {outcome:?}"));
        outcome.is_done()
    };

    for number in (0..).take_while(|_| world.has_faults()) {
        // Use a new key in each iteration. If a grant has an unknown outcome, it could take effect after the
        // revocation, and would then disturb later checks of the same key.
        let key = format!("lent.{number}");
        let is_lent = change(&format!("~{key}"));
        world.pause_during_faults(millis(500)..secs(4));
        let set = format!("SET {key} v");
        let had_access =
            is_lent && writer.as_mut().is_some_and(|writer| writer.ask(&set).is_done());

        let lacks_permissions = world.begin_excuse(Excuse::TakenPermission);
        let is_revoked = change(&format!("resetkeys resetchannels {PERMANENT_RULES}"));
        if let Some(writer) = writer.as_mut().filter(|_| had_access && is_revoked) {
            world.count(Counter::PermissionsRevoked);
            world.require(Invariant::TakenRightsAreGone, !writer.ask(&set).is_done(), || {
                format!("{} has written {key} after its user lost that key", name_of(writer.node))
            });
        }
        world.pause(millis(10)..secs(3));

        // Stop tolerating permission errors in other workloads only if both the revocation and the new grant were
        // acknowledged. Otherwise the user may still lack its permissions, or may lose them later.
        if change(REVOCABLE_RULES) && is_revoked {
            lacks_permissions.end_in(USERS_AGE_MAX);
        }
    }
}
