//! `deploy/haproxy.cfg`, which gives clients one address without a gateway.

use std::process::Command;

use oarlock_processes::{Process, Signal, free_addr};
use redis::Commands as _;

use crate::health::watched::{three_nodes, wait_until_ready};
use crate::support::commands::query;
use crate::support::processes::{PATIENCE, redis_at, wait_for};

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
