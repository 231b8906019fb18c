//! Diverged replicas and corrupt files are detected, reported, and fixed with the commands that
//! `oarlock health` suggests.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use oarlock::storage::{Batch, DiskOptions, DiskPersister, Entry, Persister as _};
use redis::Commands as _;
use serde_json::Value;

use crate::support::processes::{Nodes, Start, oarlock, run_ok, wait_for};

/// The exit code and the JSON of `tool` at node `id`; `Null` if it prints none.
fn ask(nodes: &Nodes, id: usize, tool: &str) -> (i32, Value) {
    let addr = nodes.client_addr(id);
    let output = oarlock([tool, "--json", "--addr", &addr]).output().unwrap();
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap_or_default())
}

/// Runs `verify` until all replicas take part. One that has just started may still be catching up.
fn verify_all(nodes: &Nodes, id: usize) -> (i32, Value) {
    wait_for("all replicas take part", || {
        Some(ask(nodes, id, "verify")).filter(|(code, _)| matches!(code, 0 | 11))
    })
}

/// Waits until node `id` shows a finding of this `kind`, which must be critical.
fn critical_finding(nodes: &Nodes, id: usize, kind: &str) -> Value {
    let (code, finding) = wait_for(kind, || {
        let (code, health) = ask(nodes, id, "health");
        Some((code, health["findings"].as_array()?.iter().find(|it| it["kind"] == kind)?.clone()))
    });
    assert_eq!((code, finding["severity"].as_str()), (9, Some("critical")), "{finding}");
    finding
}

/// Starts a new node, and runs the command that `finding` suggests with that node's addresses. Returns
/// the new node.
fn apply_fix(nodes: &mut Nodes, healthy: usize, finding: &Value) -> usize {
    nodes.join_by(healthy);
    let new = nodes.start_joining();
    let command = finding["command"].as_str().unwrap();
    let command = command.replace(&format!("{new}=HOST:PORT/HOST:PORT"), &nodes.member(new));
    let addr = nodes.client_addr(healthy);
    let words: Vec<&str> = command.split(' ').skip(1).chain(["--addr", &addr]).collect();
    run_ok(&words);
    new
}

/// Runs a backup of node `id`, which must fail, and returns its error message.
fn failed_backup(nodes: &Nodes, id: usize) -> String {
    let mut backup = oarlock(["backup", "copy", "--addr", &nodes.client_addr(id)]);
    let backup = backup.current_dir(nodes.path()).output().unwrap();
    assert!(!backup.status.success());
    String::from_utf8_lossy(&backup.stderr).into_owned()
}

/// Replaces the text `right` with `wrong` in the log of a stopped node. The checksums stay valid,
/// so the node does not notice the change.
fn falsify(dir: &Path, right: &[u8], wrong: &[u8]) {
    let node_id = DiskPersister::read_identity(dir).unwrap().unwrap().node_id;
    let mut disk = DiskPersister::open(dir, DiskOptions::new(node_id)).unwrap();
    let position = |entry: &Entry| entry.data.windows(right.len()).position(|it| it == right);
    let entries = disk.load().entries.into_iter();
    let mut entries: Vec<Entry> = entries.skip_while(|entry| position(entry).is_none()).collect();
    for entry in &mut entries {
        if let Some(at) = position(entry) {
            entry.data =
                [&entry.data[..at], wrong, &entry.data[at + right.len()..]].concat().into();
        }
    }
    let truncate_from = Some(entries[0].id.index);
    disk.persist(&Batch { truncate_from, entries, ..Batch::default() }).unwrap();
}

#[virtual_time::test]
fn a_replica_with_one_wrong_value_is_named_in_the_background_and_replaced() {
    let args = ["--verify-every", "1s", "--segment-bytes", "1048576"].map(String::from).into();
    let mut nodes =
        Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
    wait_for("a write", || nodes.redis(1).set::<_, _, ()>("key", "the right value").ok());
    assert_eq!(verify_all(&nodes, 2).0, 0);

    nodes.terminate(3);
    let (code, report) = ask(&nodes, 1, "verify");
    assert_eq!((code, report["result"].as_str()), (12, Some("incomplete")), "{report}");

    falsify(&nodes.dir_of(3), b"right value", b"wrong value");
    nodes.start_node(3);
    let finding = critical_finding(&nodes, 1, "diverged_replica");
    assert_eq!(finding["node"], 3);
    let (code, report) = verify_all(&nodes, 3);
    assert_eq!((code, &report["groups"][0]["replicas"][2]["verdict"]), (11, &"diverged".into()));
    assert_eq!(ask(&nodes, 3, "health").1["readiness"]["is_ready"], false);

    assert!(failed_backup(&nodes, 3).contains("differs"));

    // A script's message is computed from the replica's state.
    let master = ["GET-MASTER-ADDR-BY-NAME", "mymaster"];
    wait_for("the node names no master", || {
        let named = redis::cmd("SENTINEL").arg(&master).query(&mut nodes.redis(3));
        named.unwrap_or(None::<Vec<String>>).is_none().then_some(())
    });
    let mut subscriber = nodes.redis(3);
    let mut subscriber = subscriber.as_pubsub();
    let publish = "redis.call('PUBLISH', 'news', redis.call('GET', 'key'))";
    let message = subscriber.subscribe("news").and_then(|()| {
        redis::cmd("EVAL").arg(publish).arg(0).exec(&mut nodes.redis(1)).unwrap();
        subscriber.get_message()?.get_payload::<String>()
    });
    match message {
        Ok(from_other_replica) => assert_eq!(from_other_replica, "the right value"),
        Err(hang_up) => assert!(!hang_up.is_timeout(), "{hang_up}"),
    }

    let new = apply_fix(&mut nodes, 1, &finding);
    assert_eq!(verify_all(&nodes, new).0, 0);
    wait_for("no finding", || (ask(&nodes, new, "health").0 == 0).then_some(()));
    assert_eq!(nodes.redis(new).get::<_, String>("key").unwrap(), "the right value");
}

