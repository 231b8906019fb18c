//! Each mistake of a user gets one clear message, and changes nothing.

use std::fs;
use std::net::TcpListener;

use oarlock_processes::Process;

use crate::support::processes::{Nodes, Start, free_ports, oarlock, run, run_err, wait_for};

fn serve(id: &str, dir: &std::path::Path, ports: &[u16]) -> Vec<String> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let dir = dir.display().to_string();
    ["serve", "--id", id, "--dir", &dir, "--client-addr", &address(ports[0]), "--peer-addr"]
        .map(str::to_owned)
        .into_iter()
        .chain([address(ports[1])])
        .collect()
}

fn fails(args: &[String]) -> String {
    run_err(&args.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn wrong_flags_are_named() {
    for (args, named) in [
        (&["cluster", "--nodes", "0"][..], "--nodes"),
        (&["cluster", "--client-port", "7001", "--peer-port", "7002"], "overlap"),
        (&["cluster", "--peer-port", "65535"], "65537"),
        (&["serve", "--id", "1"], "--dir"),
        (&["status", "--addr", "nonsense"], "nonsense"),
        (&["put", "key"], "VALUE"),
        (&["fly"], "fly"),
    ] {
        let error = run_err(args);
        assert!(error.contains(named), "{args:?}: {error}");
    }
}

#[test]
fn an_address_without_a_node_is_named() {
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let error = run_err(&["status", "--addr", &address]);
    assert!(error.contains(&address) && error.contains("--addr"), "{error}");
}

#[test]
fn a_port_in_use_is_reported_and_no_directory_is_created() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let free = free_ports(1)[0];
    let dir = tempfile::tempdir().unwrap();
    for ports in [[port, free], [free, port]] {
        let node = dir.path().join("node");
        let error = fails(&serve("1", &node, &ports));
        assert!(error.contains(&port.to_string()) && error.contains("choose another"), "{error}");
        assert!(!node.exists(), "nothing is made");
    }
}

#[test]
fn a_node_whose_input_has_ended_still_says_why_it_cannot_start() {
    let dir = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_addr = silent.local_addr().unwrap().to_string();
    let mut args = serve("2", dir.path(), &free_ports(2));
    args.extend(["--stop-with-stdin", "--join", &silent_addr].map(str::to_owned));

    let error = fails(&args);
    assert!(error.contains(&format!("no answer from {silent_addr}")), "{error}");
}

#[test]
fn a_directory_in_use_or_of_another_node_is_refused() {
    let mut nodes = Nodes::start();
    drop(nodes.redis(1));
    let dir = nodes.dir_of(1);
    let error = fails(&serve("1", &dir, &free_ports(2)));
    assert!(error.contains("in use") && error.contains("process"), "{error}");

    nodes.kill(1);
    let error = fails(&serve("2", &dir, &free_ports(2)));
    assert!(error.contains("node") && error.contains(&dir.display().to_string()), "{error}");
    let mut other_cluster = serve("1", &dir, &free_ports(2));
    other_cluster.extend(["--cluster-id".to_owned(), "7".to_owned()]);
    let error = fails(&other_cluster);
    assert!(error.contains("cluster"), "{error}");
}

#[test]
fn a_damaged_log_is_named_and_left_as_it_is() {
    let mut nodes = Nodes::start();
    let mut connection = nodes.redis(1);
    for number in 0..20 {
        let () = redis::Commands::set(&mut connection, format!("key-{number}"), "x".repeat(200))
            .unwrap();
    }
    nodes.wait_until_stored();
    nodes.kill(2);
    let dir = nodes.dir_of(2);
    let mut files: Vec<_> =
        fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let contains = |path: &std::path::PathBuf| {
        fs::read(path).is_ok_and(|bytes| bytes.windows(200).any(|w| w == [b'x'; 200]))
    };
    let segment = files.into_iter().find(contains).expect("the writes are in some segment");
    let mut bytes = fs::read(&segment).unwrap();
    let first = bytes.windows(200).position(|w| w == [b'x'; 200]).unwrap();
    bytes[first] ^= 1;
    fs::write(&segment, &bytes).unwrap();

    let args = nodes.serve_args(2);
    let output = run(&args.iter().map(String::as_str).collect::<Vec<_>>());
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success(), "it must not start");
    let name = segment.file_name().unwrap().to_string_lossy().into_owned();
    assert!(error.contains(&name) && error.contains("offset"), "{error}");
    assert_eq!(fs::read(&segment).unwrap(), bytes, "the evidence is left as it is");
}

#[test]
fn clients_without_the_password_neither_read_nor_write() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    let start = || {
        let args = vec!["--password-file".to_owned(), file.display().to_string()];
        Start { args, ..Start::default() }
    };
    let none = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let mut args = serve("1", &dir.path().join("node"), &free_ports(2));
        args.extend(start().args);
        fails(&args)
    };
    assert!(none("").contains("no password") && none("\nsecret").contains("no password"));
    std::fs::write(&file, "secret\n").unwrap();
    let nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start());
    nodes.leader();
    let connect = |password: &str| {
        let url = format!("redis://{password}{}/", nodes.client_addr(1));
        redis::Client::open(url).unwrap().get_connection()
    };
    let mut connection = wait_for("a connection", || connect(":secret@").ok());
    wait_for("a leader", || redis::Commands::set::<_, _, ()>(&mut connection, "k", "v").ok());
    let error = connect("").and_then(|mut c| redis::Commands::get::<_, String>(&mut c, "k"));
    assert!(error.unwrap_err().to_string().contains("NOAUTH"));
    // A program on the same machine needs no password if it uses Oarlock's own protocol.
    let addr = nodes.client_addr(2);
    assert_eq!(crate::support::processes::run_ok(&["get", "k", "--addr", &addr]).trim(), "v");
}

#[test]
fn nodes_with_a_secret_refuse_those_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    let args = vec!["--secret-file".to_owned(), file.display().to_string()];
    for wrong in ["", "hunter2", &"0123456789abcdeg".repeat(4)] {
        fs::write(&file, wrong).unwrap();
        let node = dir.path().join("node");
        let error = fails(&[serve("1", &node, &free_ports(2)), args.clone()].concat());
        assert!(error.contains("secret has 64 hexadecimal digits"), "{error}");
        assert!(error.contains(&file.display().to_string()) && !node.exists(), "{error}");
    }
    fs::write(&file, "0123456789abcdef".repeat(4) + "\n").unwrap();
    let start = Start { args, ..Start::default() };
    let mut nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    nodes.wait_for_bootstrap();
    let () = redis::Commands::set(&mut nodes.redis(1), "k", "v").unwrap();
    let read = |nodes: &Nodes| redis::Commands::get::<_, String>(&mut nodes.redis(3), "k").unwrap();
    assert_eq!(read(&nodes), "v");

    nodes.kill(3);
    let mut without = nodes.serve_args(3);
    without.truncate(without.len() - 2);
    let log = nodes.path().join("stranger.log");
    let stranger = Process::start(oarlock(&without).arg("--stop-with-stdin"), log).unwrap();
    let refused = "expected a secret, found none: give every node the same";
    stranger.log().wait_for(refused);
    drop(stranger);
    wait_for("the others' logs say so too", || {
        let log = |id| fs::read_to_string(nodes.log_of(id)).unwrap();
        [1, 2].into_iter().any(|id| log(id).contains(refused)).then_some(())
    });
    nodes.start_node(3);
    assert_eq!(read(&nodes), "v");
}
