//! Clusters with mixed feature levels. A node with `--hold-level 1` simulates an earlier release;
//! `oarlock-chaos upgrade` runs the real release.

use oarlock::kvserver::{Level, Op, Request};
use oarlock::raft::EntryKind;
use oarlock::storage::Identity;
use oarlock::storage::inspect::Salvage;
use oarlock::{Entry, EntryId, codec};
use serde_json::json;

use crate::support::commands::{execute, query};
use crate::support::gateway::Gateway;
use crate::support::processes::{Nodes, Start, run_err, run_ok, wait_for};

/// A wrapper command that starts a node with `--hold-level`, which keeps the cluster from raising
/// its feature level.
fn holding() -> Vec<String> {
    ["sh", "-c", r#"exec "$0" "$@" --hold-level 1"#].map(str::to_owned).to_vec()
}

fn info(nodes: &Nodes, id: usize) -> String {
    redis::cmd("INFO").arg("raft").query(&mut nodes.redis(id)).unwrap()
}

/// Sends a command of level 2.
fn config_set(nodes: &Nodes, id: usize) -> redis::RedisResult<()> {
    redis::cmd("CONFIG").arg(&["SET", "maxmemory", "1gb"]).query(&mut nodes.redis(id))
}

#[virtual_time::test]
fn one_node_holds_back_the_feature_level_of_all_groups_until_its_hold_is_removed() {
    let start = Start { through: [Vec::new(), Vec::new(), holding()], ..Start::default() };
    let mut nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    let addr = nodes.client_addr(1);
    run_ok(&["put", "k", "v", "--addr", &addr]);
    run_ok(&["group", "add", "--addr", &addr]);

    let hint = "node 3 holds level 1 (start it without `--hold-level`)";
    let status = run_ok(&["status", "--addr", &addr]);
    let cells = format!("{}    1\n", env!("CARGO_PKG_VERSION"));
    assert!(status.contains(hint) && status.matches(&cells).count() == 3, "{status}");
    wait_for("INFO names the node", || info(&nodes, 2).contains(hint).then_some(()));
    let refusal = config_set(&nodes, 2).unwrap_err().to_string();
    assert!(refusal.contains(hint), "{refusal}");
    assert_eq!(nodes.full_status(1).unwrap()["group_levels"], json!({"1": 1, "2": 1}));

    nodes.terminate(3);
    nodes.start_node_through(3, &[]);
    let risen = json!({"1": 5, "2": 5});
    wait_for("both groups rise", || (nodes.full_status(1)?["group_levels"] == risen).then_some(()));
    wait_for("INFO has it", || info(&nodes, 1).contains("raft_level:5\r").then_some(()));
    assert_eq!(run_ok(&["get", "k", "--addr", &addr]), "v\n");
}

#[virtual_time::test]
fn a_gateway_refuses_a_command_of_a_higher_level_only_until_the_level_has_risen() {
    const XDELEX: &str = "XDELEX stream IDS 1 1-1";

    let holding = ["sh", "-c", r#"exec "$0" "$@" --hold-level 4"#].map(str::to_owned).to_vec();
    let start = Start { through: [Vec::new(), Vec::new(), holding], ..Start::default() };
    let mut nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    let gateway = Gateway::to(&nodes, "");
    let mut redis = gateway.redis();
    execute(&mut redis, "XADD stream 1-1 field value");

    let assert_is_refused = |redis: &mut redis::Connection, line: &str| {
        let error = query::<()>(redis, line).unwrap_err().to_string();
        assert!(error.contains("at level 4, not yet at 5"), "{line}: {error}");
    };
    for line in [XDELEX, "XTRIM stream MAXLEN 5 ACKED", "CONFIG SET reserve-users worker"] {
        assert_is_refused(&mut redis, line);
    }
    execute(&mut redis, "MULTI");
    execute(&mut redis, "SET marker 1");
    assert_is_refused(&mut redis, XDELEX);
    assert_eq!(query::<()>(&mut redis, "EXEC").unwrap_err().code(), Some("EXECABORT"));
    assert_eq!(query(&mut redis, "EXISTS marker"), Ok(0));

    // The gateway polls only twice per second, so the node accepts the command before the gateway hears of the raise.
    nodes.terminate(3);
    nodes.start_node_through(3, &[]);
    let mut at_node = nodes.redis(1);
    wait_for("the level rises", || query::<()>(&mut at_node, XDELEX).ok());
    execute(&mut redis, XDELEX);

    let new_gateway = Gateway::to(&nodes, "");
    let mut redis = new_gateway.redis();
    for line in ["MULTI", XDELEX, "EXEC"] {
        execute(&mut redis, line);
    }
}

#[virtual_time::test]
fn a_new_cluster_refuses_a_node_of_a_lower_level_and_its_backup_keeps_the_level() {
    let mut nodes = Nodes::start();
    let addr = nodes.client_addr(1);
    // The first command may fail because there is no leader yet, but never because the feature
    // level is too low.
    wait_for("a leader", || match config_set(&nodes, 1) {
        Err(error) if matches!(error.code(), Some("CLUSTERDOWN" | "UNKNOWNRESULT")) => None,
        result => Some(result),
    })
    .unwrap();
    run_ok(&["put", "k", "v", "--addr", &addr]);

    let new = nodes.new_place();
    nodes.start_node_through(new, &holding());
    let error = run_err(&["member", "add", &nodes.member(new), "--addr", &addr]);
    assert!(error.contains("at level 5, but node 4 holds level 1"), "{error}");
    assert!(!run_ok(&["member", "list", "--addr", &addr]).contains("learner"));

    // The restored node runs with `--hold-level 1`, so it cannot raise the feature level itself. A
    // higher level can only come from the backup.
    let restored = nodes.new_place();
    let dir = nodes.dir_of(restored).display().to_string();
    run_ok(&["backup", &dir, "--addr", &addr]);
    assert_eq!(run_ok(&["log", "dump", &dir]).matches(": raises the level to 5\n").count(), 1);
    run_ok(&["log", "new-cluster", &dir, &nodes.member(restored)]);
    nodes.start_node_through(restored, &holding());
    assert_eq!(run_ok(&["get", "k", "--addr", &nodes.client_addr(restored)]), "v\n");
    let status = run_ok(&["status", "--addr", &nodes.client_addr(restored)]);
    assert!(status.contains("holds level 1 in vain: the cluster is at level 5"), "{status}");
}

#[virtual_time::test]
fn a_node_that_meets_an_unknown_feature_level_exits_with_3_and_names_the_version() {
    let mut nodes = Nodes::start();
    let new = nodes.new_place();
    let dir = nodes.dir_of(new).display().to_string();
    run_ok(&["put", "k", "v", "--addr", &nodes.client_addr(1)]);
    run_ok(&["backup", &dir, "--addr", &nodes.client_addr(1)]);

    // The backup gets one more entry, as a later release would write it.
    let mut salvage = Salvage::read(dir.as_ref()).unwrap();
    let ops = vec![Op::RaiseLevel { level: Level::new(77), release: "9.1.0".into() }];
    let data = codec::encode(&Request { ops, ..Request::raise_level(Level::TWO) }).unwrap().into();
    let id = EntryId::new(salvage.last().index + 1, salvage.last().term);
    salvage.entries.push(Entry { id, tag: EntryKind::Command.tag(), data });
    salvage.put_in_place(Identity { cluster_id: 7, node_id: 9 }).unwrap();

    run_ok(&["log", "new-cluster", &dir, &nodes.member(new)]);
    nodes.start_node(new);
    let status = wait_for("it ends", || nodes.ended(new));
    let log = nodes.last_words(new);
    assert!(status.code() == Some(3) && log.contains("run Oarlock 9.1.0 or later"), "{log}");
}

#[virtual_time::test]
fn settings_reach_a_group_that_is_added_later_and_each_change_reaches_all_groups() {
    let nodes = Nodes::start();
    let set_maxmemory = |id, size| {
        let mut command = redis::cmd("CONFIG");
        command.arg(&["SET", "maxmemory", size]).exec(&mut nodes.redis(id)).unwrap();
    };
    // The slots of these two keys are in different groups once there are two.
    let refusals = |id| {
        ["a", "b"].map(|key| {
            let result = redis::cmd("APPEND").arg(&[key, "value"]).exec(&mut nodes.redis(id));
            result.is_err_and(|error| error.code() == Some("OOM"))
        })
    };

    assert_eq!(refusals(1), [false; 2]);
    set_maxmemory(1, "1");
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    assert_eq!(refusals(2), [true; 2]);

    set_maxmemory(2, "1mb");
    assert_eq!(refusals(3), [false; 2]);
    set_maxmemory(3, "1");
    assert_eq!(refusals(1), [true; 2]);
}
