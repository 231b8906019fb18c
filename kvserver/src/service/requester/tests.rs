//! The requests of a node whose own state is at a lower level than the store.

use oarlock_keyspace::{Answer, Bytes, Level, Protocol};
use oarlock_rpc::promise;

use super::*;
use crate::server::tests::{Cluster, steady};

#[virtual_time::test]
fn a_node_that_has_applied_no_entry_learns_the_level_from_the_leader_before_it_pops() {
    let cluster = Cluster::new(3, steady());
    let follower = cluster.servers[cluster.a_follower()].client();
    follower.command(["RPUSH", "jobs", "job"]).unwrap();

    let level = KnownLevel::new(Arc::default());
    let leader_cache = Arc::new(LeaderCache::for_member(Arc::clone(&follower.node)));
    let timeout = Duration::from_secs(20);
    let requester = Requester::start(
        "requests".into(),
        leader_cache,
        Arc::clone(&level),
        Arc::default(),
        timeout,
    )
    .unwrap();
    assert_eq!(level.get(), Level::ONE);

    let mut batch = Batch::default();
    batch.notes_deliveries = true;
    batch.push(1, false);
    let words = ["BLPOP", "jobs", "0"].map(Bytes::from).into();
    let pop = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    let (promise, result) = promise();
    requester.attempts.execute(vec![pop], Some(batch), |result| promise.keep(result));

    let answers = result.wait().unwrap().unwrap();
    assert!(matches!(*answers, [Answer::Delivered(_)]), "{answers:?}");
    assert_eq!(level.get(), Level::HIGHEST);
}
