//! Clients that cache values, while leaders die and slots move.

use std::sync::mpsc::{Receiver, channel};

use redis::{Connection, PushInfo, Value};

use crate::support::commands::{execute, query, run_at};
use crate::support::processes::{Nodes, wait_for};

struct Tracking {
    redis: Connection,
    pushes: Receiver<PushInfo>,
}

impl Tracking {
    fn at(nodes: &Nodes, id: usize) -> Self {
        let client =
            redis::Client::open(format!("redis://{}/?protocol=resp3", nodes.client_addr(id)))
                .unwrap();
        let mut redis = wait_for("a connection", || client.get_connection().ok());
        let (sender, pushes) = channel();
        redis.set_push_sender(sender);
        query::<()>(&mut redis, "CONFIG SET tracking-table-max-keys 9").unwrap();
        execute(&mut redis, "CLIENT TRACKING ON NOLOOP");
        Self { redis, pushes }
    }

    /// The invalidations that come before the reply to `command`.
    fn invalidations_before(&mut self, command: &str) -> Vec<Value> {
        execute(&mut self.redis, command);
        self.pushes.try_iter().flat_map(|push| push.data).collect()
    }

    /// Waits for the next invalidation message. It polls with a command that the node answers
    /// locally, because a read would first make the node catch up with the leader.
    fn next_invalidation(&mut self) -> Value {
        wait_for("an invalidation", || self.invalidations_before("ECHO x").pop())
    }
}

fn invalidation_of(key: &str) -> Value {
    Value::Array(vec![Value::BulkString(key.into())])
}

#[virtual_time::test]
fn a_cache_outlives_the_leader_and_its_keys_are_invalidated_when_there_is_none() {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let follower = leader % 3 + 1;
    let third = follower % 3 + 1;
    let mut tracking = Tracking::at(&nodes, follower);
    execute(&mut tracking.redis, "MGET a b");

    nodes.kill(leader);
    wait_for("a new leader", || query::<()>(&mut nodes.redis(third), "SET a 1").ok());
    assert_eq!(tracking.next_invalidation(), invalidation_of("a"));

    nodes.kill(third);
    assert_eq!(tracking.next_invalidation(), invalidation_of("b"));
}

#[virtual_time::test]
fn a_cache_follows_its_keys_to_a_group_on_another_node() {
    let mut nodes = Nodes::start();
    let mut tracking = Tracking::at(&nodes, 3);
    let mut writer = nodes.redis(2);
    execute(&mut tracking.redis, "GET a");

    run_at(&nodes, 2, "group replicas 1");
    assert!(nodes.dir_of(1).join("group-2").exists() && !nodes.dir_of(3).join("group-2").exists());
    execute(&mut writer, "SET a 1");
    assert_ne!(tracking.invalidations_before("PING"), []);

    for read in ["GET a", "EVAL_RO return(redis.call('get','a')) 1 a"] {
        execute(&mut tracking.redis, read);
        execute(&mut tracking.redis, "INCR a");
        assert_eq!(tracking.invalidations_before("PING"), [], "{read}");
        execute(&mut writer, "INCR a");
        assert_eq!(tracking.next_invalidation(), invalidation_of("a"), "{read}");
    }

    execute(&mut tracking.redis, "GET a");
    nodes.kill(1);
    assert_eq!(tracking.next_invalidation(), invalidation_of("a"));
}
