//! Groups whose replicas are on some of the nodes, and come and go.

mod full_disks;
mod restarts;
mod tools;

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::{Commands as _, Connection, FromRedisValue as _};

use crate::groups::{SetOnDrop, check_keys, filled_cluster};
use crate::support::commands::{assert_fails_at, query, run_at};
use crate::support::processes::{Nodes, oarlock, wait_for};

/// The nodes among the first `count` that have a directory of `group`.
fn holders(nodes: &Nodes, count: usize, group: u64) -> Vec<usize> {
    (1..=count).filter(|id| nodes.dir_of(*id).join(format!("group-{group}")).exists()).collect()
}

fn wait_for_holders(nodes: &Nodes, count: usize, group: u64, expected: &[usize]) {
    let what = format!("group {group} is on {expected:?}");
    wait_for(&what, || (holders(nodes, count, group) == expected).then_some(()));
}

/// Until `done`, pushes and publishes consecutive numbers in transactions, and checks that a blocked
/// client and a subscriber at the same node receive each one. Returns how many were sent.
fn pass_numbers(nodes: &Nodes, id: usize, done: &AtomicBool) -> usize {
    let name = format!("numbers {id}");
    let [mut producer, mut worker, mut subscriber] = [id; 3].map(|id| nodes.redis(id));
    let mut subscriber = subscriber.as_pubsub();
    subscriber.subscribe(&name).unwrap();
    subscriber.set_read_timeout(Some(crate::support::processes::PATIENCE)).unwrap();

    let pop = redis::cmd("BLPOP").arg(&name).arg(30).get_packed_command();
    let mut pass = |number: usize| {
        worker.send_packed_command(&pop).unwrap();
        // By the time a later read has been answered, the worker is usually blocked.
        assert_eq!(producer.llen(&name), Ok(0));
        let mut transaction = redis::pipe();
        transaction
            .atomic()
            .rpush(&name, number)
            .publish(&name, number)
            .exec(&mut producer)
            .unwrap();

        let popped = <(String, usize)>::from_redis_value(worker.recv_response().unwrap());
        assert_eq!(popped.unwrap().1, number, "node {id}");
        assert_eq!(subscriber.get_message().unwrap().get_payload(), Ok(number), "node {id}");
    };
    (0..usize::MAX).take_while(|_| !done.load(Ordering::SeqCst)).map(&mut pass).count()
}

#[virtual_time::test]
fn clients_at_every_node_notice_nothing_while_replicas_come_and_go() {
    const BALLAST_BYTES: usize = 9 << 20;
    const BALLAST_KEYS: usize = 72;

    // This much data triggers a snapshot.
    let mut nodes = filled_cluster();
    let mut redis = nodes.redis(nodes.leader());
    for key in 0..BALLAST_KEYS {
        let () = redis.set(key, vec![7_u8; BALLAST_BYTES / BALLAST_KEYS]).unwrap();
    }
    let has_ballast = |nodes: &Nodes| {
        let files = fs::read_dir(nodes.dir_of(3)).unwrap().flatten().map(|file| file.path());
        let latest = files.filter(|path| path.extension().is_some_and(|it| it == "snap")).max();
        latest.and_then(|path| path.metadata().ok()).map(|it| it.len() > BALLAST_BYTES as u64 / 2)
    };
    wait_for("a snapshot", || has_ballast(&nodes).filter(|has| *has));

    let table = run_at(&nodes, 2, "group replicas 1");
    wait_for("a snapshot without the keys", || has_ballast(&nodes).filter(|has| !*has));
    assert!(table.contains("16384  1      0-16383"), "{table}");
    assert_eq!(holders(&nodes, 3, 2), [1]);
    let new = nodes.start_joining();

    let nodes = &nodes;
    let done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let stop_clients = SetOnDrop(done);
        let clients = [2, 3].map(|id| scope.spawn(move || pass_numbers(nodes, id, done)));

        run_at(nodes, 3, "group replicas all");
        assert_eq!(holders(nodes, 3, 2), [1, 2, 3]);
        run_at(nodes, 3, "group replicas 1");
        wait_for_holders(nodes, 3, 2, &[1]);

        // Add a node and remove node 1, which has the group's only replica, so that the replica
        // must move. Then raise the number of replicas to 2.
        run_at(nodes, 2, &format!("member add {}", nodes.member(new)));
        run_at(nodes, 2, "member remove 1");
        run_at(nodes, 2, "group replicas 2");
        assert_eq!(holders(nodes, 4, 2).last(), Some(&3));

        drop(stop_clients);
        for client in clients {
            assert!(client.join().unwrap() > 10);
        }
    });

    let redis = &mut nodes.redis(new);
    check_keys(redis);
    assert_eq!(query(redis, "EVAL return(redis.call('incr',KEYS[1])) 1 n"), Ok(1));
    assert_eq!(run_at(nodes, new, "get n").trim(), "1");
}

