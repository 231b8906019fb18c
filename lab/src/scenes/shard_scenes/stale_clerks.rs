//! Scenes in which clerks with an old configuration call a group while its shards move.

use super::theatre::{ShardTheatre, join_with_late_replies, leading_server, release_after};
use crate::harness::{Shards, StoredShards};
use crate::net::Leg;
use crate::rt::{self, sleep};
use crate::scenes::stage::SETTLE_TIME;
use crate::shards::{SHARDS, shard_of};
use crate::suites::lab_2022::{A, B, keys_of};
use crate::suites::lab_2025::FIRST;
use crate::suites::{ELECTION_TIMEOUT, lab_2022, lab_2025};
use crate::trace;

/// Returns one clerk for each shard. The clerk at index `i` has put `value` under the key `i`, and
/// so has cached the current configuration.
fn clerks_after_put<'a>(lab: &'a lab_2022::Lab, value: &str) -> Vec<lab_2022::Client<'a>> {
    let after_put = |key: usize| {
        let mut clerk = lab.client();
        clerk.put(&key.to_string(), value);
        clerk
    };
    (0..SHARDS).map(after_put).collect()
}

/// Shards have arrived at their new group, and the old group has not learned of that. New clerks
/// write at the new group, and clerks with the old configuration then read.
///
/// Finds a group that answers gets for a shard until it has deleted that shard.
pub fn stale_clerk_4b(theatre: ShardTheatre<Shards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &lab_2022::Lab::new(service, "(4B, scene): gets at the old group", true, None);
    lab.admin().join(&[A]);
    let readers = clerks_after_put(lab, "old");

    join_with_late_replies(&simulated, lab, A, B);
    lab.set_hint(
        "a clerk with an old configuration read at a shard's old group, after a write at the new \
         one: a group must refuse gets too, as soon as it applies the configuration that takes \
         the shard away",
    );
    release_after(&simulated, ELECTION_TIMEOUT, || {
        rt::scope(|scope| {
            for (key, mut reader) in readers.into_iter().enumerate() {
                scope.spawn(move || {
                    lab.client().put(&key.to_string(), "new");
                    reader.check(&key.to_string(), "new");
                });
            }
        });
    });
    lab.end();
}

/// Clerks append while the migration of their shards is blocked, because group B is down. Group B
/// is the destination of the migration in the first round, and the source in the second. Group A
/// refuses the appends, and the clerks repeat them.
///
/// Finds a group that records a request in its deduplication table although it has refused that
/// request.
pub fn refused_append_4b(theatre: ShardTheatre<Shards>) {
    let lab = &lab_2022::Lab::new(theatre.service, "(4B, scene): refused appends", true, None);
    let mut admin = lab.admin();
    admin.join(&[A]);
    let mut clerks = clerks_after_put(lab, "put");

    lab.crash_group(B);
    let moving = keys_of(&admin.join(&[B]).query(None), B);
    append_until_restart(lab, &mut clerks, &moving, "put", " joins");

    lab.crash_group(B);
    admin.leave(&[B]);
    append_until_restart(lab, &mut clerks, &moving, "put joins", " leaves");
    lab.end();
}

/// Lets the clerks of `keys` append `suffix` to `value`, restarts group B, and checks the keys.
fn append_until_restart(
    lab: &lab_2022::Lab,
    clerks: &mut [lab_2022::Client<'_>],
    keys: &[usize],
    value: &str,
    suffix: &str,
) {
    sleep(SETTLE_TIME);
    rt::scope(|scope| {
        let chosen = clerks.iter_mut().enumerate().filter(|(key, _)| keys.contains(key));
        let appends: Vec<_> = chosen
            .map(|(key, clerk)| scope.spawn(move || clerk.append(&key.to_string(), suffix)))
            .collect();
        sleep(SETTLE_TIME);

        lab.set_hint(if appends.iter().any(rt::JoinHandle::is_finished) {
            "an append was acknowledged while its shard was being moved: check that the shard is \
             served when you apply a request"
        } else {
            "an append was refused while its shard was being moved, and then retried: record a \
             request as done only if it has taken effect"
        });
        lab.start_group(B);
    });

    for &key in keys {
        clerks[key].check(&key.to_string(), &format!("{value}{suffix}"));
    }
}

/// Puts to a group are delayed, while the group's shards migrate to a second group and then start
/// to migrate back. The puts arrive when a shard has been installed at the first group again, but
/// is still frozen at the second. The configuration change has not finished, so new clerks still
/// send their gets to the second group.
///
/// Finds a group that answers gets for a frozen shard, and so returns stale values.
pub fn stale_clerk_5a(theatre: ShardTheatre<StoredShards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &lab_2025::Lab::new(service, "(5A, scene): gets of a frozen shard", true);
    let network = &simulated.network;
    let group = lab.new_group();
    let joined = lab.toggled(&lab.query(), group);
    let keys = (0..SHARDS).map(|digit| format!("{digit}late"));
    let moving = keys.filter(|key| joined.owners[shard_of(key)] == group);
    let leader = leading_server(&simulated, lab, FIRST);

    rt::scope(|scope| {
        trace!("TEST", "the second put of each new clerk to S{leader} is held");
        for key in moving {
            let mut writer = lab.client();
            writer.put_uncontended(&key, "old", 0);
            network.set_holding((writer.party, leader, Leg::Request), true);
            scope.spawn(move || {
                writer.put_uncontended(&key, "new", 1);
                lab.client().check_key(&key, "new", 2);
            });
        }
        lab.toggle(group);
        network.stop_holding();

        let controller = lab.new_client();
        trace!("TEST", "the replies of S{leader} to the next controller are held");
        network.set_holding((controller, leader, Leg::Reply), true);
        scope.spawn(move || lab.toggle_as(controller, group));
        sleep(SETTLE_TIME);

        lab.set_hint(
            "a clerk with an old configuration put a key at the group that had just installed its \
             shard, and another clerk read at the other group: a frozen shard must refuse gets too",
        );
        trace!("TEST", "the held puts arrive");
        network.release(|(_, _, leg)| leg == Leg::Request);
        release_after(&simulated, ELECTION_TIMEOUT, || sleep(SETTLE_TIME));
    });
    lab.end();
}
