//! A node that is cut off from one of several groups, or waits for a snapshot.

use std::collections::BTreeMap;

use oarlock::rpc::Lane;
use redis::{Commands as _, Connection};

use crate::links::Links;
use crate::support::commands::{execute, query, run_at};
use crate::support::processes::{Nodes, PATIENCE, Start, info_number, run, wait_for};

/// A key of group 2, once that has been added.
const OF_SECOND: &str = "a";

/// The nodes of a cluster of two groups.
struct Roles {
    first_leader: usize,
    second_leader: usize,
    follower: usize,
}

impl Roles {
    /// Waits until leader balancing has finished, so that the leaders no longer change. Group 2 is
    /// then led by the node whose id follows that of the leader of group 1.
    fn wait_for(nodes: &Nodes) -> Self {
        wait_for("the leaders are spread", || {
            let leader_in = |row: &str| {
                let mut numbers = row.split_whitespace().map(|cell| cell.parse::<usize>().ok());
                Some((numbers.next()??, numbers.next()??))
            };
            let leaders: BTreeMap<_, _> =
                run_at(nodes, 1, "group list").lines().filter_map(leader_in).collect();
            let (&first_leader, &second_leader) = leaders.get(&1).zip(leaders.get(&2))?;
            let follower = (1..=3).find(|id| ![first_leader, second_leader].contains(id))?;
            (second_leader == first_leader % 3 + 1).then_some(Self {
                first_leader,
                second_leader,
                follower,
            })
        })
    }
}

fn start_with(args: &[&str]) -> (Nodes, Links) {
    let start =
        Start { args: args.iter().map(|&arg| arg.to_owned()).collect(), ..Start::default() };
    Links::start_in(tempfile::tempdir().unwrap(), start)
}

fn log_in(nodes: &Nodes, id: usize) -> Connection {
    let mut redis = nodes.redis(id);
    execute(&mut redis, "AUTH app a");
    redis
}

#[virtual_time::test]
fn a_deleted_user_gets_nothing_at_a_node_that_is_cut_off_from_the_first_group() {
    let (nodes, links) = start_with(&[]);
    run_at(&nodes, 1, "group add");
    let roles = Roles::wait_for(&nodes);
    let mut admin = nodes.redis(roles.first_leader);
    execute(&mut admin, "ACL SETUSER app on >a ~* +@all");
    let mut app = log_in(&nodes, roles.follower);
    let mut other = nodes.redis(roles.follower);
    assert_eq!(app.incr(OF_SECOND, 1), Ok(1));

    links.cut(roles.first_leader, roles.follower);
    execute(&mut admin, "ACL DELUSER app");
    assert!(app.incr::<_, _, u64>(OF_SECOND, 1).is_err());

    // The node is cut off from the leader of group 1, but still serves group 2. It learns of the
    // changed users through group 2.
    wait_for("the node serves", || other.get::<_, u64>(OF_SECOND).ok());
    wait_for("the node knows", || {
        let error = query::<()>(&mut nodes.redis(roles.follower), "AUTH app a").err()?;
        (error.code() == Some("WRONGPASS")).then_some(())
    });
    assert_eq!(other.get(OF_SECOND), Ok(1));
}

#[virtual_time::test]
fn a_deleted_user_gets_no_later_message_of_another_group_at_a_node_cut_off_from_the_first() {
    let (nodes, links) = start_with(&[]);
    run_at(&nodes, 1, "group add");
    let roles = Roles::wait_for(&nodes);
    let mut admin = nodes.redis(roles.first_leader);
    execute(&mut admin, "ACL SETUSER app on >a &* +@all");
    let mut app = log_in(&nodes, roles.follower);
    app.set_read_timeout(Some(PATIENCE)).unwrap();
    execute(&mut app, &format!("SSUBSCRIBE {OF_SECOND}"));
    execute(&mut admin, &format!("SPUBLISH {OF_SECOND} before"));
    app.recv_response().unwrap();

    links.cut(roles.first_leader, roles.follower);
    execute(&mut admin, "ACL DELUSER app");
    execute(&mut admin, &format!("SPUBLISH {OF_SECOND} after"));
    assert!(app.recv_response().unwrap_err().is_connection_dropped());
}

#[virtual_time::test]
fn a_node_that_is_cut_off_from_the_leader_of_an_additional_group_names_no_master() {
    let (nodes, links) = start_with(&[]);
    run_at(&nodes, 1, "group add");
    let roles = Roles::wait_for(&nodes);
    let wait_until_master_is = |id, is_named: bool| {
        let mut redis = nodes.redis(id);
        wait_for("the node's answer as a Sentinel", || {
            let question = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
            let master = query::<Option<Vec<String>>>(&mut redis, question).ok()?;
            (master.is_some() == is_named).then_some(())
        });
    };
    wait_until_master_is(roles.follower, true);

    links.cut(roles.second_leader, roles.follower);
    wait_until_master_is(roles.follower, false);
    wait_until_master_is(roles.first_leader, true);
    wait_until_master_is(roles.second_leader, true);

    links.heal(roles.second_leader, roles.follower);
    wait_until_master_is(roles.follower, true);
}

