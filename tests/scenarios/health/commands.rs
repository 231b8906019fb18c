//! The Redis commands for operators: `SLOWLOG`, the hits of `INFO`, and `CLUSTER`.

use super::watched::{LoneNode, ask, command, get};
use crate::support::processes::{Nodes, run, run_ok, wait_for};

type SlowEntry = (u64, u64, u64, Vec<String>, String, String);

/// The commands in the slow log, the oldest first.
fn slow_commands(client: &mut redis::Connection) -> Vec<String> {
    let entries: Vec<SlowEntry> = ask(client, "SLOWLOG GET -1");
    entries.iter().rev().map(|entry| entry.3.join(" ")).collect()
}

#[virtual_time::test]
fn the_slow_log_has_shortened_commands_and_no_password() {
    let node = LoneNode::start("secret");
    let mut client = node.redis();
    ask::<()>(&mut client, "CONFIG SET slowlog-log-slower-than 0");
    ask::<()>(&mut client, "SLOWLOG RESET");

    let lines = [
        "AUTH secret",
        "HELLO 2 AUTH default secret",
        "ACL SETUSER app on >secret",
        "CONFIG SET requirepass secret",
        &format!("SET key {}", "v".repeat(130)),
        &format!("RPUSH list{}", " x".repeat(40)),
    ];
    for line in lines {
        drop(command(line).query::<redis::Value>(&mut client));
    }
    redis::pipe().atomic().incr("counter", 1).exec(&mut client).unwrap();

    let logged = slow_commands(&mut client);
    assert!(logged.iter().all(|line| !line.contains("secret")), "{logged:?}");
    for expected in [
        "AUTH (redacted)",
        &format!("SET key {}... (2 more bytes)", "v".repeat(128)),
        &format!("RPUSH list{} ... (11 more arguments)", " x".repeat(29)),
        "INCRBY counter 1",
    ] {
        assert!(logged.iter().any(|line| line == expected), "no {expected:?} in {logged:?}");
    }

    ask::<()>(&mut client, "CONFIG SET slowlog-max-len 2");
    ask::<()>(&mut client, "PING");
    assert_eq!(ask::<u64>(&mut client, "SLOWLOG LEN"), 2);

    ask::<()>(&mut client, "CONFIG SET slowlog-log-slower-than -1");
    ask::<()>(&mut client, "SLOWLOG RESET");
    ask::<()>(&mut client, "GET key");
    assert_eq!(slow_commands(&mut client), [""; 0]);
}

#[virtual_time::test]
fn each_key_of_a_read_is_a_hit_or_a_miss() {
    let node = LoneNode::start("");
    let mut client = node.redis();
    let mut pipeline = redis::pipe();
    for line in ["SET a 1", "RPUSH l x", "GET a", "GET b", "MGET a b c", "EXISTS a l b", "LLEN m"] {
        pipeline.add_command(command(line));
    }
    pipeline.exec(&mut client).unwrap();
    redis::pipe().atomic().ttl("a").ttl("b").lrange("l", 0, -1).exec(&mut client).unwrap();

    let info: String = ask(&mut client, "INFO stats");
    assert!(info.contains("keyspace_hits:6\r\nkeyspace_misses:6\r\n"), "{info}");
    let metrics = get(node.http_port, "/metrics").body;
    assert!(metrics.contains("oarlock_command_duration_seconds_count 10\n"), "{metrics}");

    ask::<()>(&mut client, "CONFIG RESETSTAT");
    assert!(ask::<String>(&mut client, "INFO stats").contains("keyspace_hits:0\r\n"));
}

#[virtual_time::test]
fn the_keys_of_a_slot_come_from_its_group_and_the_cluster_can_be_hidden() {
    let node = LoneNode::start("");
    run_ok(&["group", "add", "--addr", &node.client_addr]);
    let mut client = node.redis();

    // These slots are in different groups.
    for tag in ["{k0}", "{k2}"] {
        ask::<()>(&mut client, &format!("MSET {tag}a 1 {tag}b 2"));
        let slot: u16 = ask(&mut client, &format!("CLUSTER KEYSLOT {tag}"));
        let mut count = |slot| ask::<u64>(&mut client, &format!("CLUSTER COUNTKEYSINSLOT {slot}"));
        assert_eq!([slot - 1, slot, slot + 1].map(&mut count), [0, 2, 0]);
        let keys: Vec<String> = ask(&mut client, &format!("CLUSTER GETKEYSINSLOT {slot} 1"));
        assert!(keys.len() == 1 && keys[0].starts_with(tag), "{keys:?}");
    }
    let error = command("CLUSTER COUNTKEYSINSLOT 16384").exec(&mut client).unwrap_err();
    assert!(error.to_string().contains("Invalid slot"), "{error}");

    let me: String = ask(&mut client, "CLUSTER MYID");
    assert_eq!(ask::<Vec<String>>(&mut client, &format!("CLUSTER REPLICAS {me}")), [""; 0]);
    assert_eq!(ask::<String>(&mut client, "CLUSTER MYSHARDID").len(), 40);

    assert!(ask::<String>(&mut client, "INFO cluster").contains("cluster_enabled:1"));
    ask::<()>(&mut client, "CONFIG SET cluster-enabled no");
    assert!(ask::<String>(&mut client, "INFO cluster").contains("cluster_enabled:0"));
    let error = command("CLUSTER SLOTS").exec(&mut client).unwrap_err();
    assert!(error.to_string().contains("cluster support disabled"), "{error}");
}

#[virtual_time::test]
fn health_gives_advice_while_a_name_in_reserve_users_is_not_a_user() {
    let nodes = Nodes::start();
    let mut client = nodes.redis(1);
    let has_advice = || {
        let output = run(&["health", "--addr", &nodes.client_addr(1)]).stdout;
        String::from_utf8(output).unwrap().contains("reserve-users is not a user")
    };

    let mut set = command("CONFIG SET reserve-users");
    set.arg("default worker");
    wait_for("the setting is accepted", || set.exec(&mut client).ok());
    wait_for("the advice appears", || has_advice().then_some(()));

    ask::<()>(&mut client, "ACL SETUSER worker on >password");
    wait_for("the advice disappears", || (!has_advice()).then_some(()));
}
