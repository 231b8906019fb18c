//! Nodes of mixed levels. A node with `--hold-level 1` stands for one of an earlier release;
//! `oarlock-chaos upgrade` runs the real one.

use serde_json::json;

use crate::processes::{Nodes, Start, run_err, run_ok, wait_for};

/// A wrapper for a node's command line that adds the hold.
fn holding() -> Vec<String> {
    ["sh", "-c", r#"exec "$0" "$@" --hold-level 1"#].map(str::to_owned).to_vec()
}

fn info(nodes: &Nodes, id: usize) -> String {
    redis::cmd("INFO").arg("raft").query(&mut nodes.redis(id)).unwrap()
}

#[test]
fn one_node_holds_the_level_of_all_groups_until_it_lets_go() {
    let start = Start { through: [Vec::new(), Vec::new(), holding()], ..Start::default() };
    let mut nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    let addr = nodes.client_addr(1);
    run_ok(&["put", "k", "v", "--addr", &addr]);
    run_ok(&["group", "add", "--addr", &addr]);

    let cure = "node 3 holds level 1 (start it without `--hold-level`)";
    let status = run_ok(&["status", "--addr", &addr]);
    let cells = format!("{}    1\n", env!("CARGO_PKG_VERSION"));
    assert!(status.contains(cure) && status.matches(&cells).count() == 3, "{status}");
    wait_for("INFO names the node", || info(&nodes, 2).contains(cure).then_some(()));
    assert_eq!(nodes.status(1).unwrap()["group_levels"], json!({"1": 1, "2": 1}));

    nodes.terminate(3);
    nodes.start_node_through(3, &[]);
    let risen = json!({"1": 2, "2": 2});
    wait_for("both groups rise", || (nodes.status(1)?["group_levels"] == risen).then_some(()));
    wait_for("INFO has it", || info(&nodes, 1).contains("raft_level:2\r").then_some(()));
    assert_eq!(run_ok(&["get", "k", "--addr", &addr]), "v\n");
}

#[test]
fn a_new_cluster_refuses_a_node_of_a_lower_level_and_its_backup_keeps_the_level() {
    let mut nodes = Nodes::start();
    let addr = nodes.client_addr(1);
    run_ok(&["put", "k", "v", "--addr", &addr]);

    let new = nodes.new_place();
    nodes.start_node_through(new, &holding());
    let error = run_err(&["member", "add", &nodes.member(new), "--addr", &addr]);
    assert!(error.contains("at level 2, but node 4 holds level 1"), "{error}");
    assert!(!run_ok(&["member", "list", "--addr", &addr]).contains("learner"));

    // The restored node holds level 1, so its level can come only from the backup.
    let restored = nodes.new_place();
    let dir = nodes.dir_of(restored).display().to_string();
    run_ok(&["backup", &dir, "--addr", &addr]);
    assert_eq!(run_ok(&["log", "dump", &dir]).matches(": raises the level to 2\n").count(), 1);
    run_ok(&["log", "new-cluster", &dir, &nodes.member(restored)]);
    nodes.start_node_through(restored, &holding());
    assert_eq!(run_ok(&["get", "k", "--addr", &nodes.client_addr(restored)]), "v\n");
    let status = run_ok(&["status", "--addr", &nodes.client_addr(restored)]);
    assert!(status.contains("holds level 1 in vain: the cluster is at level 2"), "{status}");
}
