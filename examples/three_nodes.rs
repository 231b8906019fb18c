//! Runs three complete nodes of the key-value store in one process, configured as `oarlock serve --members` would
//! configure them. The nodes discover each other, serve Redis clients and the web console, and keep serving after one
//! of them stops.
//!
//! `cargo run --example three_nodes`

use std::time::Duration;

use oarlock::server::{Config, ListedMembers, MemberSource, Server};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let peer_addrs = [7501, 7502, 7503].map(|port| format!("127.0.0.1:{port}"));

    let mut servers = Vec::new();
    for (nth, peer_addr) in (1..).zip(&peer_addrs) {
        let mut members = ListedMembers::new(MemberSource::Addresses(peer_addrs.to_vec()));
        members.peer_addr = Some(peer_addr.clone());
        let mut config = Config::new(dir.path().join(format!("node-{nth}")), members);
        config.http_addr = Some(format!("127.0.0.1:{}", 7600 + nth));
        servers.push(Server::start(config)?);
    }

    let mut clients = Vec::new();
    for server in &servers {
        let node =
            server.wait_until_serving(Duration::from_secs(30)).ok_or("a node does not serve")?;
        println!("node {} serves Redis clients on {}", node.id, node.client_addrs[0]);
        clients.push(redis::Client::open(format!("redis://{}", node.client_addrs[0]))?);
    }

    redis::cmd("SET").arg("greeting").arg("hello").exec(&mut clients[0].get_connection()?)?;
    servers.remove(0).shutdown()?;
    let greeting: String =
        redis::cmd("GET").arg("greeting").query(&mut clients[1].get_connection()?)?;
    println!("the node that took the write has stopped, and another says {greeting}");

    Ok(servers.into_iter().try_for_each(Server::shutdown)?)
}
