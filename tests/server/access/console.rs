//! The console's login by a client certificate.

use std::io::{Read as _, Write as _};

use super::secured::{Node, ask, connect};
use crate::support::certificates::Authority;
use crate::support::processes::free_ports;

#[test]
fn a_certificate_names_the_user_of_the_console() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let http = format!("127.0.0.1:{}", free_ports(1)[0]);
    let flags = format!("{} --tls-ca {} --http-addr {http}", ca.sign("node").flags(), ca.file);
    let node = Node::start(dir.path(), &flags);

    let [watcher, stranger] = ["watcher", "stranger"].map(|name| ca.files(Some(&ca.sign(name))));
    let mut redis = connect(&node.addr, stranger.clone()).unwrap();
    let add = ["ACL", "SETUSER", "watcher", "on", ">unused", "~*", "&*", "+@all"];
    assert_eq!(ask(&mut redis, &add), redis::Value::Okay);
    assert_eq!(ask(&mut redis, &["ACL", "SETUSER", "default", "off"]), redis::Value::Okay);

    for (files, status) in [(watcher, "HTTP/1.1 200"), (stranger, "HTTP/1.1 401")] {
        let mut stream = connect(&http, files).unwrap();
        stream.write_all(b"GET /api/state HTTP/1.1\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with(status), "{response}");
    }
}
