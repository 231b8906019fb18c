//! Runs whole nodes inside the test's process, through the library. They start, stop and restart
//! without the `oarlock` executable.

use std::assert_matches;
use std::fs::Permissions;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use oarlock::StartError;
use oarlock::server::{
    BackupConfig, Config, Error, FixedMembers, Handle, Level, ListedMembers, Member, MemberSource,
    Server,
};
use oarlock_rpc::tcp::Listener;
use redis::Commands as _;

use crate::support::processes::{free_ports, wait_for};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

fn free_addrs(count: usize) -> Vec<String> {
    free_ports(count).into_iter().map(|port| format!("127.0.0.1:{port}")).collect()
}

fn lone(dir: &Path) -> Config {
    Config::new(dir.join("node"), FixedMembers::new(1, "127.0.0.1:0", "127.0.0.1:0"))
}

/// The configurations of three nodes that list each other.
fn three_listed(dir: &Path) -> Vec<Config> {
    let peer_addrs = free_addrs(3);
    let config = |(peer_addr, client_addr): (&String, String)| {
        let mut members = ListedMembers::new(MemberSource::Addresses(peer_addrs.clone()));
        members.peer_addr = Some(peer_addr.clone());
        members.client_addr = Some(client_addr);
        let mut config = Config::new(dir.join(peer_addr), members);
        config.http_addr = free_addrs(1).pop();
        config
    };
    peer_addrs.iter().zip(free_addrs(3)).map(config).collect()
}

fn start_all(configs: &[Config]) -> Vec<Server> {
    configs.iter().map(|config| Server::start(config.clone()).unwrap()).collect()
}

/// A connection to `server`, once its cluster has a leader.
fn redis(server: &Server) -> redis::Connection {
    let addr = server.wait_until_serving(WAIT_TIMEOUT).expect("the node serves").client_addrs[0];
    let mut connection =
        redis::Client::open(format!("redis://{addr}")).unwrap().get_connection().unwrap();
    wait_for("a leader", || connection.exists::<_, bool>("any").ok());
    connection
}

