//! What the scenes of shards share.

use std::sync::Arc;
use std::time::Duration;

use crate::harness::{ShardCluster, Shards, StoredShards};
use crate::kv::LabKvServer;
use crate::net::Leg;
use crate::rt::{self, sleep};
use crate::scenes::stage::{SETTLE_TIME, leader_of, wait_until};
use crate::shards::{
    GroupId, LabControllerClerk, LabControllerServer, LabShardClerk, LabShardServer,
};
use crate::simulated::{Simulated, shards_on, stored_shards_on};
use crate::stored::{LabGroupClerk, LabStoredController};
use crate::suites::lab_2022::{B, Lab};
use crate::trace;
use crate::versioned::LabVersionedServer;

/// Enough time for a group to restart and to hand its shards over.
pub(super) const HANDOVER: Duration = Duration::from_secs(3);
pub(super) const VALUE_BYTES: usize = 5;

/// The sharded service under test, together with the simulated platform. Scenes use the platform to
/// control messages, clocks and threads.
pub struct ShardTheatre<S> {
    pub(super) service: S,
    pub(super) simulated: Arc<Simulated>,
}

impl ShardTheatre<Shards> {
    /// The service of [`shards`](crate::simulated::shards).
    pub fn of<K, M, S, C>(seed: u64) -> Self
    where
        K: LabControllerServer,
        M: LabControllerClerk,
        S: LabShardServer,
        C: LabShardClerk,
    {
        let simulated = Simulated::new(seed);
        Self { service: shards_on::<K, M, S, C>(Arc::clone(&simulated)), simulated }
    }
}

impl ShardTheatre<StoredShards> {
    /// The service of [`stored_shards`](crate::simulated::stored_shards).
    pub fn with_stored_shards<V, K, S, C>(seed: u64) -> Self
    where
        V: LabVersionedServer,
        K: LabStoredController,
        S: LabKvServer,
        C: LabGroupClerk,
    {
        let simulated = Simulated::new(seed);
        Self { service: stored_shards_on::<V, K, S, C>(Arc::clone(&simulated)), simulated }
    }
}

/// The number that the leader of `group` has in the network.
pub(super) fn leading_server(simulated: &Simulated, lab: &ShardCluster, group: GroupId) -> usize {
    lab.servers_of(group).start + leader_of(simulated, &lab.group(group))
}

/// Joins group B, while holding back the calls from the leader of `group` to the controller. So
/// `group` learns of the new configuration late.
pub(super) fn join_with_late_query(simulated: &Simulated, lab: &Lab, group: GroupId) {
    let leader = leading_server(simulated, lab, group);
    trace!("TEST", "the calls of S{leader} to the controller are held");
    for controller in lab.root.numbers() {
        simulated.network.set_holding((leader, controller, Leg::Request), true);
    }
    wait_until(SETTLE_TIME, || simulated.network.has_held());

    lab.admin().join(&[B]);
    sleep(SETTLE_TIME);
}

/// Joins group B, while holding back the replies from the leader of `other` to the leader of
/// `group`.
pub(super) fn join_with_late_replies(
    simulated: &Simulated,
    lab: &Lab,
    group: GroupId,
    other: GroupId,
) {
    // Let `other` learn of the configuration before `group` does. Otherwise `other` would refuse
    // the calls of `group`, and the held replies would only be refusals.
    join_with_late_query(simulated, lab, group);
    simulated.network.stop_holding();

    let caller = leading_server(simulated, lab, group);
    let server = leading_server(simulated, lab, other);
    trace!("TEST", "the replies of S{server} to S{caller} are held");
    simulated.network.set_holding((caller, server, Leg::Reply), true);
    simulated.network.release(|(_, _, leg)| leg == Leg::Request);
    sleep(SETTLE_TIME);
}

/// Runs `scenario`, and then releases the messages that are held back. If the scenario takes longer
/// than `timeout`, the messages are released at that point. Even in a correct service, the scenario
/// may be waiting for one of them.
pub(super) fn release_after(
    simulated: &Simulated,
    timeout: Duration,
    scenario: impl FnOnce() + Send,
) {
    rt::scope(|scope| {
        let scenario = scope.spawn(scenario);
        wait_until(timeout, || scenario.is_finished());

        trace!("TEST", "the held messages arrive");
        simulated.network.stop_holding();
        simulated.network.release(|_| true);
    });
}
