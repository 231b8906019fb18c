//! `oarlock cluster`, from its start to its shutdown.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use oarlock_processes::{Log, Process, cluster_args, consecutive_ports, loopback};
use redis::Commands as _;
use rustix::process::{Pid, Signal, kill_process};

use crate::directories::{contents, flip_bit_of};
use crate::support::commands::query;
use crate::support::processes::{oarlock, redis_at, run, run_err, run_ok, wait_for};

/// The first of three consecutive ports, which `oarlock cluster` needs.
fn three_ports() -> u16 {
    consecutive_ports(3)
}

/// A cluster's process, and its standard output. The nodes end with the process.
struct Running {
    process: Process,
    output: Log,
}

impl Running {
    fn text(&self) -> String {
        self.output.text()
    }
}

/// Starts a cluster, and waits until it has printed its introduction.
fn start(dir: &Path, clients: u16, peers: u16) -> Running {
    start_with(dir, clients, peers, &[])
}

fn start_with(dir: &Path, clients: u16, peers: u16, more: &[&str]) -> Running {
    let output = Log::new(dir.with_extension("log"));
    output.clear().unwrap();
    let mut command = oarlock(cluster_args(dir, clients, peers));
    let process = Process::spawn(command.args(more).stdout(output.open().unwrap())).unwrap();
    output.wait_for("Ctrl-C");
    Running { process, output }
}

/// A client of node `id`.
fn connect(clients: u16, id: u16) -> redis::Connection {
    redis_at(loopback(clients + id - 1))
}

fn stop(mut cluster: Running) {
    assert!(cluster.process.terminate().success(), "a graceful end is a success");
}

#[test]
fn a_cluster_prints_its_introduction_stops_gracefully_and_restarts_with_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let (clients, peers) = (three_ports(), three_ports());

    let cluster = start(&data, clients, peers);
    let text = cluster.text();
    for id in 1..=3 {
        assert!(text.contains(&format!("127.0.0.1:{}", clients + id - 1)), "{text}");
        assert!(text.contains(&format!("node-{id}")), "{text}");
    }
    assert!(text.contains("leads term") && text.contains("redis-cli"), "{text}");
    let () = connect(clients, 2).set("greeting", "hello").unwrap();
    stop(cluster);
    wait_for("the nodes are gone", || {
        redis::Client::open(format!("redis://127.0.0.1:{clients}/")).ok()?.get_connection().err()
    });

    let cluster = start(&data, clients, peers);
    let greeting: String = connect(clients, 3).get("greeting").unwrap();
    assert_eq!(greeting, "hello");
    stop(cluster);

    let error = run_err(&["cluster", "--nodes", "5", "--dir", &data.display().to_string()]);
    assert!(error.contains("--nodes 3"), "{error}");
}

#[test]
fn a_shell_reads_the_printed_command_for_a_killed_node_as_it_is_meant() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("ann's $data=(1)");
    let clients = three_ports();
    let cluster = start(&data, clients, three_ports());
    let info: redis::InfoDict = query(&mut connect(clients, 2), "INFO server").unwrap();
    kill_process(Pid::from_raw(info.get("process_id").unwrap()).unwrap(), Signal::KILL).unwrap();

    cluster.output.wait_for("serve --id 2");
    let text = cluster.text();
    let line = text.lines().find(|line| line.contains("serve --id 2")).unwrap();
    let words = Command::new("sh").args(["-c", &format!("printf '%s|' {line}")]).output().unwrap();
    let expected = format!("|--dir|{}|", data.join("node-2").display());
    assert!(String::from_utf8_lossy(&words.stdout).contains(&expected), "{line}");
    stop(cluster);
}

#[test]
fn a_cluster_prints_a_sentinel_address_for_each_node() {
    let dir = tempfile::tempdir().unwrap();
    let clients = three_ports();
    let cluster = start(&dir.path().join("data"), clients, three_ports());

    let text = cluster.text();
    let list =
        text.lines().find_map(|line| line.strip_prefix("The Sentinels of `mymaster` are at "));
    let name = |mut redis| query::<String>(&mut redis, "SENTINEL MYID").unwrap();
    let names: Vec<_> = list.expect(&text).split(", ").map(redis_at).map(name).collect();
    assert_eq!(names, [1, 2, 3].map(|id| name(connect(clients, id))));
    stop(cluster);
}

#[test]
fn a_cluster_that_is_started_on_other_ports_tells_clients_the_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let (clients, peers) = (three_ports(), three_ports());
    let cluster = start(&data, clients, peers);
    let () = connect(clients, 1).set("k", "v").unwrap();
    stop(cluster);
    let (clients, peers) = (three_ports(), three_ports());
    let cluster = start(&data, clients, peers);
    for id in 1..=3 {
        let mut client = connect(clients, id);
        let told = || {
            let slots: Vec<redis::Value> =
                redis::cmd("CLUSTER").arg("SLOTS").query(&mut client).ok()?;
            let text = format!("{slots:?}");
            (0..3).all(|nth| text.contains(&format!("int({})", clients + nth))).then_some(())
        };
        wait_for("the new ports", told);
    }
    stop(cluster);
}

#[test]
fn a_new_node_takes_the_place_of_one_that_lost_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let (clients, peers) = (three_ports(), three_ports());
    let cluster = start(&data, clients, peers);
    let () = connect(clients, 1).set("k", "v").unwrap();
    stop(cluster);
    std::fs::remove_dir_all(data.join("node-2")).unwrap();
    for life in ["the new node joins", "the new node is one of three"] {
        let cluster = start(&data, clients, peers);
        let text = cluster.text();
        assert_eq!(
            text.contains("node 4 takes the place of node 2"),
            life.ends_with("joins"),
            "{text}"
        );
        let found: String = connect(clients, 2).get("k").expect(life);
        assert_eq!(found, "v");
        let members = run_ok(&["member", "list", "--addr", &format!("127.0.0.1:{clients}")]);
        let ids: Vec<&str> =
            members.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(ids, ["1", "3", "4"], "{members}");
        stop(cluster);
    }
}

