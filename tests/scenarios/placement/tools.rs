//! The operator's tools, on a cluster in which no node has all groups.

use std::cell::{Cell, RefCell};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use oarlock_backup::copy::copy;
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::source::{Source, TIME_LIMIT};
use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use redis::Commands as _;
use serde_json::Value;

use super::holders;
use crate::groups::{SetOnDrop, check_keys, filled, filled_cluster};
use crate::support::commands::{query, run_at};
use crate::support::processes::{Nodes, Start, run, run_err, run_ok, wait_for};

const NODES: usize = 4;

#[virtual_time::test]
fn the_tools_cover_all_groups_wherever_they_are_placed() {
    let mut nodes = filled_cluster();
    let new = nodes.start_joining();
    run_at(&nodes, 1, &format!("member add {}", nodes.member(new)));
    run_at(&nodes, 1, "group replicas 1");
    run_at(&nodes, 1, "group add");
    let [second, third] = [2, 3].map(|group| holders(&nodes, NODES, group)[0]);
    let empty = (1..=NODES).find(|id| ![second, third].contains(id)).unwrap();

    check_status_and_health(&nodes, empty, [second, third]);
    let backup = nodes.new_place();
    let said = run_at(&nodes, empty, &format!("backup {}", dir(&nodes, backup)));
    assert!(said.contains("3 groups"), "{said}");
    (1..=NODES).for_each(|id| nodes.kill(id));

    let survivor = nodes.new_place();
    fs::rename(nodes.dir_of(empty), nodes.dir_of(survivor)).unwrap();
    merge_survivors(&nodes, survivor, [second, third]);
    check_log_commands(&nodes, second);

    run_ok(&["log", "new-cluster", &dir(&nodes, backup), &nodes.member(backup)]);
    for restored in [backup, survivor] {
        nodes.start_node(restored);
        check_keys(&mut nodes.redis(restored));
    }
}

#[virtual_time::test]
fn a_backup_begins_again_if_slots_move_meanwhile() {
    let mut nodes = filled(Nodes::start());
    for command in ["group replicas 1", "group add", "group add"] {
        run_at(&nodes, 1, command);
    }
    let [second, last] = [2, 4].map(|group| holders(&nodes, 3, group)[0]);
    // The backup waits for the group of the dead node.
    nodes.kill(last);
    let error = wait_for("an error", || {
        let loaded = query::<String>(&mut nodes.redis(second), "SCRIPT LOAD return(1)");
        loaded.err().filter(|error| error.code() == Some("CLUSTERDOWN"))
    });
    assert!(error.to_string().contains("group 4"), "{error}");

    let backup = nodes.new_place();
    let incomplete = Incomplete::begin(&nodes.dir_of(backup)).unwrap();
    let end = Arc::new(TcpEnd::connect(EndOptions::client(nodes.client_addr(second))).unwrap());
    let nodes = RefCell::new(nodes);
    let [has_moved, has_begun_again] = [Cell::new(false), Cell::new(false)];
    let on_progress = |doing: &str| {
        if doing.contains("group 4") && !has_moved.replace(true) {
            run_at(&nodes.borrow(), second, "group move 0-999 3");
            nodes.borrow_mut().start_node(last);
        }
        has_begun_again.update(|it| it || doing.starts_with("beginning again"));
    };
    let copied = copy(&Source::new(end, TIME_LIMIT, &on_progress), &incomplete).unwrap();
    incomplete.put_in_place(&copied.dir).unwrap();
    assert!(has_moved.get() && has_begun_again.get());

    let mut nodes = nodes.into_inner();
    run_ok(&["log", "new-cluster", &dir(&nodes, backup), &nodes.member(backup)]);
    nodes.start_node(backup);
    check_keys(&mut nodes.redis(backup));
}

fn dir(nodes: &Nodes, id: usize) -> String {
    nodes.dir_of(id).display().to_string()
}

/// Checks the status and health reports at the node `empty`, which has no replica of group 2 or
/// group 3. `holders` are the two nodes that have those replicas.
fn check_status_and_health(nodes: &Nodes, empty: usize, holders: [usize; 2]) {
    let status = nodes.full_status(empty).unwrap();
    for (group, holder) in ["2", "3"].into_iter().zip(holders) {
        assert_eq!(status["groups"][group][0]["status"]["id"], holder, "{status}");
    }

    let health = wait_for("no finding", || {
        let output = run(&["health", "--json", "--addr", &nodes.client_addr(empty)]);
        let health: Value = serde_json::from_slice(&output.stdout).ok()?;
        (health["summary"] == "All is well: 4 nodes, 3 groups.").then_some(health)
    });
    assert_eq!(health["readiness"]["is_sound_voter"], true, "{health}");
    let spare: Value = (1..=NODES).filter(|id| !holders.contains(id)).collect();
    assert_eq!(health["verdict"]["may_stop"], spare, "{health}");
}

