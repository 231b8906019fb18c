//! A node that restarts without its directory, or with an older copy of it, neither votes nor
//! counts towards a majority, and reports that.

use std::fs;
use std::process::Command;
use std::time::Duration;

use oarlock_processes::Process;
use redis::Commands as _;

use crate::support::processes::{
    Nodes, Start, host_of, is_simulated, oarlock, run, run_ok, wait_for,
};

const SLOW_SYNC: Duration = Duration::from_millis(500);

/// The health issue that keeps node `id` from taking part, if the node reports one.
fn trouble(nodes: &Nodes, id: usize) -> Option<String> {
    let status = nodes.status(id)?;
    let members = status["members"].as_array()?;
    let own = members.iter().find(|member| member["id"].as_u64() == Some(id as u64))?;
    own["status"]["trouble"].as_str().map(str::to_owned)
}

/// Bootstraps three nodes and waits until all have the log. Also returns the leader's id.
fn founded() -> (Nodes, usize) {
    let nodes = Nodes::start();
    let _: () = nodes.redis(1).set("key", "value").expect("a cluster that works");
    nodes.wait_until_stored();
    let leader = nodes.leader();
    (nodes, leader)
}

#[virtual_time::test]
fn a_node_reports_its_lost_directory_and_the_suggested_command_replaces_it() {
    let (mut nodes, leader) = founded();
    let lost = leader % 3 + 1;
    nodes.kill(lost);
    fs::remove_dir_all(nodes.dir_of(lost)).expect("its directory");
    nodes.start_node(lost);
    // Wait for the advice. The node can give it only once the leader has contacted it. Until then,
    // the node only knows that a cluster exists.
    let advice = format!("oarlock member replace {lost} 4=");
    wait_for("what to do", || trouble(&nodes, lost).filter(|said| said.contains(&advice)));
    // The leader learns of the lost directory from the node's reply, and so logs it a little later
    // than the node does.
    let line = format!("node {lost} has lost what it had on disk");
    wait_for("the leader's error", || nodes.log(leader).text().contains(&line).then_some(()));
    let new = nodes.start_joining();
    let (member, addr) = (nodes.member(new), nodes.client_addr(leader));
    let said = run_ok(&["member", "replace", &lost.to_string(), &member, "--addr", &addr]);
    assert!(said.contains("done"), "{said}");
    let found: String = nodes.redis(new).get("key").expect("it serves clients");
    assert_eq!(found, "value");
}

#[virtual_time::test]
fn two_nodes_without_directories_do_not_bootstrap_a_second_cluster() {
    let (mut nodes, leader) = founded();
    let lost = [leader % 3 + 1, (leader + 1) % 3 + 1];
    (1..=3).for_each(|id| nodes.kill(id));
    for id in lost {
        fs::remove_dir_all(nodes.dir_of(id)).expect("its directory");
    }
    (1..=3).for_each(|id| nodes.start_node(id));
    for id in lost {
        let said = wait_for("what is wrong", || trouble(&nodes, id));
        assert!(said.contains(&format!("node {leader} has the log")), "{said}");
    }
    let written: redis::RedisResult<()> = nodes.redis(lost[0]).set("key", "other");
    assert!(written.is_err(), "an empty store was filled");
}

#[virtual_time::test]
fn two_empty_strict_nodes_wait_while_the_node_with_the_data_is_down() {
    let start = Start { args: vec!["--no-bootstrap".to_owned()], ..Start::default() };
    let mut nodes = Nodes::start_in(tempfile::tempdir().expect("a temporary directory"), start);
    let said = wait_for("what to do", || trouble(&nodes, 1));
    assert!(said.contains("oarlock bootstrap --dir"), "{said}");
    wait_for("the same advice from `health`", || {
        let health = run(&["health", "--addr", &nodes.client_addr(1)]);
        String::from_utf8_lossy(&health.stdout).contains("oarlock bootstrap --dir").then_some(())
    });
    assert!(nodes.log(1).text().contains("oarlock bootstrap --dir"));

    for id in 1..=3 {
        nodes.kill(id);
        run_ok(&["bootstrap", "--dir", nodes.dir_of(id).to_str().expect("text")]);
    }
    (1..=3).for_each(|id| nodes.start_node(id));
    wait_for("a write", || nodes.redis(1).set::<_, _, ()>("key", "value").ok());

    (1..=3).for_each(|id| nodes.kill(id));
    for id in [2, 3] {
        fs::remove_dir_all(nodes.dir_of(id)).expect("its directory");
        nodes.start_node(id);
    }
    wait_for("what is wrong", || trouble(&nodes, 2));
    assert!(nodes.redis(2).set::<_, _, ()>("key", "other").is_err(), "an empty store was filled");
}

