//! The promises that tests rely on without looking: reserved ports, and no process left behind.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::anyhow;

use crate::ports::reserve;
use crate::{
    Addrs, Cluster, PATIENCE, Polling, Process, Program, Signal, consecutive_ports, loopback,
};

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

#[test]
fn a_reserved_port_takes_a_listener_but_no_second_reservation() {
    let first = consecutive_ports(3);
    for port in first..first + 3 {
        assert_eq!(reserve(port).unwrap_err().kind(), ErrorKind::AddrInUse);
        TcpListener::bind(loopback(port)).unwrap();
    }
}

#[test]
fn a_port_with_a_listener_is_not_reserved() {
    let listener = TcpListener::bind(loopback(0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    assert_eq!(reserve(port).unwrap_err().kind(), ErrorKind::AddrInUse);
}

#[test]
fn a_wait_leaves_the_input_open_and_a_stop_closes_it() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Process::start(&mut Command::new("cat"), dir.path().join("log")).unwrap();

    let mut process = start();
    assert_eq!(process.wait_within(Duration::from_millis(50)), None);
    assert_eq!(process.terminate().signal(), Some(Signal::TERM.as_raw()));
    assert!(start().stop().success());
}

#[test]
fn a_dropped_process_is_gone() {
    let process = Process::spawn(&mut shell("exec sleep 10")).unwrap();
    let entry = format!("/proc/{}", process.id());
    assert!(Path::new(&entry).exists());
    drop(process);
    assert!(!Path::new(&entry).exists());
}

#[test]
fn a_node_that_exits_is_reported_and_its_log_has_all_its_lives() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(Program::new("true"), dir.path());
    cluster.place(1, Addrs::free());

    cluster.start(1, shell("echo first; exec cat")).unwrap();
    cluster.log(1).wait_for("first");
    cluster.check_running().unwrap();
    assert!(cluster.start(1, shell("true")).is_err());
    cluster.kill(1);

    cluster.start(1, shell("echo second >&2; exit 3")).unwrap();
    let error = Polling::within(PATIENCE).find(|| cluster.check_running().err()).unwrap();
    assert!(error.to_string().contains("node 1 has ended by itself, with exit status: 3"));
    assert_eq!(cluster.running(), [0; 0]);
    assert_eq!(cluster.log(1).text(), "first\nsecond\n");
}

#[test]
fn a_retry_that_is_out_of_time_tells_the_last_error() {
    let error = Polling::within(Duration::ZERO).retry::<()>(|| Err(anyhow!("down"))).unwrap_err();
    assert_eq!(format!("{error:#}"), "not within 0ns: down");
}