/// Creates a new cluster from the directory of `survivor`, which has no replica of group 2 or group 3.
/// Those groups are merged in from the directories of `holders`.
fn merge_survivors(nodes: &Nodes, survivor: usize, holders: [usize; 2]) {
    let [second, third] = holders.map(|id| dir(nodes, id));
    let command = ["log", "new-cluster", &dir(nodes, survivor), &nodes.member(survivor)];

    let error = run_err(&[&command[..], &["--with", &second]].concat());
    assert!(error.contains("no complete copy of group 3, with the slots 8192-16383."), "{error}");
    let error = run_err(&[&command[..], &["--with", &format!("{second}/group-2")]].concat());
    assert!(error.contains("is the folder of one group"), "{error}");
    let said = run_ok(&[&command[..], &["--with", &second, "--with", &third]].concat());
    assert!(said.contains("3 groups are one now") && !said.contains("given up"), "{said}");

    let command = ["log", "new-cluster", &third, &nodes.member(survivor), "--allow-missing-groups"];
    let said = run_ok(&command);
    assert!(said.contains("given up: group 2, with the slots 0-8191"), "{said}");
}

/// Damages the replica of group 2 on the node `holder`, and then its replica of group 1. Checks
/// what the `log` subcommands report.
fn check_log_commands(nodes: &Nodes, holder: usize) {
    let node_dir = dir(nodes, holder);
    let dump = run_ok(&["log", "dump", "--json", &node_dir]);
    let last: Value = serde_json::from_str(dump.lines().last().unwrap()).unwrap();
    assert_eq!(last["group"], 2, "{last}");

    let damage = |folder: &str| {
        let files = fs::read_dir(nodes.dir_of(holder).join(folder)).unwrap().flatten();
        for file in files.filter(|it| it.path().extension().is_some_and(|it| it == "log")) {
            let file = fs::File::options().write(true).open(file.path()).unwrap();
            file.write_all_at(&[0xff; 64], 0).unwrap();
        }
    };
    damage("group-2");
    let error = run_err(&["log", "repair", &node_dir, "--as-node", "9"]);
    assert!(error.contains("group 2") && error.contains("recreated"), "{error}");

    damage("");
    let output = run(&["log", "verify", &node_dir]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1));
    assert!(error.contains("group 1: ") && error.contains("group 2: "), "{error}");
}

#[virtual_time::test]
fn a_backup_of_placed_groups_is_a_consistent_prefix_of_the_acknowledged_writes() {
    const BACKUPS: usize = 3;
    // With three groups, each has some of these keys.
    const COUNTERS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

    let args = ["--snapshot-log-bytes", "65536"].map(str::to_owned).into();
    let mut nodes =
        Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
    for command in ["group replicas 2", "group add", "group add"] {
        run_at(&nodes, nodes.leader(), command);
    }
    let backups = [(); BACKUPS].map(|()| nodes.new_place());

    let done = AtomicBool::new(false);
    let mut writer = nodes.redis(1);
    thread::scope(|scope| {
        let _done = SetOnDrop(&done);
        scope.spawn(|| {
            for round in (1..).take_while(|_| !done.load(Ordering::SeqCst)) {
                for key in COUNTERS {
                    wait_for("a write", || writer.set::<_, u64, ()>(key, round).ok());
                }
            }
        });
        wait_for("a round", || nodes.redis(1).get::<_, Option<u64>>("f").ok()?);
        for (asked, backup) in (1..).zip(backups) {
            let output =
                run(&["backup", &dir(&nodes, backup), "--addr", &nodes.client_addr(asked)]);
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() && !said.contains("warning"), "{said}");
        }
    });

    for backup in backups {
        run_ok(&["log", "new-cluster", &dir(&nodes, backup), &nodes.member(backup)]);
        nodes.start_node(backup);
        let rounds: Vec<u64> = wait_for("a read", || nodes.redis(backup).mget(&COUNTERS).ok());
        let is_of_one_moment = rounds.is_sorted_by(|a, b| a >= b) && rounds[0] <= rounds[5] + 1;
        assert!(is_of_one_moment, "{rounds:?}");
        nodes.kill(backup);
    }
}
