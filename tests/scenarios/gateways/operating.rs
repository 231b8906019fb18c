//! A gateway is operated like a node, and the nodes' tools show it and its clients.

use std::net::TcpListener;

use oarlock_processes::free_addr;
use redis::{Commands as _, FromRedisValue as _};

use crate::health::watched::{get, wait_until_ready};
use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, run, run_err, wait_for};

#[virtual_time::test]
fn clients_see_one_plain_redis() {
    let nodes = Nodes::start();
    run_at(&nodes, 1, "group add");
    let gateway = Gateway::to(&nodes, "");
    let mut redis = gateway.redis();

    let info: String = query(&mut redis, "INFO").unwrap();
    assert!(info.contains("role:master") && info.contains("cluster_enabled:0"), "{info}");
    for line in ["CLUSTER INFO", "CLUSTER SLOTS", "SENTINEL MASTERS"] {
        assert!(query::<()>(&mut redis, line).is_err(), "{line}");
    }
    execute(&mut redis, "AUTH password-for-a-node");
    execute(&mut redis, "SET a 1");
    execute(&mut redis, "SET b 2");
    assert_eq!(query(&mut redis, "DBSIZE"), Ok(2));

    let error = run_err(&["status", "--addr", &gateway.addr.to_string()]);
    assert!(error.contains("that is a gateway"), "{error}");
}

#[virtual_time::test]
fn the_tools_list_a_gateway_and_its_probe_says_why_it_does_not_serve() {
    let mut nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "--name web-1");
    wait_until_ready(gateway.http_port);
    let _client = gateway.redis();

    wait_for("its client is counted", || {
        let status = run_at(&nodes, 2, "status");
        let row = status.lines().find(|row| row.starts_with("web-1"))?;
        row.split_whitespace().skip(3).eq(["1", "all", "nodes"]).then_some(())
    });
    wait_for("health counts it", || {
        let said = run(&["health", "--addr", &nodes.client_addr(2)]).stdout;
        String::from_utf8(said).unwrap().contains("gateways: 1; their clients: 1").then_some(())
    });

    (1..=3).for_each(|id| nodes.kill(id));
    let page = wait_for("it is not ready", || {
        Some(get(gateway.http_port, "/readyz")).filter(|it| it.code == 503)
    });
    assert!(page.body.contains("`oarlock health`"), "{}", page.body);
    assert_eq!(get(gateway.http_port, "/livez").code, 200);
    assert!(get(gateway.http_port, "/metrics").body.contains("oarlock_gateway_ready 0"));
}

#[virtual_time::test]
fn a_metric_counts_each_failover_once() {
    let mut nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "");
    let mut redis = gateway.redis();
    let mut count_after_a_write = || {
        execute(&mut redis, "INCR count");
        // Every node that runs reports the leader in this time.
        std::thread::sleep(std::time::Duration::from_secs(2));
        let metrics = get(gateway.http_port, "/metrics").body;
        let count =
            metrics.lines().find_map(|it| it.strip_prefix("oarlock_gateway_failovers_total "));
        count.expect(&metrics).parse::<u64>().unwrap()
    };

    let before = count_after_a_write();
    let leader = nodes.leader();
    nodes.kill(leader);
    assert_eq!(count_after_a_write(), before + 1);
}

#[virtual_time::test]
fn an_outage_error_mentions_join_only_if_no_node_has_ever_served_the_gateway() {
    let mut nodes = Nodes::start();
    let served = Gateway::start(&addrs_of(&nodes), "");
    wait_until_ready(served.http_port);
    (1..=3).for_each(|id| nodes.kill(id));
    let unserved = Gateway::start(&addrs_of(&nodes), "");

    for (gateway, mentions_join) in [(served, false), (unserved, true)] {
        let error = wait_for("the gateway notices the outage", || {
            let error = query::<()>(&mut gateway.redis(), "GET a").unwrap_err().to_string();
            error.contains("no node serves this gateway").then_some(error)
        });
        assert_eq!(error.contains("--join"), mentions_join, "{error}");
        assert!(error.contains("`oarlock health`") && !error.contains("newer than"), "{error}");
    }
}

