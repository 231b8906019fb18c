//! Redis clients and tools at nodes that have a certificate.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use oarlock::rpc::tcp::{Stream, TLS_REQUIRED};
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use redis::Value;
use socket2::{Domain, Socket, Type};

use super::secured::{Node, ask, connect, encode, encrypt, expect, run_line};
use super::{assert_denied, assert_done};
use crate::support::certificates::Authority;
use crate::support::processes::{oarlock, wait_for};

#[test]
fn long_pipelines_and_values_pass_through_tls_in_both_directions() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let node = Node::start(dir.path(), &ca.sign("node").flags());
    let mut client = connect(&node.addr, ca.files(None)).unwrap();

    // Everything is sent before anything is read, so that the node's socket fills up.
    let value: String = (0..1_u32 << 20).map(|at| char::from(b'a' + (at % 23) as u8)).collect();
    let gets = encode(&["GET", "k"]).repeat(12);
    let pipeline = [encode(&["SET", "k", &value]), gets, b"PING\r\n".repeat(5000)].concat();
    client.write_all(&[&pipeline[..], b"QUIT\r\n"].concat()).unwrap();
    let values = format!("${}\r\n{value}\r\n", value.len()).repeat(12);
    expect(&mut client, format!("+OK\r\n{values}{}+OK\r\n", "+PONG\r\n".repeat(5000)).as_bytes());
    assert_eq!(client.read(&mut [0]).unwrap(), 0);

    let trust = format!("--tls-ca {}", ca.file);
    assert_eq!(node.tool(&format!("get k --no-newline {trust}")).stdout, value.as_bytes());
    let copy = format!("backup {}", dir.path().join("copy").display());
    let bench =
        "bench --clients 2 --keys 4 --reads 50 --value-bytes 100000 --seconds 0.1 --warmup 0";
    for line in ["put a b", "status", "member list", "group list", &copy, bench] {
        assert_done(&node.tool(&format!("{line} {trust}")));
    }
    assert_done(&run_line(&format!("lock name --addr {} {trust} -- true", node.addr)));
}

#[test]
fn each_mistake_of_a_client_is_named_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let [ca, other] = ["ca", "other"].map(|name| Authority::new(dir.path(), name));
    let trust = format!("--tls-ca {}", ca.file);
    let node = Node::start(dir.path(), &format!("{} {trust}", ca.sign("node").flags()));

    let get = |flags: &str| node.tool(&format!("get k {flags}"));
    assert_denied(&get(""), "takes only TLS connections; give --tls");
    assert_denied(&get(&format!("--tls-ca {}", other.file)), "not signed by a known authority");
    assert_denied(&get(&trust), "requires a client certificate");
    assert_denied(&get(&format!("{trust} {}", other.sign("eve").flags())), "requires a client");
    let alice = format!("{trust} {}", ca.sign("alice").flags());
    assert_denied(&get(&alice), "there is no key");
    let by_name = node.addr.replace("127.0.0.1", "localhost");
    assert_denied(&run_line(&format!("status --addr {by_name} {alice}")), "is for another host");
    node.wait_for_log("it has shown no certificate");

    // This certificate authority has the same name but a different key.
    let impostor = Authority::new(&dir.path().join("second"), "ca").sign("alice");
    assert_denied(&get(&format!("{trust} {}", impostor.flags())), "does not accept the client");

    let mut plain = Stream::from(TcpStream::connect(&node.addr).unwrap());
    plain.write_all(b"CLIENT SETINFO LIB-NAME a\r\nINFO\r\n").unwrap();
    expect(&mut plain, TLS_REQUIRED.repeat(2).as_bytes());

    let without = Node::start(&dir.path().join("second"), "");
    assert_denied(&without.tool(&format!("status {trust}")), "does not speak TLS at this address");
    without.wait_for_log("this node has no certificate");
}

#[test]
fn a_tool_in_the_environment_of_a_node_reaches_that_node() {
    let dir = tempfile::tempdir().unwrap();
    let [public, client_ca] = ["public", "clients"].map(|name| Authority::new(dir.path(), name));
    let own = public.sign_with("node", |params| {
        params.subject_alt_names.clear();
        params.extended_key_usages = vec![ServerAuth];
    });
    let flags = format!("{} --tls-ca {} --tls-auth-clients optional", own.flags(), client_ca.file);
    let node = Node::start(dir.path(), &flags);

    let mut tool = oarlock(["put", "k", "v", "--addr", &node.addr]);
    tool.env("OARLOCK_TLS_CERT", &own.cert).env("OARLOCK_TLS_KEY", &own.key);
    assert_done(&tool.env("OARLOCK_TLS_CA", &client_ca.file).output().unwrap());
}

#[test]
fn a_certificate_names_the_user_of_a_redis_client_and_of_a_tool() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let flags = format!("{} --tls-ca {}", ca.sign("node").flags(), ca.file);
    let node = Node::start(dir.path(), &flags);
    let [shop, admin, unknown_user] = ["shop", "admin", "of-no-user"].map(|name| ca.sign(name));
    let client = |own| connect(&node.addr, ca.files(Some(own))).unwrap();
    let says = |stream: &mut Stream, line: &str| {
        stream.write_all(format!("{line}\r\n").as_bytes()).unwrap();
        format!("{:?}", redis::Parser::new().parse_value(stream))
    };

    let mut first = client(&unknown_user);
    let make_admin = "ACL SETUSER admin on >unused ~* &* +@all";
    assert_eq!(says(&mut first, make_admin), "Ok(ok)");
    assert!(says(&mut first, "ACL WHOAMI").contains("default"));
    for line in ["ACL SETUSER shop on ~shop:* +@all -@dangerous", "ACL SETUSER default off"] {
        assert_eq!(says(&mut client(&admin), line), "Ok(ok)");
    }

    assert!(says(&mut client(&unknown_user), "GET shop:1").contains("NOAUTH"));
    assert_eq!(says(&mut client(&shop), "SET shop:1 v"), "Ok(ok)");
    assert!(says(&mut client(&shop), "SET other v").contains("No permissions to access a key"));
    let as_shop = |line: &str| node.tool(&format!("{line} --tls-ca {} {}", ca.file, shop.flags()));
    assert_done(&as_shop("get shop:1"));
    assert_denied(&as_shop("member remove 1"), "add the right with ACL SETUSER");
}

