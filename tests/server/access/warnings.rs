//! The warnings of a node that is reachable without authentication, or whose certificate does not
//! suit its clients.

use std::fs;

use rcgen::SanType;

use super::secured::{Node, run_line};
use super::{assert_denied, assert_done};
use crate::support::certificates::Authority;
use crate::support::processes::{free_ports, wait_for};

const OPEN_TO_CLIENTS: &str = "may do everything without a password";
const OPEN_TO_NODES: &str = "is trusted as a node";

#[test]
fn a_node_that_other_machines_reach_warns_while_it_needs_no_password_or_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    fs::write(&secret, "5e".repeat(32)).unwrap();
    let with_secret = format!("--secret-file {}", secret.display());

    let node = Node::start(dir.path(), "--listen-host 0.0.0.0");
    node.wait_for_log(OPEN_TO_CLIENTS);
    assert!(node.log().contains(OPEN_TO_NODES) && node.log().contains("ACL SETUSER default off"));
    let mut redis = redis::Client::open(format!("redis://{}", node.addr)).unwrap();
    let mut set_user = |rules: &str| {
        let rules: Vec<_> = rules.split(' ').collect();
        redis::cmd("ACL").arg("SETUSER").arg(rules).exec(&mut redis).ok()
    };
    set_user("admin on >a ~* &* +@all").unwrap();
    set_user("default off").unwrap();
    drop(node);

    // The node was killed, so only its log has the users.
    let node = Node::start(dir.path(), &format!("--listen-host 0.0.0.0 {with_secret}"));
    assert_denied(&node.tool("get k"), "needs a user");
    assert!(!node.log().contains(OPEN_TO_CLIENTS) && !node.log().contains(OPEN_TO_NODES));

    let local = tempfile::tempdir().unwrap();
    let node = Node::start(local.path(), "");
    assert_done(&node.tool("put k v"));
    assert!(!node.log().contains(OPEN_TO_CLIENTS) && !node.log().contains(OPEN_TO_NODES));
}

#[test]
fn log_and_health_tell_of_a_certificate_that_lacks_the_nodes_host() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let other_host = SanType::DnsName("other.example".try_into().unwrap());
    let sign_for_other =
        || ca.sign_with("node", |it| it.subject_alt_names = vec![other_host.clone()]);
    let flags = sign_for_other().flags();
    let node = Node::start(dir.path(), &flags);
    let wait_for_finding = |is_expected: bool| {
        wait_for("the health", || {
            let health = String::from_utf8(node.tool(&format!("health {flags}")).stdout).unwrap();
            let is_found = health.contains("of node 1 does not name 127.0.0.1");
            (!health.is_empty() && is_found == is_expected).then_some(())
        });
    };
    let warning_count = || node.log().matches("does not name 127.0.0.1").count();
    wait_for_finding(true);
    assert_eq!(warning_count(), 1);

    ca.sign("node");
    node.wait_for_log("loaded the renewed TLS files");
    wait_for_finding(false);
    assert_eq!(warning_count(), 1);

    sign_for_other();
    wait_for("a second warning", || (warning_count() == 2).then_some(()));
}

#[test]
fn a_node_with_a_certificate_of_its_own_is_told_how_to_join() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let first = Node::start(dir.path(), &ca.sign("first").flags());
    let ports = free_ports(2);
    let [addr, peer] = [0, 1].map(|nth| format!("127.0.0.1:{}", ports[nth]));
    let line = format!(
        "serve --stop-with-stdin --id 2 --dir {} --client-addr {addr} --peer-addr {peer} --join {} {}",
        dir.path().join("second").display(),
        first.addr,
        ca.sign("second").flags()
    );
    assert_denied(&run_line(&line), "--tls-auth-clients no");

    let trust = format!("--tls-ca {}", ca.file);
    let line = format!("{line} {trust} --tls-auth-clients no");
    let second = Node::run(&line, addr.clone(), &dir.path().join("second.log"));
    second.wait_for_log("serves clients on");
    assert_done(&first.tool(&format!("member add 2={peer}/{addr} {trust}")));
    assert_done(&second.tool(&format!("put k v {trust}")));
}