#[virtual_time::test]
fn a_node_counts_monitors_pauses_and_kills_the_clients_of_a_gateway() {
    let nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "--name web-1");
    let mut admin = nodes.redis(nodes.leader() % 3 + 1);
    let [mut client, mut subscriber] = [gateway.redis(), gateway.redis()];

    execute(&mut subscriber, "SUBSCRIBE news");
    // This client library sums the counts of all nodes.
    let count_at =
        |id| query::<(String, u64)>(&mut nodes.redis(id), "PUBSUB NUMSUB news").unwrap().1;
    wait_for("the leader counts it", || ((1..=3).map(count_at).sum::<u64>() == 1).then_some(()));
    assert_eq!(query(&mut client, "PUBSUB NUMSUB news"), Ok(("news".to_owned(), 1)));
    wait_for("a follower counts it", || (admin.publish("news", "x") == Ok(1)).then_some(()));

    let mut monitor = nodes.redis(nodes.leader() % 3 + 1);
    execute(&mut monitor, "MONITOR");
    execute(&mut client, "SET seen 1");
    let mut next_line = || String::from_redis_value(monitor.recv_response().unwrap()).unwrap();
    while !next_line().contains(r#""seen""#) {}

    execute(&mut admin, "CLIENT PAUSE 60000 WRITE");
    client.send_packed_command(b"INCR seen\r\n").unwrap();
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert_eq!(admin.get("seen"), Ok(1));
    execute(&mut admin, "CLIENT UNPAUSE");
    assert_eq!(client.recv_response(), Ok(redis::Value::Int(2)));

    let list: String = query(&mut admin, "CLIENT LIST").unwrap();
    let line = list.lines().find(|line| line.contains("name=web-1")).expect(&list);
    let id = line.split(' ').find_map(|field| field.strip_prefix("id=")).unwrap();
    assert_eq!(query(&mut admin, &format!("CLIENT KILL ID {id}")), Ok(1));
    assert!(query::<()>(&mut client, "INCR seen").unwrap_err().is_io_error());
    assert_eq!(gateway.redis().get("seen"), Ok(2));
}

#[virtual_time::test]
fn a_pause_can_be_ended_through_a_gateway_while_it_holds_a_forwarded_command() {
    let nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "");
    let [mut admin, mut agent] = [(); 2].map(|()| gateway.redis());

    execute(&mut admin, "CLIENT PAUSE 600000");
    agent.send_packed_command(b"PUBSUB NUMPAT\r\n").unwrap();
    std::thread::sleep(std::time::Duration::from_millis(300));
    // If this pause waited for the first one, it would begin after both had been ended.
    execute(&mut admin, "CLIENT PAUSE 600000");
    execute(&mut admin, "CLIENT UNPAUSE");
    assert_eq!(agent.recv_response(), Ok(redis::Value::Int(0)));
    execute(&mut agent, "SET k v");
}

#[virtual_time::test]
fn a_pause_of_writes_does_not_extend_the_pause_of_reads() {
    let nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "");
    let [mut admin, mut writer] = [(); 2].map(|()| gateway.redis());
    let readers = [nodes.redis(1), nodes.redis(2), nodes.redis(3), gateway.redis()];

    execute(&mut admin, "CLIENT PAUSE 1000 ALL");
    execute(&mut admin, "CLIENT PAUSE 600000 WRITE");
    writer.send_packed_command(b"SET k v\r\n").unwrap();
    std::thread::sleep(std::time::Duration::from_millis(1500));
    for mut reader in readers {
        assert_eq!(reader.exists("k"), Ok(false));
    }

    execute(&mut admin, "CLIENT UNPAUSE");
    assert_eq!(writer.recv_response(), Ok(redis::Value::Okay));
}