fn is_at_rest(nodes: &Nodes, id: usize) -> bool {
    run_at(nodes, id, "group list")
        .lines()
        .all(|line| line.starts_with(char::is_numeric) || line.contains("which"))
}

fn first_number(line: &str) -> Option<u64> {
    line.split_whitespace().next()?.parse().ok()
}

fn wait_until_served(redis: &mut Connection) {
    wait_for("group 2 serves", || query::<()>(redis, "SET a 1").ok());
}

#[virtual_time::test]
fn a_lost_replica_is_recreated_and_a_change_that_cannot_finish_is_refused_or_withdrawn() {
    let mut nodes = filled_cluster();
    run_at(&nodes, 1, "group add");

    nodes.terminate(3);
    assert_fails_at(&nodes, 1, "group add", "node 3 does not answer");
    assert_fails_at(&nodes, 1, "group cancel", "no change is under way");

    // A damaged replica of group 2 makes its node exit, just as damage in group 1 does.
    let folder = nodes.dir_of(3).join("group-2");
    let files = fs::read_dir(&folder).unwrap().flatten();
    files.for_each(|file| fs::write(file.path(), [0xff; 4096]).unwrap());
    nodes.start_node(3);
    assert_eq!(wait_for("node 3 stops", || nodes.ended(3)).code(), Some(3));
    assert!(nodes.last_words(3).contains("group 2: "));

    // Delete the damaged replica. The node gets a new one. The test then takes another node away
    // from the group, which shows that the new replica is a voter.
    fs::remove_dir_all(&folder).unwrap();
    nodes.start_node(3);
    let logs =
        |nodes: &Nodes| [1, 2, 3].map(|id| fs::read_to_string(nodes.log_of(id)).unwrap()).concat();
    wait_for("a new replica", || {
        logs(&nodes).contains("group 2 gets a replica on node 3").then_some(())
    });
    wait_for("the copy ends", || (1..=3).all(|id| is_at_rest(&nodes, id)).then_some(()));
    nodes.terminate(2);
    wait_until_served(&mut nodes.redis(1));

    // A file is in the way of the next group's directory.
    nodes.start_node(2);
    fs::write(nodes.dir_of(2).join("group-3"), "").unwrap();
    wait_until_served(&mut nodes.redis(2));
    let mut adding = oarlock(["group", "add", "--addr", &nodes.client_addr(1)]);
    thread::scope(|scope| {
        let added = scope.spawn(|| adding.output().unwrap());
        let list = || run_at(&nodes, 3, "group list");
        wait_for("the list says why", || list().contains("group 3 waits for node 2").then_some(()));
        let table = run_at(&nodes, 3, "group cancel");
        // Check only the group numbers in the table. Node 2 has just restarted, and the table may
        // also report that it is taking over a group.
        let groups: Vec<u64> = table.lines().filter_map(first_number).collect();
        assert!(groups == [1, 2] && !table.contains("group 3"), "{table}");

        let added = added.join().unwrap();
        assert!(
            !added.status.success() && String::from_utf8_lossy(&added.stderr).contains("cancelled")
        );
    });
    check_keys(&mut nodes.redis(2));
}

#[virtual_time::test]
fn a_group_without_a_leader_fails_no_command_for_another_group() {
    let mut nodes = Nodes::start();
    nodes.leader();
    run_at(&nodes, 1, "group replicas 1");
    run_at(&nodes, 1, "group add");
    assert_eq!([2, 3].map(|group| holders(&nodes, 3, group)), [[1], [2]]);

    // The key `a` belongs to group 3, whose only replica is on node 2. Commands that arrive
    // together from several connections are forwarded in one request.
    nodes.terminate(2);
    let [mut hopeless, mut hopeful] = [3; 2].map(|id| nodes.redis(id));
    wait_for("node 3 knows", || {
        run_at(&nodes, 3, "group list").contains("group 3 waits for a leader").then_some(())
    });
    wait_for("group 2 serves", || query::<()>(&mut hopeful, "SET b 0").ok());

    let mut waiting: Vec<Connection> = (0..20).map(|_| nodes.redis(3)).collect();
    for (count, connection) in (1..).zip(&mut waiting) {
        connection.send_packed_command(b"SET a 1\r\n").unwrap();
        assert_eq!(hopeful.incr("b", 1), Ok(count));
    }
    let error = query::<()>(&mut hopeless, "SET a 1").unwrap_err().to_string();
    assert!(error.contains("ClusterDown") && error.contains("group 3 (n2)"), "{error}");
}

#[virtual_time::test]
fn a_removed_node_does_not_stay_for_a_group_that_has_left() {
    let mut nodes = filled_cluster();
    run_at(&nodes, 1, "group replicas 1");
    run_at(&nodes, 1, "group add");
    let holder = holders(&nodes, 3, 3)[0];

    // The replica of the removed group keeps running for a few seconds. It stays that group's
    // leader, because it is the only voter.
    run_at(&nodes, 1, "group remove 3");
    run_at(&nodes, 1, &format!("member remove {holder}"));
    wait_for("the removed node exits", || nodes.ended(holder));
}