fn http_get(config: &Config, path: &str) -> String {
    let mut stream = TcpStream::connect(config.http_addr.as_ref().unwrap()).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn three_nodes_find_each_other_and_start_again_in_the_same_process() {
    let dir = tempfile::tempdir().unwrap();
    let configs = three_listed(dir.path());
    for round in 1..=3 {
        let servers = start_all(&configs);
        assert_eq!(redis(&servers[round % 3]).incr("starts", 1), Ok(round));
        wait_for("readiness", || {
            http_get(&configs[0], "/readyz").starts_with("HTTP/1.1 200").then_some(())
        });
        servers.into_iter().try_for_each(Server::shutdown).unwrap();
    }
}

/// The names of this process's threads, the targets of its descriptors, and its mapped files in `dir`.
fn resources(dir: &Path) -> Vec<String> {
    // An entry may vanish while it is read.
    let entries = |path| std::fs::read_dir(path).unwrap().flatten().map(|entry| entry.path());
    let threads =
        entries("/proc/self/task").flat_map(|it| std::fs::read_to_string(it.join("comm")));
    let targets = entries("/proc/self/fd").flat_map(std::fs::read_link);
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    let mapped = maps.lines().filter(|line| line.contains(dir.to_str().unwrap()));

    let mut all: Vec<String> = threads.collect();
    all.extend(targets.map(|target| target.display().to_string()));
    all.extend(mapped.map(str::to_owned));
    all.sort();
    all
}

#[test]
fn nodes_that_have_ended_leave_no_thread_descriptor_or_mapped_file() {
    const NAME: &str = "embedded::nodes_that_have_ended_leave_no_thread_descriptor_or_mapped_file";
    const IS_ALONE: &str = "EMBEDDED_TEST_IS_ALONE";

    // Other tests have threads and files too, so this one runs itself in a process of its own.
    if std::env::var_os(IS_ALONE).is_none() {
        let mut alone = Command::new(std::env::current_exe().unwrap());
        alone.args(["--exact", NAME]).env(IS_ALONE, "1");
        let output = alone.output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        return assert!(said.contains("ok. 1 passed"), "{said}");
    }

    let dir = tempfile::tempdir().unwrap();
    let mut configs = three_listed(dir.path());
    for config in &mut configs {
        config.backups = Some(BackupConfig::new(dir.path().join("missing")));
        config.snapshot_log_bytes = *Config::SNAPSHOT_LOG_BYTES.start();
    }
    let before = resources(dir.path());
    let mut clients = Vec::new();
    for round in 0..2 {
        let servers = start_all(&configs);
        let mut client = redis(&servers[0]);
        let value = "v".repeat(200 << 10);
        wait_for("a write", || client.set::<_, _, ()>(round, &value).ok());
        wait_for("a script", || redis::cmd("EVAL").arg("return 1").arg(0).exec(&mut client).ok());
        assert!(http_get(&configs[0], "/metrics").starts_with("HTTP/1.1 200"));
        clients.push(client);
        servers.into_iter().try_for_each(Server::shutdown).unwrap();
    }
    drop(clients);

    let mut last = Vec::new();
    wait_for("the end of all that the nodes had", || {
        let now = resources(dir.path());
        if now != last {
            println!("before: {before:?}\nnow: {now:?}");
            last = now;
        }
        (last == before).then_some(())
    });
}

#[test]
fn a_node_that_waits_for_the_others_stops_and_frees_its_addresses_and_directory() {
    let dir = tempfile::tempdir().unwrap();
    let config = three_listed(dir.path()).remove(0);
    for _ in 0..2 {
        let server = Server::start(config.clone()).unwrap();
        assert_eq!(server.serving(), None);
        assert!(http_get(&config, "/readyz").starts_with("HTTP/1.1 503"));
        server.shutdown().unwrap();
    }
}

#[test]
fn a_node_that_has_ended_answers_no_probe_on_an_earlier_connection() {
    let dir = tempfile::tempdir().unwrap();
    let config = three_listed(dir.path()).remove(0);
    let server = Server::start(config.clone()).unwrap();
    let mut earlier = TcpStream::connect(config.http_addr.as_ref().unwrap()).unwrap();
    // The node accepts connections in order. So the reply on this new connection shows that the
    // node has also accepted the connection `earlier`.
    assert!(http_get(&config, "/livez").starts_with("HTTP/1.1 200"));
    server.shutdown().unwrap();

    let mut response = String::new();
    let asked = earlier.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let read = asked.and_then(|()| earlier.read_to_string(&mut response));
    assert_eq!(response, "", "{read:?}");
}

#[test]
fn a_node_that_fails_to_start_says_why_and_keeps_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let client_addr = taken.local_addr().unwrap().to_string();
    let mut config = Config::new(dir.path(), FixedMembers::new(1, "127.0.0.1:0", client_addr));
    config.http_addr = free_addrs(1).pop();

    let error = Server::start(config.clone()).unwrap_err();
    assert_matches!(error, Error::Start(StartError::Listen { .. }), "{error}");
    assert!(!error.is_restart_useless());

    // Restart on other ports. The occupied port may not be free yet, because a child process that
    // another test is spawning may have inherited the listener.
    let mut again = Config::new(dir.path(), FixedMembers::new(1, "127.0.0.1:0", "127.0.0.1:0"));
    again.http_addr = config.http_addr;
    Server::start(again).unwrap().shutdown().unwrap();

    let as_other_node = Config::new(dir.path(), FixedMembers::new(2, "127.0.0.1:0", "127.0.0.1:0"));
    let error = Server::start(as_other_node).unwrap_err();
    assert!(error.is_restart_useless(), "{error}");
}

#[test]
fn a_handle_stops_a_node_for_which_another_thread_waits() {
    let dir = tempfile::tempdir().unwrap();
    let handle = Handle::default();
    let server = Server::start_with(lone(dir.path()), handle.clone()).unwrap();
    assert_eq!(handle.node_id(), Some(1));

    let waiter = std::thread::spawn(|| server.wait());
    handle.stop();
    waiter.join().unwrap().unwrap();
    assert_matches!(Server::start_with(lone(dir.path()), handle), Err(Error::Config(_)));
}

#[test]
fn a_node_whose_directory_vanishes_ends_with_that_error() {
    let dir = tempfile::tempdir().unwrap();
    let config = lone(dir.path());
    let server = Server::start(config.clone()).unwrap();
    drop(redis(&server));

    std::fs::rename(&config.dir, dir.path().join("elsewhere")).unwrap();
    let error = server.wait().unwrap_err().to_string();
    assert!(error.contains(config.dir.to_str().unwrap()), "{error}");
}