#[virtual_time::test]
fn a_pause_of_writes_lets_the_same_commands_pass_at_a_gateway_as_at_a_node() {
    for has_groups in [false, true] {
        let nodes = Nodes::start();
        if has_groups {
            run_at(&nodes, 1, "group add");
        }
        let gateway = Gateway::to(&nodes, "");
        let clients = [nodes.redis(1), gateway.redis()];
        execute(&mut nodes.redis(1), "CLIENT PAUSE 600000 WRITE");

        for mut client in clients {
            let script =
                redis::cmd("EVAL").arg("#!lua flags=no-writes\nreturn 7").arg(0).query(&mut client);
            assert_eq!(script, Ok(7), "groups: {has_groups}");
            execute(&mut client, "CONFIG SET maxmemory 1gb");
        }
    }
}

#[virtual_time::test]
fn a_pause_drops_the_writes_of_clients_that_leave_or_are_killed() {
    for has_groups in [false, true] {
        let nodes = Nodes::start();
        if has_groups {
            run_at(&nodes, 1, "group add");
        }
        let gateway = Gateway::to(&nodes, "");
        let [mut admin, mut leaving, mut killed, mut staying] = [(); 4].map(|()| gateway.redis());
        let id: u64 = query(&mut killed, "CLIENT ID").unwrap();

        // With this setting, a worker's next command confirms its previous job. That confirmation
        // is then part of the request that `CLIENT PAUSE` holds back.
        execute(&mut admin, "CONFIG SET confirm-pops next-command");
        execute(&mut admin, "RPUSH {a}jobs mail");
        execute(&mut staying, "BLPOP {a}jobs 0");

        execute(&mut admin, "CLIENT PAUSE 600000 WRITE");
        leaving.send_packed_command(b"SET {a}left 1\r\nINCR {b}left\r\n").unwrap();
        killed.send_packed_command(b"INCR killed\r\n").unwrap();
        staying
            .send_packed_command(b"SET {a}plain 1\r\nINCR {a}stayed\r\nINCR {b}stayed\r\n")
            .unwrap();
        drop(leaving);
        // That is longer than a request's time-out.
        std::thread::sleep(std::time::Duration::from_secs(3));
        assert_eq!(query(&mut admin, &format!("CLIENT KILL ID {id}")), Ok(1));
        execute(&mut admin, "CLIENT UNPAUSE");

        assert_eq!(staying.recv_response(), Ok(redis::Value::Okay));
        for _ in 0..2 {
            assert_eq!(staying.recv_response(), Ok(redis::Value::Int(1)), "groups: {has_groups}");
        }
        for key in ["{a}left", "{b}left", "killed"] {
            assert_eq!(admin.get(key), Ok(None::<u64>), "{key}, groups: {has_groups}");
        }
        let mut at_node = nodes.redis(nodes.leader());
        wait_for("the end of the delivery", || {
            (crate::support::processes::info_number(&mut at_node, "pending_deliveries") == Some(0))
                .then_some(())
        });
        assert_eq!(admin.llen("{a}jobs"), Ok(0), "groups: {has_groups}");
    }
}

#[virtual_time::test]
fn a_gateway_that_stops_settles_the_jobs_that_it_has_handed_out() {
    let nodes = Nodes::start();
    let mut gateway = Gateway::to(&nodes, "");
    let mut worker = gateway.redis();
    execute(&mut worker, "RPUSH jobs mail");
    execute(&mut worker, "BLPOP jobs 0");

    assert!(gateway.process.terminate().success());
    let mut redis = nodes.redis(nodes.leader());
    assert_eq!(crate::support::processes::info_number(&mut redis, "pending_deliveries"), Some(0));
    assert_eq!(redis.llen("jobs"), Ok(0));
}

#[virtual_time::test]
fn wrong_settings_are_refused_with_a_hint_to_fix_them() {
    let taken = TcpListener::bind(free_addr()).unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let (open, free) = (format!("0.0.0.0:{}", free_addr().port()), free_addr().to_string());
    for (flags, code, hint) in [
        (["--client-addr", &open, "--wait", "2s"], 2, "--client-password-file"),
        (["--client-addr", &free, "--wait", "10ms"], 2, "give 1s to 300s"),
        (["--client-addr", &taken, "--wait", "2s"], 1, &taken),
    ] {
        let output = run(&[&["gateway", "--join", &free_addr().to_string()], &flags[..]].concat());
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(code) && error.contains(hint), "{flags:?}: {error}");
    }
}