#[test]
fn a_job_is_confirmed_by_the_encrypted_bytes_that_have_arrived() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let node = Node::start(dir.path(), &ca.sign("node").flags());
    let mut client = connect(&node.addr, ca.files(None)).unwrap();
    let job = "j".repeat(24 << 10);
    let all_pops = ["CONFIG", "SET", "redeliver-pops", "all"];
    assert_eq!(ask(&mut client, &all_pops), Value::Okay);
    ask(&mut client, &["RPUSH", "q", &job]);

    let mut wait_for_pending = |count: usize| {
        let line = format!("pending_deliveries:{count}\r");
        let has_line = |info| matches!(info, Value::BulkString(text) if String::from_utf8_lossy(&text).contains(&line));
        wait_for(&line, || has_line(ask(&mut client, &["INFO"])).then_some(()));
        ask(&mut client, &["LLEN", "q"])
    };

    // The worker's receive buffer is too small for the job, so the job never arrives completely.
    // The many `PING`s first let TLS overhead accumulate, until the encrypted bytes exceed the
    // plaintext bytes by more than the job's length. A node that mixed up the two counts would
    // consider the job delivered.
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    socket.connect(&node.addr.parse::<SocketAddr>().unwrap().into()).unwrap();
    let mut worker = encrypt(socket.into(), ca.files(None)).unwrap();
    for _ in 0..1500 {
        worker.write_all(b"PING\r\n").unwrap();
        expect(&mut worker, b"+PONG\r\n");
    }
    worker.write_all(b"LPOP q\r\n").unwrap();
    worker.socket().peek(&mut [0]).unwrap();
    drop(worker);
    assert_eq!(wait_for_pending(0), Value::Int(1), "the job that has not arrived returns");

    let mut worker = connect(&node.addr, ca.files(None)).unwrap();
    assert_eq!(ask(&mut worker, &["LPOP", "q"]), Value::BulkString(job.into_bytes()));
    drop(worker);
    assert_eq!(wait_for_pending(0), Value::Int(0), "the job that has arrived stays away");
}

#[test]
fn a_handshake_that_is_too_long_ends_its_connection() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let node = Node::start(dir.path(), &ca.sign("node").flags());

    // A TLS `ClientHello` whose header announces 60,000 bytes, sent in TLS records of one byte
    // each.
    let hello = [1, 0, 0xEA, 0x60].into_iter().chain(std::iter::repeat_n(0, 20_000));
    let records: Vec<u8> = hello.flat_map(|byte| [0x16, 3, 1, 0, 1, byte]).collect();
    let mut socket = TcpStream::connect(&node.addr).unwrap();
    socket.write_all(&records).unwrap();
    socket.read_to_end(&mut Vec::new()).unwrap();
    node.wait_for_log("dropped the client");
    assert!(!node.log().contains("in time"));
}

#[test]
fn clients_of_the_second_address_are_told_the_second_addresses_of_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let first = oarlock_processes::consecutive_ports(8);
    let [client, peer, tls, sentinel] = [0, 2, 4, 6].map(|offset| first + offset);
    let line = format!(
        "cluster --nodes 2 --groups 2 --dir {} --client-port {client} --peer-port {peer} --tls-port {tls} \
         --sentinel-port {sentinel} {}",
        dir.path().join("data").display(),
        ca.sign("node").flags()
    );
    let cluster = Node::run(&line, format!("127.0.0.1:{client}"), &dir.path().join("log"));
    cluster.wait_for_log("Ctrl-C stops");

    let told = |port: u16, command: &str| {
        let mut stream = connect(&format!("127.0.0.1:{port}"), ca.files(None)).unwrap();
        let reply = format!("{:?}", ask(&mut stream, &command.split(' ').collect::<Vec<_>>()));
        let is_told = |port: &u16| {
            ["int(", "\"", ":"].iter().any(|it| reply.contains(&format!("{it}{port}")))
        };
        [client, client + 1, tls, tls + 1].into_iter().filter(is_told).collect::<Vec<_>>()
    };
    wait_for("both addresses", || (told(tls, "CLUSTER NODES") == [tls, tls + 1]).then_some(()));
    assert_eq!(told(tls, "CLUSTER SHARDS"), [tls, tls + 1]);
    for port in [tls, sentinel] {
        let master = told(port, "SENTINEL MASTERS");
        assert!(master == [tls] || master == [tls + 1], "{master:?}");
    }
    assert_eq!(told(tls, "SENTINEL SENTINELS any"), [tls + 1]);
    assert_eq!(told(client, "CLUSTER NODES"), [client, client + 1]);

    assert_done(&cluster.tool("put k v"));
    assert_denied(&run_line(&format!("get k --addr 127.0.0.1:{tls}")), "takes only TLS");

    // The nodes stop by themselves once `oarlock cluster` has ended.
    drop(cluster);
    for port in [peer, peer + 1] {
        wait_for("a node's end", || TcpStream::connect(("127.0.0.1", port)).is_err().then_some(()));
    }
}