#[test]
fn a_second_start_from_the_same_directory_leaves_the_running_cluster_alone() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let clients = three_ports();
    let cluster = start(&data, clients, three_ports());
    let members = || run_ok(&["member", "list", "--addr", &loopback(clients).to_string()]);
    let before = members();

    let second = oarlock(cluster_args(&data, clients, three_ports())).output().unwrap();
    let error = String::from_utf8_lossy(&second.stderr);
    assert_eq!(second.status.code(), Some(1));
    assert!(error.contains("a cluster is already running"), "{error}");
    assert_eq!(members(), before);
    stop(cluster);
}

#[test]
fn a_new_cluster_does_not_mistake_another_cluster_on_its_ports_for_itself() {
    let dir = tempfile::tempdir().unwrap();
    let (clients, peers) = (three_ports(), three_ports());
    let cluster = start(&dir.path().join("one"), clients, peers);
    let (other, ports) = (dir.path().join("other").display().to_string(), [clients, peers]);
    let [clients, peers] = ports.map(|port| port.to_string());
    let error =
        run_err(&["cluster", "--dir", &other, "--client-port", &clients, "--peer-port", &peers]);
    assert!(error.contains("too few nodes started"), "{error}");
    assert!(error.contains("cannot listen on 127.0.0.1:"), "{error}");
    assert!(error.contains("with --client-port and --peer-port"), "{error}");
    assert!(!error.contains("directory is gone"), "{error}");
    let () = connect(ports[0], 1).set("k", "v").expect("the first goes on");
    stop(cluster);
}

#[test]
fn a_cluster_starts_on_free_ports_after_a_first_start_in_which_only_one_node_could_listen() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let (clients, peers) = (three_ports(), three_ports());
    let _occupied = [1, 2].map(|nth| TcpListener::bind(loopback(peers + nth)).unwrap());
    let output = oarlock(cluster_args(&data, clients, peers)).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("too few nodes started"), "{error}");

    let clients = three_ports();
    let cluster = start(&data, clients, three_ports());
    let () = connect(clients, 3).set("k", "v").unwrap();
    stop(cluster);
}

#[test]
fn a_bootstrap_is_recorded_even_if_the_first_start_was_interrupted_before_recording_it() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let (clients, peers) = (three_ports(), three_ports());
    stop(start(&data, clients, peers));
    let file = data.join("cluster.json");
    let recorded = std::fs::read_to_string(&file).unwrap();
    let interrupted = recorded.replace(r#""founded": true"#, r#""founded": false"#);
    assert_ne!(interrupted, recorded);
    std::fs::write(&file, interrupted).unwrap();

    stop(start(&data, clients, peers));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), recorded);
}

#[test]
fn a_flipped_bit_in_one_nodes_log_stops_that_node_and_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let (clients, peers) = (three_ports(), three_ports());
    let value = |nth: u32| format!("value {nth} ").repeat(20);
    let cluster = start(&data, clients, peers);
    let mut client = connect(clients, 1);
    for nth in 0..40 {
        let () = client.set(format!("key {nth}"), value(nth)).unwrap();
    }
    stop(cluster);
    let damaged = data.join("node-2");
    let file = flip_bit_of(&damaged, value(20).as_bytes());
    let before = contents(&damaged);

    let output = run(&["log", "verify", &damaged.display().to_string()]);
    assert_eq!(output.status.code(), Some(1));
    let why = String::from_utf8(output.stderr).unwrap();
    let why = why.trim_end();
    for part in [&file.display().to_string(), "damaged at offset ", "entries ", "behind entry "] {
        assert!(why.contains(part), "{part} is missing in {why}");
    }

    let cluster = start(&data, clients, peers);
    wait_for("node 2 says the same", || cluster.text().contains(why).then_some(()));
    assert!(contents(&damaged) == before, "neither changed anything");
    for id in [1, 3] {
        let mut client = connect(clients, id);
        for nth in [0, 20, 39] {
            let found: String = client.get(format!("key {nth}")).unwrap();
            assert_eq!(found, value(nth));
        }
        let () = client.set(format!("after {id}"), "and on").unwrap();
    }
    let found: String = connect(clients, 3).get("after 1").unwrap();
    assert_eq!(found, "and on");
    stop(cluster);
}

#[test]
fn each_node_leads_one_of_three_groups_and_cluster_clients_are_told() {
    let (dir, clients, peers) = (tempfile::tempdir().unwrap(), three_ports(), three_ports());
    for life in 1..=2 {
        let cluster = start_with(&dir.path().join("data"), clients, peers, &["--groups", "3"]);
        let mut redis = connect(clients, life);
        wait_for("all groups serve", || redis::cmd("DBSIZE").query::<u64>(&mut redis).ok());
        wait_for("three masters", || {
            let slots: Vec<Vec<redis::Value>> =
                redis::cmd("CLUSTER").arg("SLOTS").query(&mut redis).unwrap();
            (slots.len() == 3 && slots[0][2] != slots[1][2] && slots[1][2] != slots[2][2])
                .then_some(())
        });
        assert_eq!(["a", "b", "c"].map(|key| redis.incr(key, 1).ok()), [Some(life); 3]);
        stop(cluster);
    }
}