#[virtual_time::test]
fn a_node_detects_that_its_directory_was_rolled_back_to_an_older_copy() {
    let (mut nodes, leader) = founded();
    let id = leader % 3 + 1;
    nodes.kill(id);
    let (dir, copy) = (nodes.dir_of(id), nodes.dir_of(id).with_extension("copy"));
    let copied = Command::new("cp").arg("-r").args([&dir, &copy]).status().expect("cp runs");
    assert!(copied.success());

    // With a slow disk, the node applies the writes long before it acknowledges them. Only the loss
    // of an acknowledged entry is a rollback.
    if is_simulated() {
        host_of(id).change_disk(|disk| disk.sync_time = SLOW_SYNC..SLOW_SYNC * 2);
    }
    nodes.start_node(id);
    let mut redis = nodes.redis(leader);
    for i in 0..20 {
        let _: () = redis.set(i, i).expect("a cluster that works");
    }
    nodes.wait_until_stored();
    nodes.kill(id);
    fs::remove_dir_all(&dir).expect("its directory");
    fs::rename(&copy, &dir).expect("the copy");
    nodes.start_node(id);
    let said = wait_for("what is wrong", || trouble(&nodes, id));
    assert!(said.contains("has lost what it had on disk"), "{said}");
}

/// Node 3 was first started without its `--peer` arguments, and has bootstrapped a cluster of its
/// own.
#[virtual_time::test]
fn nodes_with_a_different_member_list_do_not_bootstrap_a_second_cluster() {
    let mut nodes = Nodes::start_in(
        tempfile::tempdir().expect("a temporary directory"),
        Start { args: ["--cluster-id", "7"].map(str::to_owned).into(), ..Start::default() },
    );
    for id in 1..=3 {
        nodes.kill(id);
        // The node may not have created its directory yet.
        drop(fs::remove_dir_all(nodes.dir_of(id)));
    }
    let mut without_peers = nodes.serve_args(3);
    without_peers.truncate(without_peers.iter().position(|arg| arg == "--peer").expect("a peer"));
    let mut alone = oarlock(without_peers);
    alone.args(["--cluster-id", "7", "--stop-with-stdin"]);
    let _alone = Process::start(&mut alone, nodes.path().join("alone.log")).expect("it starts");
    wait_for("a write", || nodes.redis(3).set::<_, _, ()>("key", "value").ok());
    nodes.start_node(1);
    nodes.start_node(2);
    for id in [1, 2] {
        let said = wait_for("what is wrong", || trouble(&nodes, id));
        assert!(said.contains("one of the nodes 1,2,3"), "{said}");
        assert!(said.contains("node 3 has the log of a cluster of the nodes 3"), "{said}");
        assert!(nodes.redis(id).set::<_, _, ()>("key", "other").is_err(), "two stores answer");
    }
    let found: String = nodes.redis(3).get("key").expect("it goes on");
    assert_eq!(found, "value");
}

/// Node 3 has run as a cluster of its own. A cluster's id is derived from its member list, so node
/// 3 has a different cluster id than nodes 1 and 2 expect, and refuses them.
#[virtual_time::test]
fn nodes_refused_by_a_listed_node_do_not_bootstrap_and_no_suggested_fix_removes_that_node() {
    let mut nodes = Nodes::start();
    for id in 1..=3 {
        nodes.kill(id);
        fs::remove_dir_all(nodes.dir_of(id)).expect("its directory");
    }
    let mut without_peers = nodes.serve_args(3);
    without_peers.truncate(without_peers.iter().position(|arg| arg == "--peer").expect("a peer"));
    let mut alone = oarlock(without_peers);
    alone.arg("--stop-with-stdin");
    let _alone = Process::start(&mut alone, nodes.path().join("alone.log")).expect("it starts");
    wait_for("a write", || nodes.redis(3).set::<_, _, ()>("key", "value").ok());

    nodes.start_node(1);
    nodes.start_node(2);
    wait_for("what is wrong", || trouble(&nodes, 1).filter(|it| it.contains("refused by node 3")));
    assert!(nodes.redis(1).set::<_, _, ()>("key", "other").is_err(), "two stores answer");
    for id in 1..=3 {
        let health = wait_for("the finding", || {
            let health = run(&["health", "--addr", &nodes.client_addr(id)]);
            let health = String::from_utf8(health.stdout).expect("text");
            health.contains(&format!("Node {id} is listed together")).then_some(health)
        });
        assert!(
            !health.contains("member remove") && !health.contains("member replace"),
            "{health}"
        );
    }
}