#[virtual_time::test]
fn a_change_of_users_succeeds_only_when_every_group_has_it_however_often_it_is_sent() {
    let mut nodes = Nodes::start();
    nodes.leader();
    run_at(&nodes, 1, "group replicas 1");
    let holder = (1..=3).find(|id| nodes.dir_of(*id).join("group-2").exists()).unwrap();
    let mut admin = nodes.redis(holder % 3 + 1);
    execute(&mut admin, "ACL SETUSER app on >a ~* +@all");

    nodes.terminate(holder);
    wait_for("the first group serves", || query::<()>(&mut admin, "ACL USERS").ok());
    for _ in 0..2 {
        let error = query::<()>(&mut admin, "ACL DELUSER app").unwrap_err();
        assert_eq!(error.code(), Some("UNKNOWNRESULT"), "{error}");
        assert!(error.to_string().contains("may not hold yet in group 2"), "{error}");
    }

    nodes.start_node(holder);
    assert_eq!(wait_for("the change", || query::<u64>(&mut admin, "ACL DELUSER app").ok()), 0);
}

#[virtual_time::test]
fn a_subscriber_gets_the_last_messages_of_a_removed_group_or_is_disconnected() {
    let (nodes, links) = start_with(&[]);
    run_at(&nodes, 1, "group add");
    run_at(&nodes, 1, "group move 1-16383 1");
    run_at(&nodes, 1, "group move 0 2");
    let roles = Roles::wait_for(&nodes);
    let [mut cut_off, mut healthy] =
        [roles.follower, roles.second_leader].map(|id| nodes.redis(id));
    let mut subscribers = [cut_off.as_pubsub(), healthy.as_pubsub()];
    for subscriber in &mut subscribers {
        subscriber.subscribe("news").unwrap();
        subscriber.set_read_timeout(Some(PATIENCE)).unwrap();
    }

    links.cut(roles.second_leader, roles.follower);
    let mut publisher = nodes.redis(roles.first_leader);
    execute(&mut publisher, "PUBLISH news last");
    run_at(&nodes, roles.first_leader, "group remove 2");

    let [cut_off, healthy] = &mut subscribers;
    match cut_off.get_message() {
        Ok(message) => assert_eq!(message.get_payload_bytes(), b"last"),
        Err(error) => assert!(error.is_connection_dropped(), "{error}"),
    }
    execute(&mut publisher, "PUBLISH news next");
    for expected in ["last", "next"] {
        assert_eq!(healthy.get_message().unwrap().get_payload_bytes(), expected.as_bytes());
    }
}

#[virtual_time::test]
fn a_node_that_waits_for_its_first_snapshot_serves_its_workers_and_is_not_ready() {
    let (mut nodes, links) = start_with(&["--snapshot-log-bytes", "65536"]);
    let leader = nodes.leader();
    let behind = leader % 3 + 1;
    execute(&mut nodes.redis(leader), "SET raised yes");
    nodes.kill(behind);

    // Restart the other nodes, so that they no longer retain log entries for the lagging node. It
    // then needs a snapshot.
    let mut producer = nodes.redis(leader);
    for key in 0..8 {
        let () = producer.set(key, vec![b'x'; 64 << 10]).unwrap();
    }
    for other in (1..=3).filter(|id| *id != behind) {
        nodes.terminate(other);
        nodes.start_node(other);
        links.hold_lane(other, behind, Lane::Bulk);
    }
    nodes.start_node(behind);
    let mut worker = wait_for("the node serves", || {
        nodes.status(behind)?;
        let mut worker = nodes.redis(behind);
        worker.exists::<_, bool>(0).ok().map(|_| worker)
    });

    // The pop's probes must not wait on the bulk connection.
    let pop = redis::cmd("BRPOPLPUSH").arg(&["jobs", "taken", "0"]).get_packed_command();
    worker.send_packed_command(&pop).unwrap();
    let mut observer = nodes.redis(behind);
    wait_for("the worker waits", || {
        info_number(&mut observer, "blocked_clients").filter(|it| *it == 1)
    });
    let mut producer = nodes.redis(leader);
    execute(&mut producer, "RPUSH jobs job");
    worker.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(worker.recv_response(), Ok(redis::Value::BulkString("job".into())));

    assert_eq!(info_number(&mut observer, "raft_last_applied"), Some(0), "the node has not lagged");
    let health = run(&["health", "--json", "--addr", &nodes.client_addr(behind)]);
    let health: serde_json::Value = serde_json::from_slice(&health.stdout).unwrap();
    assert_eq!(health["readiness"]["is_ready"], false, "{health}");
}
