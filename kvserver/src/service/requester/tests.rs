//! The requests of a node that does not know the feature level of the store.

use std::assert_matches;

use oarlock_keyspace::{Answer, Bytes, Level, Protocol};
use oarlock_rpc::promise;

use super::*;
use crate::server::tests::{Cluster, steady};

#[virtual_time::test]
fn a_node_sends_no_request_until_it_knows_that_the_store_has_a_served_level() {
    let cluster = Cluster::new(3, steady());
    let follower = cluster.servers[cluster.a_follower()].client();
    follower.command(["RPUSH", "jobs", "job"]).unwrap();

    let level = KnownLevel::new(Arc::default(), Level::OLDEST_SERVED);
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
    level.hear(Level::FOUR);

    let mut batch = Batch::default();
    batch.takes_leases = true;
    batch.push(1, false);
    let words = ["BLPOP", "jobs", "0"].map(Bytes::from).into();
    let pop = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    let (promise, result) = promise();
    requester.attempts.execute(vec![pop], Some(batch), |result| promise.keep(result));
    crossbeam_channel::after(timeout / 4).recv().unwrap();
    assert_eq!(follower.command(["LLEN", "jobs"]), Ok(crate::command::Value::Integer(1)));

    level.hear(Level::OLDEST_SERVED);
    let answers = result.wait().unwrap().unwrap();
    assert_matches!(*answers, [Answer::Leased(_)], "{answers:?}");
}
