//! What the tools report about a node just after its start, before the other nodes have reconnected to
//! it.

use crate::support::commands::run_at;
use crate::support::processes::Nodes;

/// Restarts a follower, and returns as soon as it serves. Returns the leader and that follower.
fn restart_follower(nodes: &mut Nodes) -> (usize, usize) {
    let leader = nodes.leader();
    let follower = leader % 3 + 1;
    nodes.kill(follower);
    nodes.start_node(follower);
    redis::cmd("PING").exec(&mut nodes.redis(follower)).unwrap();
    (leader, follower)
}

#[virtual_time::test]
fn no_tool_reports_a_node_that_has_just_started_as_down() {
    let mut nodes = Nodes::start();
    for _ in 0..3 {
        let (leader, _) = restart_follower(&mut nodes);
        let table = run_at(&nodes, leader, "member list");
        assert_eq!(table.matches(" yes ").count(), 3, "{table}");

        let (leader, follower) = restart_follower(&mut nodes);
        let health = crate::support::processes::run(&[
            "health",
            "--json",
            "--addr",
            &nodes.client_addr(leader),
        ]);
        let health: serde_json::Value = serde_json::from_slice(&health.stdout).unwrap();
        assert!(health["nodes"][follower - 1]["version"].is_string(), "{health}");
    }

    let (leader, _) = restart_follower(&mut nodes);
    run_at(&nodes, leader, "group add");
}
