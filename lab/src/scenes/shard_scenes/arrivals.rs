//! Scenes in which a group loses its leader while a shard arrives.

use std::time::Duration;

use super::theatre::{HANDOVER, ShardTheatre, VALUE_BYTES};
use crate::harness::{ShardCluster, Shards, StoredShards};
use crate::net::Leg;
use crate::rt::{self, sleep};
use crate::scenes::stage::{SETTLE_TIME, leader_of, wait_until};
use crate::shards::{GroupId, SHARDS};
use crate::simulated::Simulated;
use crate::suites::lab_2022::{A, B, Data};
use crate::suites::{ELECTION_TIMEOUT, lab_2022, lab_2025};

/// Isolates the leader of `group`, calls `begin` to start a shard migration, and then crashes that
/// leader. The isolated leader can receive the shards, but cannot commit them.
fn lose_uncommitted(
    simulated: &Simulated,
    cluster: &ShardCluster,
    group: GroupId,
    begin: impl FnOnce(),
) {
    let servers = cluster.group(group);
    let leader = leader_of(simulated, &servers);
    servers.disconnect_each(0..servers.n);
    begin();
    sleep(HANDOVER);

    servers.crash1(leader);
    servers.connect_all();
    cluster.set_hint(
        "a leader got a shard and crashed before it could commit it: a group may acknowledge a \
         shard only after it has applied it, and a sender must try each server until one answers",
    );
}

/// Fills group A with keys, crashes it, and joins group B. Group B is then waiting for shards that
/// A cannot send. Returns the keys.
fn await_shards(lab: &lab_2022::Lab) -> Data<'_> {
    lab.admin().join(&[A]);
    let data = Data::put(lab, SHARDS, VALUE_BYTES);
    lab.crash_group(A);
    lab.admin().join(&[B]);
    sleep(ELECTION_TIMEOUT);
    data
}

/// Shards arrive at a leader that cannot reach its followers, and that then crashes.
///
/// Finds a group that acknowledges a shard before it is committed.
pub fn uncommitted_shard_4b(theatre: ShardTheatre<Shards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab =
        &lab_2022::Lab::new(service, "(4B, scene): a shard that is not committed", true, None);
    let mut data = await_shards(lab);
    lose_uncommitted(&simulated, lab, B, || lab.start_group(A));
    data.check_all();
    lab.end();
}

/// A leader commits the shards that arrive, and crashes before its followers learn of the commit.
/// The group then leaves the configuration. So clerks send it no requests, which would have made
/// the new leader commit the earlier entries.
///
/// Finds a new leader that commits no entry of its own term.
pub fn idle_new_leader_4b(theatre: ShardTheatre<Shards>) {
    /// More than a heartbeat takes, and less than an election time-out.
    const REPLICATION: Duration = Duration::from_millis(150);
    let ShardTheatre { service, simulated } = theatre;
    let lab =
        &lab_2022::Lab::new(service, "(4B, scene): a new leader without requests", true, None);
    let mut data = await_shards(lab);

    let position = leader_of(&simulated, &lab.group(B));
    let leader = lab.servers_of(B).start + position;
    for follower in lab.servers_of(B) {
        simulated.network.set_holding((leader, follower, Leg::Reply), true);
    }
    let before = simulated.state(leader).last_index();
    lab.start_group(A);
    wait_until(HANDOVER, || simulated.state(leader).last_index() > before);
    sleep(REPLICATION);

    lab.group(B).disconnect(position);
    simulated.network.release(|_| true);
    sleep(SETTLE_TIME);
    lab.group(B).crash1(position);

    lab.admin().leave(&[B]);
    lab.set_hint(
        "a group got a new leader during a move: a leader commits older entries only together \
         with one of its own term, so it must append one (section 8). Other groups must also find \
         the new leader",
    );
    data.check_all();
    lab.end();
}

/// A controller installs shards at a leader that cannot reach its followers, and that then crashes.
///
/// Finds a group that acknowledges a shard before it is committed.
pub fn uncommitted_shard_5a(theatre: ShardTheatre<StoredShards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &lab_2025::Lab::new(service, "(5A, scene): a shard that is not committed", true);
    let group = lab.new_group();
    rt::scope(|scope| {
        lose_uncommitted(&simulated, lab, group, || _ = scope.spawn(|| lab.toggle(group)));
    });
    lab.check_all();
    lab.end();
}
