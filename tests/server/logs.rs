//! A node's log on standard error, while nothing reads it.

use std::io::Read as _;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use crate::processes::{free_ports, oarlock, wait_for};

/// These writes log more lines than fit into the pipe and the logger's queue.
const WRITES: usize = 10_000;

#[test]
fn a_node_whose_log_is_not_read_serves_its_clients_and_stops() {
    let dir = tempfile::tempdir().expect("a directory");
    let [client, peer] = free_ports(2)[..] else { panic!("two ports") };
    let (client, peer) = (format!("127.0.0.1:{client}"), format!("127.0.0.1:{peer}"));
    let args = ["serve", "--id", "1", "--client-addr", &client, "--peer-addr", &peer, "--dir"];
    let mut command = oarlock(args);
    command.arg(dir.path().join("node")).env("RUST_LOG", "trace").stderr(Stdio::piped());
    let mut node = command.spawn().expect("the program starts");
    let redis = redis::Client::open(format!("redis://{client}/")).expect("a good address");
    let mut redis = wait_for("a connection", || redis.get_connection().ok());
    for number in 0..WRITES {
        let set = redis::cmd("SET").arg("key").arg(number).query::<()>(&mut redis);
        set.expect("it is answered");
    }
    kill_process(Pid::from_child(&node), Signal::TERM).expect("it is ours");
    let ended = wait_for("its end", || node.try_wait().expect("it is ours"));
    assert!(ended.success(), "{ended}");
    let mut log = String::new();
    node.stderr.take().expect("it is piped").read_to_string(&mut log).expect("text");
    assert!(log.contains(" INFO "), "{log}");
}
