//! Tests the properties that other tests silently rely on: ports are reserved, no process is left
//! behind, and a link fault affects only its own direction.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;

use crate::ports::reserve;
use crate::{
    Addrs, Cluster, Link, PATIENCE, Polling, Process, Program, Proxy, Route, Signal,
    consecutive_ports, loopback,
};

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

#[test]
fn a_reserved_port_can_be_listened_on_but_not_reserved_again() {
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
fn wait_leaves_standard_input_open_and_stop_closes_it() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Process::start(&mut Command::new("cat"), dir.path().join("log")).unwrap();

    let mut process = start();
    assert_eq!(process.wait_within(Duration::from_millis(50)), None);
    assert_eq!(process.terminate().signal(), Some(Signal::TERM.as_raw()));
    assert!(start().stop().success());
}

#[test]
fn dropping_a_process_kills_and_reaps_it() {
    let process = Process::spawn(&mut shell("exec sleep 10")).unwrap();
    let entry = format!("/proc/{}", process.id());
    assert!(Path::new(&entry).exists());
    drop(process);
    assert!(!Path::new(&entry).exists());
}

#[test]
fn an_exited_node_is_reported_and_its_log_survives_restarts() {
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
fn a_retry_that_times_out_returns_the_last_error() {
    let error = Polling::within(Duration::ZERO).retry::<()>(|| Err(anyhow!("down"))).unwrap_err();
    assert_eq!(format!("{error:#}"), "not within 0ns: down");
}

/// Starts a proxy, and returns it with both ends of a connection through it.
fn proxied_connection(
    route: impl Fn() -> Route + Send + Sync + 'static,
) -> (Proxy, TcpStream, TcpStream) {
    let listener = TcpListener::bind(loopback(0)).unwrap();
    let target = listener.local_addr().unwrap();
    let proxy = Proxy::start(loopback(0), target, move |_| Ok(route())).unwrap();
    let client = TcpStream::connect(proxy.addr()).unwrap();
    let (server, _) = listener.accept().unwrap();
    (proxy, client, server)
}

/// The next byte, or `None` at the end of the stream.
fn next_byte(mut socket: &TcpStream, timeout: Duration) -> Result<Option<u8>, ErrorKind> {
    let mut byte = [0];
    socket.set_read_timeout(Some(timeout)).unwrap();
    let len = socket.read(&mut byte).map_err(|error| error.kind())?;
    Ok((len > 0).then_some(byte[0]))
}

#[test]
fn a_cut_link_holds_back_the_end_of_the_stream_and_a_slow_link_delays_bytes() {
    const DELAY: Duration = Duration::from_millis(50);

    let [requests, replies] = [(); 2].map(|()| Arc::<Link>::default());
    let links = (requests.clone(), replies.clone());
    let (_proxy, client, mut server) =
        proxied_connection(move || Route::over_links(links.0.clone(), links.1.clone()).unwrap());

    requests.cut();
    replies.slow(DELAY);
    let sent = Instant::now();
    server.write_all(b"!").unwrap();
    assert_eq!(next_byte(&client, PATIENCE), Ok(Some(b'!')));
    assert!(sent.elapsed() >= DELAY);

    drop(client);
    assert_eq!(next_byte(&server, DELAY), Err(ErrorKind::WouldBlock));
    requests.heal();
    assert_eq!(next_byte(&server, PATIENCE), Ok(None));
}

#[test]
fn a_filter_or_a_reset_closes_both_ends_of_a_connection() {
    let route = || Route::with_request_filter(|bytes, _| bytes != b"x").with_preamble(b"p");
    for is_reset in [false, true] {
        let (proxy, mut client, server) = proxied_connection(route);
        client.write_all(b"a").unwrap();
        assert_eq!(next_byte(&server, PATIENCE), Ok(Some(b'p')));
        assert_eq!(next_byte(&server, PATIENCE), Ok(Some(b'a')));

        if is_reset {
            proxy.reset();
        } else {
            client.write_all(b"x").unwrap();
        }
        assert_eq!(next_byte(&server, PATIENCE), Ok(None));
        assert_eq!(next_byte(&client, PATIENCE), Ok(None));
    }
}
