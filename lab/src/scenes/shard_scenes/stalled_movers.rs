//! A scene in which a group's *mover* stalls. The mover is the leader's thread that fetches
//! configurations and migrates shards. The scene stalls it inside an RPC, by holding back the
//! request or the reply.

use std::time::Duration;

use super::theatre::{
    ShardTheatre, VALUE_BYTES, join_with_late_query, join_with_late_replies, release_after,
};
use crate::harness::Shards;
use crate::rt::sleep;
use crate::scenes::stage::{SETTLE_TIME, WAIT_MAX, leader_of, make_leader, wait_until};
use crate::shards::{GroupId, SHARDS};
use crate::simulated::Simulated;
use crate::suites::lab_2022::{A, B, Data, Lab};

/// The approximate limit of a mover's stall. The mover may hold a lock, so this must be shorter
/// than the time after which a wait for a lock counts as a deadlock.
const STALL_MAX: Duration = Duration::from_secs(7);

/// A mover stalls while group B joins. Its server is deposed, the next leader finishes that move
/// and later ones, and the server is elected again. Only then does the mover go on. The scene tries
/// two places for the stall: the mover's call to the controller, and the call that sends or fetches
/// a shard.
///
/// Finds a group that applies an old configuration, or an old step of a move.
pub fn stalled_mover_4b(theatre: ShardTheatre<Shards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &Lab::new(service, "(4B, scene): a mover stalls through two elections", true, None);
    lab.admin().join(&[A]);
    let data = &mut Data::put(lab, SHARDS, VALUE_BYTES);

    join_with_late_query(&simulated, lab, A);
    overtake_mover(
        &simulated,
        lab,
        data,
        A,
        "a configuration is the next one, and no shard still moves,",
    );

    // Depending on the design, the old group pushes a shard, the new group pulls it, or both make
    // calls. So try each group as the caller.
    for (group, other) in [(A, B), (B, A)] {
        join_with_late_replies(&simulated, lab, group, other);
        overtake_mover(&simulated, lab, data, group, "a step belongs to the present configuration");
    }
    lab.end();
}

/// Makes the stalled mover of `group` outdated, and then resumes it. Group B must have just joined.
///
/// While the mover is stalled, its server is deposed, and later migrations give `group` the same
/// shards once more. The server is then elected again, and the mover resumes. On return, group B
/// has left the configuration, unless `group` is B.
fn overtake_mover(
    simulated: &Simulated,
    lab: &Lab,
    data: &mut Data<'_>,
    group: GroupId,
    to_check: &str,
) {
    simulated.network.stop_holding();
    if !simulated.network.has_held() {
        lab.admin().leave(&[B]);
        return await_move(data);
    }

    let servers = &lab.group(group);
    let position = leader_of(simulated, servers);
    let old = servers.numbers().start + position;
    release_after(simulated, STALL_MAX, || {
        servers.disconnect(position);
        wait_until(WAIT_MAX, || simulated.leader_among(servers.numbers()) != Some(old));
        servers.connect(position);
        await_move(data);

        lab.admin().leave(&[B]);
        await_move(data);
        if group == B {
            lab.admin().join(&[B]);
            await_move(data);
        }
        make_leader(simulated, servers, position);
    });

    lab.set_hint(&format!(
        "a call of S{old} was held back while its group elected leaders and moved shards: an \
         old command can get into the log, so check that {to_check} when you apply it"
    ));
    sleep(SETTLE_TIME);
    data.check_all();
    lab.clear_hint();
}

/// Gives the groups the time to learn of a change, and then writes to each shard.
fn await_move(data: &mut Data<'_>) {
    sleep(SETTLE_TIME);
    data.check_and_append();
}
