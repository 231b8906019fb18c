//! Load balancers: one between a gateway and the nodes, and `deploy/haproxy.cfg`, which gives clients one address
//! without a gateway.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use oarlock_processes::{Addrs, Cluster, Process, Proxy, Route, Signal, free_addr};
use redis::Commands as _;

use crate::health::watched::{get, three_nodes, wait_until_ready};
use crate::support::commands::query;
use crate::support::gateway::Gateway;
use crate::support::processes::{PATIENCE, program, redis_at, wait_for};

/// Starts three nodes that advertise client addresses at which nothing listens.
fn nodes_behind_nat() -> Cluster {
    let mut nodes = Cluster::in_temp_dir(program(), tempfile::tempdir().unwrap());
    (1..=3).for_each(|id| nodes.place(id, Addrs::free()));
    let peers = [1, 2, 3].map(|id| format!("--peer={id}={}/{}", nodes.addrs(id).peer, free_addr()));
    for id in 1..=3 {
        let command = nodes.serve(id).flags(&peers).command(program().command());
        nodes.start(id, command).unwrap();
    }
    nodes
}

#[virtual_time::test]
fn a_gateway_behind_one_load_balanced_address_hides_the_crash_of_a_follower() {
    let mut nodes = nodes_behind_nat();
    let follower = nodes.wait_for_leader().id % 3 + 1;
    let [first, second] = [follower, follower % 3 + 1].map(|id| nodes.client_addr(id));
    let addr = free_addr();
    let balance_to =
        |node| Proxy::start(addr, node, |_| Ok(Route::with_request_filter(|_, _| true))).unwrap();

    let balancer = balance_to(first);
    let gateway = Gateway::start(&[addr.to_string()], "");
    wait_until_ready(gateway.http_port);
    let mut redis = gateway.redis();
    sleep(Duration::from_secs(4));
    assert_eq!(query(&mut redis, "INCR count"), Ok(1));
    let metrics = get(gateway.http_port, "/metrics").body;
    assert!(metrics.contains("oarlock_gateway_nodes 1"), "{metrics}");

    nodes.kill(follower);
    drop(balancer);
    let _balancer = balance_to(second);
    assert_eq!(query(&mut redis, "INCR count"), Ok(2));
}

#[test]
#[ignore = "needs haproxy"]
fn haproxy_closes_the_connections_of_a_hung_node_and_routes_to_another() {
    let (nodes, http_ports) = three_nodes();
    let addr = free_addr();
    let mut settings =
        include_str!("../../../deploy/haproxy.cfg").replace("127.0.0.1:6379", &addr.to_string());
    for (id, http_port) in http_ports.iter().enumerate().skip(1) {
        wait_until_ready(*http_port);
        let server = format!("{} check port {http_port}", nodes.client_addr(id));
        settings = settings.replace(&format!("10.0.0.{id}:7001 check port 7201"), &server);
    }
    assert!(!settings.contains("10.0.0."), "{settings}");
    let file = nodes.path().join("haproxy.cfg");
    std::fs::write(&file, settings).unwrap();
    let _haproxy = Process::start(
        Command::new("haproxy").args(["-db", "-f"]).arg(file),
        nodes.path().join("haproxy.log"),
    )
    .unwrap();

    let mut redis = redis_at(addr);
    wait_for("a write", || redis.set::<_, _, ()>("a", 1).ok());
    let info: String = query(&mut redis, "CLIENT INFO").unwrap();
    let id = (1..=3)
        .find(|id| info.contains(&format!("laddr={} ", nodes.client_addr(*id))))
        .expect(&info);

    nodes.signal(id, Signal::STOP);
    redis.set_read_timeout(Some(PATIENCE)).unwrap();
    let error = query::<()>(&mut redis, "GET a").unwrap_err();
    assert!(error.is_io_error() && !error.is_timeout(), "{error}");
    assert_eq!(wait_for("another node", || redis_at(addr).get::<_, u64>("a").ok()), 1);
}