#[virtual_time::test]
fn a_corrupt_log_in_an_additional_group_is_reported_and_its_node_is_replaced() {
    let args = ["--verify-every", "off", "--segment-bytes", "1048576"].map(String::from).into();
    let mut nodes =
        Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
    wait_for("a write", || nodes.redis(1).set::<_, _, ()>("key", "value").ok());
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    let (code, report) = verify_all(&nodes, 1);
    assert_eq!((code, report["groups"].as_array().unwrap().len()), (0, 2), "{report}");

    let segment = nodes.dir_of(2).join("group-2/wal-00000000000000000001.log");
    let file = std::fs::File::options().write(true).open(&segment).unwrap();
    file.write_all_at(b"rot", 4096 + 20).unwrap();
    assert_eq!(verify_all(&nodes, 3).0, 11);

    let finding = critical_finding(&nodes, 1, "damaged_file");
    assert_eq!((&finding["node"], &finding["groups"][0]), (&2.into(), &2.into()));
    assert!(finding["sentence"].as_str().unwrap().contains(segment.to_str().unwrap()), "{finding}");
    assert_eq!(ask(&nodes, 1, "health").1["verdict"]["may_stop_one_more"], false);

    let new = apply_fix(&mut nodes, 1, &finding);
    assert_eq!(verify_all(&nodes, new).0, 0);
}

#[virtual_time::test]
fn snapshot_corruption_that_a_backup_finds_is_reported_at_once() {
    for is_at_leader in [true, false] {
        let args =
            ["--verify-every", "off", "--snapshot-log-bytes", "65536"].map(String::from).into();
        let nodes =
            Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
        let leader = nodes.leader();
        let odd = if is_at_leader { leader } else { leader % 3 + 1 };
        let () = nodes.redis(leader).set("key", vec![b'x'; 256 << 10]).unwrap();

        wait_for("a backup has a snapshot", || {
            let dir = tempfile::tempdir().unwrap();
            let copy = dir.path().join("copy");
            let said =
                run_ok(&["backup", copy.to_str().unwrap(), "--addr", &nodes.client_addr(odd)]);
            (!said.contains("a snapshot of 0 bytes")).then_some(())
        });
        let mut files = std::fs::read_dir(nodes.dir_of(odd)).unwrap().map(|it| it.unwrap().path());
        let snapshot = files.find(|it| it.extension().is_some_and(|it| it == "snap")).unwrap();
        let file = std::fs::File::options().write(true).open(snapshot).unwrap();
        file.write_all_at(b"rot", 128 << 10).unwrap();

        assert!(failed_backup(&nodes, odd).contains("damaged"));
        assert_eq!(critical_finding(&nodes, leader, "damaged_file")["node"], odd);
    }
}

#[virtual_time::test]
fn a_slot_move_copies_no_corrupt_value_to_the_new_group() {
    let args = ["--verify-every", "off", "--segment-bytes", "1048576"].map(String::from).into();
    let mut nodes =
        Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
    wait_for("a write", || nodes.redis(1).set::<_, _, ()>("bar", "small").ok());
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);

    // The slot of `bar` has stayed in group 1. Write the value only now, so that it is in none of
    // the snapshots that the slot migration has triggered.
    let value = vec![b'x'; 256 << 10];
    wait_for("a write", || nodes.redis(1).set::<_, _, ()>("bar", &value).ok());

    // Each node takes a snapshot soon after a change of users.
    let new_user = redis::cmd("ACL").arg(&["SETUSER", "app"]).clone();
    wait_for("a new user", || new_user.exec(&mut nodes.redis(1)).ok());
    let odd = nodes.leader();
    let snapshot = wait_for("a snapshot with the value", || {
        let mut paths = std::fs::read_dir(nodes.dir_of(odd)).unwrap().map(|it| it.unwrap().path());
        paths.find(|path| {
            path.extension().is_some_and(|it| it == "snap")
                && path.metadata().is_ok_and(|it| it.len() > value.len() as u64)
        })
    });
    let file = std::fs::File::options().write(true).open(snapshot).unwrap();
    file.write_all_at(b"rot", 128 << 10).unwrap();
    wait_for("the leader reads from that snapshot", || {
        let read: Vec<u8> = redis::cmd("GETEX").arg("bar").query(&mut nodes.redis(odd)).ok()?;
        (read != value || nodes.leader() != odd).then_some(())
    });

    let healthy = odd % 3 + 1;
    let slot = oarlock::kvserver::key_slot(b"bar").to_string();
    run_ok(&["group", "move", &slot, "2", "--addr", &nodes.client_addr(healthy)]);
    let moved: Vec<u8> = wait_for("a read", || nodes.redis(healthy).get("bar").ok());
    assert!(moved == value, "the rotten value has moved");

    wait_for("the node stops", || nodes.ended(odd));
    let log = std::fs::read_to_string(nodes.log_of(odd)).unwrap();
    assert!(log.contains("slots cannot move from this replica"), "{log}");
}
