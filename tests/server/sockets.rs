//! Unix sockets, and gateway restarts that refuse no connection.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use oarlock_processes::{Process, Signal, free_addr};

use crate::support::commands::query;
use crate::support::machine::{self, Share};
use crate::support::processes::{
    PATIENCE, info_number, oarlock, program, redis_at, run_err, wait_for,
};

/// Long enough for a process that wrongly stops to have done so.
const SETTLING_TIME: Duration = Duration::from_millis(300);

/// A cluster of one node, and a directory for sockets and logs.
struct Site {
    node: Process,
    node_addr: SocketAddr,
    dir: tempfile::TempDir,
    _share: Share,
}

impl Site {
    /// The node also listens on `node.sock`.
    fn start() -> Self {
        let share = machine::share();
        let dir = tempfile::tempdir().unwrap();
        let node_addr = free_addr();
        let mut command = oarlock(["serve", "--id=1", "--dir=data", "--unix-socket=node.sock"]);
        command
            .args([format!("--client-addr={node_addr}"), format!("--peer-addr={}", free_addr())]);
        command.args(["--unix-socket-mode=660", "--stop-with-stdin"]).current_dir(dir.path());
        let node = Process::start(&mut command, dir.path().join("node.log")).unwrap();

        let mut redis = redis_at(node_addr);
        wait_for("a leader", || query::<()>(&mut redis, "SET ready 1").ok());
        Self { node, node_addr, dir, _share: share }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Appends the arguments of a gateway to `command`. Paths in `flags` are relative to the site's directory.
    fn as_gateway(&self, mut command: Command, flags: &str) -> Command {
        command.args(["gateway", &format!("--wait={}s", PATIENCE.as_secs())]);
        if !flags.contains("--join") {
            command.arg(format!("--join={}", self.node_addr));
        }
        command.args(flags.split_whitespace()).current_dir(self.dir.path());
        command
    }

    fn gateway(&self, name: &str, flags: &str) -> Process {
        let mut command = self.as_gateway(program().command(), flags);
        Process::start(command.arg("--stop-with-stdin"), self.path(&format!("{name}.log"))).unwrap()
    }

    /// Starts a gateway as systemd does, with `listener` as descriptor 3.
    fn activated_gateway(&self, listener: &TcpListener, flags: &str) -> Process {
        let script = r#"exec 3<&0 </dev/null; LISTEN_PID=$$ LISTEN_FDS=1 exec "$@""#;
        let mut command =
            self.as_gateway(program().through(["sh", "-c", script, "sh"]).command(), flags);
        Process::spawn(command.stdin(OwnedFd::from(listener.try_clone().unwrap()))).unwrap()
    }
}

fn redis_at_path(path: &Path) -> redis::Connection {
    let client = redis::Client::open(format!("unix://{}", path.display())).unwrap();
    wait_for("a connection", || client.get_connection().ok())
}

fn mode_of(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// Sends `request`, and checks how the reply begins.
#[track_caller]
fn exchange(mut stream: impl Read + Write, request: &str, expected: &str) {
    stream.write_all(request.as_bytes()).unwrap();
    let mut reply = vec![0; expected.len()];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!(String::from_utf8_lossy(&reply), expected);
}

#[track_caller]
fn assert_exits_with(process: &mut Process, code: i32) {
    assert_eq!(process.wait_within(PATIENCE).and_then(|status| status.code()), Some(code));
}

#[test]
fn a_node_serves_a_unix_socket_with_its_mode() {
    let site = Site::start();
    let path = site.path("node.sock");
    let mut redis = redis_at_path(&path);
    assert_eq!(mode_of(&path), 0o660);
    assert_eq!(query::<String>(&mut redis, "GET ready").unwrap(), "1");

    let client: String = query(&mut redis, "CLIENT INFO").unwrap();
    assert!(client.contains("/node.sock:0 laddr=") && client.contains(" flags=U "), "{client}");
    let settings: Vec<String> = query(&mut redis, "CONFIG GET unixsocket*").unwrap();
    assert!(settings[1].ends_with("/node.sock") && settings[3] == "660", "{settings:?}");
    site.node.log().wait_for("/node.sock");
}

#[test]
fn a_job_on_a_unix_socket_is_requeued_only_if_its_worker_exits_without_reading_it() {
    let site = Site::start();
    let mut redis = redis_at(site.node_addr);
    // The worker reads only the beginning of the reply with the job.
    let pop = || {
        let worker = UnixStream::connect(site.path("node.sock")).unwrap();
        exchange(&worker, "RPUSH jobs job\r\n", ":1\r\n");
        exchange(&worker, "BLPOP jobs 0\r\n", "*2");
        worker
    };

    // A slow worker can still read the job later, so the job must not go to another worker.
    let _slow = pop();
    wait_for("the lease ends", || {
        info_number(&mut redis, "pending_deliveries").filter(|it| *it == 0)
    });
    assert_eq!(query::<u64>(&mut redis, "LLEN jobs").unwrap(), 0);

    drop(pop());
    wait_for("the job returns", || {
        query::<u64>(&mut redis, "LLEN jobs").ok().filter(|it| *it == 1)
    });
}

#[test]
fn a_gateway_serves_only_its_unix_socket_and_replaces_the_file_after_a_crash() {
    let site = Site::start();
    let path = site.path("app.sock");
    let mut first = site.gateway("first", "--unix-socket=app.sock");
    assert_eq!(query::<String>(&mut redis_at_path(&path), "GET ready").unwrap(), "1");
    assert_eq!(mode_of(&path), 0o600);
    first.log().wait_for("serves clients on /");

    let mut second = site.gateway("second", "--unix-socket=app.sock");
    assert_exits_with(&mut second, 1);
    second.log().wait_for("another process is listening there");

    first.kill();
    let _third = site.gateway("third", "--unix-socket=app.sock");
    assert_eq!(query::<String>(&mut redis_at_path(&path), "GET ready").unwrap(), "1");

    let error = run_err(&["gateway", "--join=127.0.0.1:1", "--client-addr=/run/app.sock"]);
    assert!(error.contains("--unix-socket"), "{error}");
}

#[test]
fn a_handover_fails_no_short_lived_connection() {
    const HANDOVERS: usize = 5;

    let site = Site::start();
    let (addr, http_addr) = (free_addr(), free_addr());
    let flags = format!(
        "--client-addr={addr} --http-addr={http_addr} --unix-socket=app.sock --handover-socket=handover --take-over"
    );
    let mut running = site.gateway("0", &flags);
    query::<String>(&mut redis_at_path(&site.path("app.sock")), "GET ready").unwrap();

    let is_over = AtomicBool::new(false);
    let restart = || {
        for number in 1..=HANDOVERS {
            let recent = connect(addr);
            exchange(&recent, "PING\r\n", "+PONG\r\n");
            let successor = site.gateway(&number.to_string(), &flags);
            running.log().wait_for("a new gateway has taken over");
            thread::sleep(SETTLING_TIME);
            exchange(&recent, "SET k v\r\n", "+OK\r\n");
            drop(recent);
            assert_exits_with(&mut running, 0);
            running = successor;
        }
    };
    let load = || {
        while !is_over.load(Ordering::Relaxed) {
            exchange(connect(addr), "SET k v\r\n", "+OK\r\n");
            exchange(UnixStream::connect(site.path("app.sock")).unwrap(), "PING\r\n", "+PONG\r\n");
            let mut probe = connect(http_addr);
            exchange(&probe, "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 200");
            io::copy(&mut probe, &mut io::sink()).unwrap();
        }
    };
    thread::scope(|scope| {
        scope.spawn(load);
        let restarted = scope.spawn(restart).join();
        is_over.store(true, Ordering::Relaxed);
        restarted.unwrap();
    });
}

#[test]
fn a_gateway_keeps_running_unless_a_successor_can_and_may_replace_it() {
    let site = Site::start();
    let addr = free_addr();
    let flags = format!("--client-addr={addr} --handover-socket=handover");
    let mut running = site.gateway("running", &flags);
    query::<String>(&mut redis_at(addr), "GET ready").unwrap();

    let mut by_mistake = site.gateway("by-mistake", &flags);
    assert_exits_with(&mut by_mistake, 1);
    by_mistake.log().wait_for(&format!("cannot listen on {addr}"));

    // This successor fails after it has received the sockets.
    let mut misconfigured =
        site.gateway("misconfigured", &format!("{flags} --take-over --unix-socket=node.log"));
    assert_exits_with(&mut misconfigured, 1);
    running.log().wait_for("a handover to a new gateway has failed");

    let silent_node = TcpListener::bind("127.0.0.1:0").unwrap();
    let join = silent_node.local_addr().unwrap();
    let mut unready = site.gateway("unready", &format!("{flags} --take-over --join={join}"));
    let _connection = silent_node.accept().unwrap();
    thread::sleep(SETTLING_TIME);
    assert_eq!(unready.terminate().code(), Some(1));

    fs::set_permissions(site.path("handover"), fs::Permissions::from_mode(0o666)).unwrap();
    let mut exposed = site.gateway("exposed", &format!("{flags} --take-over"));
    assert_exits_with(&mut exposed, 1);
    exposed.log().wait_for("other users have access");

    exchange(connect(addr), "SET k v\r\n", "+OK\r\n");
    assert!(running.ended().is_none());
}

#[test]
fn a_failed_handover_names_its_cause_and_leaves_the_socket_mode_unchanged() {
    let site = Site::start();
    let path = site.path("app.sock");
    let flags = format!("--client-addr={} --unix-socket=app.sock --take-over", free_addr());
    let start = |name: &str, more: &str| site.gateway(name, &format!("{flags} {more}"));
    let running = start("running", "--handover-socket=handover");
    query::<String>(&mut redis_at_path(&path), "GET ready").unwrap();

    let mut mistyped = start("mistyped", "--handover-socket=handovre");
    assert_exits_with(&mut mistyped, 1);
    mistyped.log().wait_for("no gateway was found at");

    let mut same_path = start("same-path", "--handover-socket=./app.sock");
    assert_exits_with(&mut same_path, 2);
    same_path.log().wait_for("give each its own path");

    let new_mode = "--handover-socket=handover --unix-socket-mode=666";
    let mut failing = start("failing", &format!("{new_mode} --http-addr={}", site.node_addr));
    assert_exits_with(&mut failing, 2);
    running.log().wait_for("a handover to a new gateway has failed");
    assert_eq!(mode_of(&path), 0o600);

    let _successor = start("successor", new_mode);
    running.log().wait_for("a new gateway has taken over");
    assert_eq!(mode_of(&path), 0o666);
}

#[test]
fn with_socket_activation_connections_wait_for_the_next_gateway() {
    let site = Site::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let flags = format!("--client-addr={addr}");

    // This client gives up while no gateway runs.
    connect(addr).write_all(b"SET abandoned 1\r\n").unwrap();
    let mut first = site.activated_gateway(&listener, &flags);
    exchange(connect(addr), "SET k v\r\n", "+OK\r\n");

    let recent = connect(addr);
    exchange(&recent, "PING\r\n", "+PONG\r\n");
    first.signal(Signal::TERM);
    thread::sleep(SETTLING_TIME);
    exchange(&recent, "PING\r\n", "+PONG\r\n");
    drop(recent);
    assert_exits_with(&mut first, 0);

    let queued = connect(addr);
    assert_exits_with(&mut site.activated_gateway(&listener, "--unix-socket=app.sock"), 2);
    let _second = site.activated_gateway(&listener, &flags);
    exchange(&queued, "EXISTS abandoned\r\n", ":0\r\n");
}
