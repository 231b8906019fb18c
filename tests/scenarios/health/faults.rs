//! A dead node, a wiped node and a lost majority are reported by every interface that shows health.

use std::time::{Duration, Instant};

use super::watched::{ask, get, three_nodes, try_get, wait_until_ready};
use crate::support::processes::{Nodes, run, run_err, run_ok, wait_for};

/// A fault must show within this time.
const SHOWS_WITHIN: Duration = Duration::from_secs(5);

/// The exit code and the output of `oarlock health` at node 1.
fn health(nodes: &Nodes, flags: &[&str]) -> (i32, String) {
    let output = run(&[&["health", "--addr", &nodes.client_addr(1)], flags].concat());
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

/// Waits until the metrics and the console at `port` have a finding with these `labels`.
#[track_caller]
fn shows(port: u16, kind: &str, labels: &str) {
    let began = Instant::now();
    let line = format!("oarlock_finding{{kind=\"{kind}\",{labels}}} 1");
    wait_for(&line, || get(port, "/metrics").body.contains(&line).then_some(()));
    assert!(began.elapsed() < SHOWS_WITHIN, "{kind} after {:?}", began.elapsed());
    assert!(get(port, "/api/state").body.contains(&format!("\"kind\":\"{kind}\"")));
}

#[virtual_time::test]
fn faults_show_in_the_verdict_the_metrics_the_probes_and_info() {
    let (mut nodes, ports) = three_nodes();
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    let healthy = "All is well: 3 nodes, 2 groups.\nAny one node may be stopped.\n";
    wait_for(healthy, || (health(&nodes, &[]) == (0, healthy.to_owned())).then_some(()));
    let mut client = nodes.redis(1);

    // `oarlock health` fails at once, without waiting for the `dead_node` finding.
    nodes.kill(3);
    assert_ne!(health(&nodes, &[]).0, 0);
    shows(ports[1], "dead_node", r#"severity="warning",node="3""#);
    let (code, text) = health(&nodes, &[]);
    assert!(code == 8 && text.contains("oarlock member replace 3 4="), "{code}: {text}");
    assert_eq!((health(&nodes, &["--node", "2"]).0, health(&nodes, &["--node", "3"]).0), (8, 0));
    assert!(ask::<String>(&mut client, "INFO cluster").contains("cluster_nodes_dead:1"));
    assert_eq!([1, 2].map(|id| get(ports[id], "/readyz?voter").code), [200; 2]);

    std::fs::remove_dir_all(nodes.dir_of(3)).unwrap();
    nodes.start_node(3);
    shows(ports[1], "lost_node", r#"severity="warning",node="3""#);
    wait_until_ready(ports[3]);
    assert_eq!(get(ports[3], "/readyz?voter").code, 503);
    assert_eq!(health(&nodes, &[]).0, 8);
    let refusal = run_err(&["member", "add", &nodes.member(3), "--addr", &nodes.client_addr(1)]);
    assert!(refusal.contains("member replace"), "{refusal}");

    nodes.kill(2);
    shows(ports[1], "lost_majority", r#"severity="critical""#);
    wait_for("both groups", || {
        get(ports[1], "/api/state").body.contains("Every group has lost").then_some(())
    });
    let (code, json) = health(&nodes, &["--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((code, &json["findings"][0]["kind"]), (9, &"lost_majority".into()));
    assert_eq!((get(ports[1], "/readyz").code, get(ports[1], "/livez").code), (503, 200));
    assert_eq!(json["findings"][0]["groups"], serde_json::json!([1, 2]));
    assert_eq!(get(ports[3], "/readyz").code, 503, "the lost node still names a leader");
    let info: String = ask(&mut client, "CLUSTER INFO");
    assert!(info.contains("cluster_state:fail") && info.contains("slots_fail:16384"), "{info}");

    // A node that has had no leader since its start does not know the current users, and cannot
    // check permissions. So its console must not show any key names.
    nodes.kill(1);
    nodes.start_node(1);
    let state = || try_get(ports[1], "/api/state").filter(|page| page.code == 200);
    assert!(wait_for("the console", state).body.contains("\"slow\":null"));
    assert_eq!(get(ports[1], "/api/queues").code, 503);
}