#[test]
fn a_node_verifies_its_backups_without_the_program() {
    let dir = tempfile::tempdir().unwrap();
    let backups = tempfile::tempdir().unwrap();
    let mut schedule = BackupConfig::new(backups.path());
    schedule.every = Duration::from_secs(1);
    let mut config = lone(dir.path());
    config.backups = Some(schedule);
    let _server = Server::start(config).unwrap();

    let backup = wait_for("a backup", || {
        let mut paths = backups.path().read_dir().unwrap().map(|entry| entry.unwrap().path());
        paths.find(|path| path.to_string_lossy().ends_with('Z'))
    });
    let mut on_backup = lone(dir.path());
    on_backup.dir = backup;
    let error = Server::start(on_backup).unwrap_err();
    assert_matches!(&error, Error::Unusable(why) if why.contains("oarlock log new-cluster"),
        "{error}");
}

#[test]
fn a_backup_that_is_under_way_at_the_shutdown_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let backups = tempfile::tempdir().unwrap();

    // The verifier creates the file `gate`, and accepts the backup once that file has been removed.
    let gate = dir.path().join("gate");
    let script =
        format!("#!/bin/sh\n: >{0}\nwhile [ -e {0} ]; do sleep 0.1; done\n", gate.display());
    let verifier = dir.path().join("verifier");
    std::fs::write(&verifier, script).unwrap();
    std::fs::set_permissions(&verifier, Permissions::from_mode(0o700)).unwrap();

    let mut schedule = BackupConfig::new(backups.path());
    schedule.every = Duration::from_secs(1);
    schedule.verifier = Some(verifier);
    schedule.archives_log = false;
    let mut config = lone(dir.path());
    config.backups = Some(schedule);
    let server = Server::start(config).unwrap();
    wait_for("the verifier", || gate.exists().then_some(()));
    server.shutdown().unwrap();
    std::fs::remove_file(gate).unwrap();

    let left = wait_for("the end of the backup", || {
        let entries = backups.path().read_dir().unwrap();
        let paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.iter().all(|path| path.extension().is_none()).then_some(paths)
    });
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn a_wrong_configuration_is_refused_with_its_field_before_the_disk_is_touched() {
    fn fixed(change: fn(&mut FixedMembers)) -> oarlock::server::Membership {
        let mut members = FixedMembers::new(1, "127.0.0.1:0", "127.0.0.1:0");
        change(&mut members);
        members.into()
    }
    type Mistake = fn(&mut Config);

    let mistakes: [(&str, Mistake); 14] = [
        ("dir is empty", |it| it.dir.clear()),
        ("backups.dir", |it| it.backups = Some(BackupConfig::new(""))),
        ("begin at 1", |it| it.membership = fixed(|own| own.id = 0)),
        ("client_addr", |it| it.membership = fixed(|own| own.client_addr = "7001".into())),
        ("the peer 2=0.0.0.0:1", |it| {
            it.membership = fixed(|own| own.peers = vec![Member::new(2, "0.0.0.0:1", None)]);
        }),
        ("is empty", |it| {
            it.membership = ListedMembers::new(MemberSource::Addresses(Vec::new())).into();
        }),
        ("set expect", |it| {
            it.membership = ListedMembers::new(MemberSource::File("members".into())).into();
        }),
        ("http_addr", |it| it.http_addr = Some("http://localhost".into())),
        ("segment_bytes", |it| it.segment_bytes = 1),
        ("hold_level", |it| it.hold_level = Some(Level::new(77))),
        ("password", |it| it.password = Some(String::new())),
        ("newline", |it| it.password = Some("secret\n".into())),
        ("zone", |it| it.placement.zone = Some("a b".into())),
        ("within --dir", |it| it.backups = Some(BackupConfig::new(it.dir.join("backups")))),
    ];
    for (named, mistake) in mistakes {
        let dir = tempfile::tempdir().unwrap();
        let mut config = lone(dir.path());
        mistake(&mut config);
        let error = Server::start(config).unwrap_err();
        assert_matches!(&error, Error::Config(why) if why.contains(named), "{named}: {error}");
        assert_eq!(dir.path().read_dir().unwrap().count(), 0, "{named}");
    }
}

#[test]
fn a_dropped_listener_frees_its_address_although_a_child_process_shares_its_socket() {
    let socket = TcpListener::bind(free_addrs(1).remove(0)).unwrap();
    let child_copy = socket.try_clone().unwrap();
    let addr = child_copy.local_addr().unwrap();

    drop(Listener::from(socket));
    Listener::bind(addr).unwrap();
}
