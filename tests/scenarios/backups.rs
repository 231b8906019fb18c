//! A backup is made while clients write, and is restored, as `docs/operate/backups.md` describes.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use oarlock_processes::{Addrs, Process, Serve};
use redis::Commands as _;

use crate::support::processes::{
    Nodes, Start, is_simulated, oarlock, redis_at, run, run_err, run_ok, wait_for,
};

#[virtual_time::test]
fn a_backup_is_a_consistent_prefix_with_every_write_acknowledged_before_it() {
    let args = ["--snapshot-log-bytes", "65536"].map(str::to_owned).to_vec();
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = Nodes::start_in(dir, Start { args, ..Start::default() });
    let parent = nodes.path().to_path_buf();
    let place = |id: usize| parent.join(format!("backup-{id}")).display().to_string();
    wait_for("a write", || nodes.redis(1).set_ex::<_, _, ()>("session", "1", 1000).ok());
    let (over, answered) = (AtomicBool::new(false), AtomicU32::new(0));
    let answered_before = std::thread::scope(|scope| {
        let mut connection = nodes.redis(1);
        let (over, answered) = (&over, &answered);
        scope.spawn(move || {
            while !over.load(Ordering::SeqCst) {
                let number = answered.load(Ordering::SeqCst);
                let set: redis::RedisResult<()> = connection.set(number, "x".repeat(1000));
                answered.fetch_add(u32::from(set.is_ok()), Ordering::SeqCst);
            }
        });
        let before = [1, 2, 3].map(|id| {
            wait_for("it has taken a snapshot", || {
                let status = nodes.status(id)?;
                let own = &status["members"][id - 1]["status"];
                (own["first_index"].as_u64()? > 1).then_some(())
            });
            let before = answered.load(Ordering::SeqCst);
            let said = run_ok(&["backup", &place(id), "--addr", &nodes.client_addr(id)]);
            assert!(said.contains("read again and whole"), "{said}");
            before
        });
        over.store(true, Ordering::SeqCst);
        before
    });
    // A backup cannot be used as a node's directory, and a second backup does not overwrite it.
    let error = run_err(&["backup", &place(1), "--addr", &nodes.client_addr(1)]);
    assert!(error.contains("is there already"), "{error}");
    let mut args = nodes.serve_args(1);
    args[4] = place(1);
    let error = run_err(&args.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(error.contains("a backup") && error.contains("log new-cluster"), "{error}");

    let backups = [1, 2, 3].map(place);
    let mut restored = 0;
    for (backup, before) in backups.iter().zip(answered_before) {
        let new = nodes.new_place();
        fs::rename(backup, nodes.dir_of(new)).unwrap();
        let dir = nodes.dir_of(new).display().to_string();
        run_ok(&["log", "new-cluster", &dir, &nodes.member(new)]);
        nodes.start_node(new);
        let mut connection = nodes.redis(new);
        wait_for("it serves alone", || connection.set::<_, _, ()>("after", "1").ok());
        assert!((500..=1000).contains(&connection.ttl::<_, i64>("session").unwrap()));
        assert!(connection.pexpire::<_, bool>("session", 1).unwrap());
        wait_for("it expires", || connection.exists("session").ok().filter(|is: &bool| !is));
        let keys: u32 = redis::cmd("DBSIZE").query(&mut connection).unwrap();
        assert!(keys > before, "{keys} keys, {before} were answered before");
        for number in 0..keys - 1 {
            assert!(connection.exists::<_, bool>(number).unwrap(), "{number} of {keys}");
        }
        restored = new;
    }

    // A node that joins gets the old cluster's snapshot first.
    nodes.join_by(restored);
    let joining = nodes.start_joining();
    let addr = nodes.client_addr(restored);
    run_ok(&["member", "add", &nodes.member(joining), "--addr", &addr, "--timeout", "15"]);
    let mut connection = nodes.redis(joining);
    assert_eq!(wait_for("a read at the new node", || connection.get::<_, u32>("after").ok()), 1);
}

#[virtual_time::test]
fn a_backup_that_was_killed_or_is_late_blocks_nothing_and_one_without_a_group_is_refused() {
    let nodes = Nodes::start();
    let addr = nodes.client_addr(nodes.leader());
    run_ok(&["group", "add", "--addr", &addr]);
    let dir = nodes.path().join("backup");
    let name = dir.display().to_string();
    let command = ["backup", &name, "--addr", &addr];

    let error = run_err(&[&command[..], &["--timeout", "0s"]].concat());
    assert!(error.contains("time limit of 0s"), "{error}");

    // Kill the backup tool. Unless the backup is very fast, the node is still pinning its state for
    // the backup at that moment.
    let mut killed = oarlock(command).spawn().unwrap();
    let data = nodes.path().join("backup.incomplete/data");
    while !data.exists() && killed.try_wait().unwrap().is_none() {
        std::thread::yield_now();
    }
    assert!(!is_simulated() || data.exists(), "the backup is over already");
    killed.kill().unwrap();
    killed.wait().unwrap();
    _ = fs::remove_dir_all(&dir);
    run_ok(&command);
    assert!(!nodes.path().join("backup.incomplete").exists());

    run_ok(&["log", "verify", &name]);
    fs::remove_dir_all(dir.join("group-2")).unwrap();
    let first = "9=127.0.0.1:1/127.0.0.1:2";
    for command in [&["log", "verify", &name][..], &["log", "new-cluster", &name, first]] {
        let error = run_err(command);
        assert!(error.contains("group-2, with the slots 8192-16383"), "{error}");
    }
}

/// The paths of the scheduled backups that the log of node `id` mentions.
fn made_by(nodes: &Nodes, id: usize) -> Vec<String> {
    let log = fs::read_to_string(nodes.log_of(id)).unwrap();
    let path =
        |line: &str| Some(line.split_once("made the backup ")?.1.split(' ').next()?.to_owned());
    log.lines().filter_map(path).collect()
}

#[virtual_time::test]
fn one_node_makes_each_scheduled_backup_and_only_old_scheduled_ones_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let backup_dir = dir.path().join("backups");
    let args = [
        "--backup-dir",
        backup_dir.to_str().unwrap(),
        "--backup-every",
        "1s",
        "--backup-keep",
        "2",
    ];
    let mut nodes =
        Nodes::start_in(dir, Start { args: args.map(str::to_owned).into(), ..Start::default() });
    wait_for("a complaint", || {
        fs::read_to_string(nodes.log_of(1)).unwrap().contains("or mount its disk").then_some(())
    });
    wait_for("a write", || nodes.redis(1).set::<_, _, ()>("key", "1").ok());

    let foreign = backup_dir.join("scheduled-2020-01-01T00-00-00Z");
    fs::create_dir_all(&foreign).unwrap();
    wait_for("backups of node 1", || (made_by(&nodes, 1).len() >= 2).then_some(()));
    nodes.kill(1);
    let before = made_by(&nodes, 2).len();
    wait_for("backups of node 2", || (made_by(&nodes, 2).len() >= before + 2).then_some(()));
    nodes.kill(2);

    let mut made: Vec<_> = (1..=3).flat_map(|id| made_by(&nodes, id)).collect();
    made.sort();
    assert!(made.array_windows().all(|[a, b]| a != b), "one for each second: {made:?}");
    assert!(!Path::new(&made[0]).exists() && foreign.exists(), "{made:?}");
    run_ok(&["log", "verify", made.last().unwrap()]);
    for id in 1..=3 {
        let log = fs::read_to_string(nodes.log_of(id)).unwrap();
        assert!(!log.contains("is there already") && !log.contains("is in use"), "{log}");
    }
}

#[virtual_time::test]
fn a_backup_is_not_passed_over_by_a_roll_back_or_by_a_new_bootstrap() {
    let mut nodes = Nodes::start();
    let backup_dir = nodes.path().join("backups");
    let backup = backup_dir.join("scheduled-2020-01-01T00-00-00Z");
    fs::create_dir(&backup_dir).unwrap();
    run_ok(&["backup", backup.to_str().unwrap(), "--addr", &nodes.client_addr(1)]);

    // The case `with-id` runs twice, so that its second start finds the directory that the first
    // start has left.
    for (nth, name) in ["listed", "with-id", "with-id"].into_iter().enumerate() {
        let (dir, addrs) = (nodes.path().join(name), Addrs::free());
        let serve = match name {
            "listed" => Serve::without_id(&dir, addrs).flag("--members", addrs.peer),
            _ => Serve::new(1, &dir, addrs).flag("--cluster-id", 7),
        };
        let mut command =
            serve.flag("--backup-dir", backup_dir.display()).command(oarlock::<&str>([]));
        let empty =
            Process::start(&mut command, nodes.path().join(format!("empty-{nth}.log"))).unwrap();
        empty.log().wait_for("will not bootstrap a new cluster, because it has found the backup");
        if name == "with-id" {
            empty.log().wait_for("serves clients on");
            let refusal = redis_at(addrs.client).set::<_, _, ()>("k", "v").unwrap_err();
            assert_eq!(refusal.code(), Some("CLUSTERDOWN"), "{refusal}");
        }
    }

    nodes.kill(1);
    fs::rename(backup, nodes.dir_of(1).join("monday")).unwrap();
    let new = nodes.new_place();
    let error =
        run_err(&["log", "new-cluster", nodes.dir_of(1).to_str().unwrap(), &nodes.member(new)]);
    assert!(error.contains("monday lies inside"), "{error}");
}

#[virtual_time::test]
fn empty_nodes_bootstrap_no_cluster_whose_backups_are_on_another_machine() {
    for flags in [&[][..], &["--no-archive"]] {
        let dir = tempfile::tempdir().unwrap();
        let backup_dirs = [1, 2, 3].map(|id| dir.path().join(format!("backups-{id}")));
        let through = backup_dirs.each_ref().map(|backup_dir| {
            fs::create_dir(backup_dir).unwrap();
            vec!["env".to_owned(), format!("OARLOCK_BACKUP_DIR={}", backup_dir.display())]
        });
        let args = flags.iter().map(ToString::to_string).collect();
        let mut nodes = Nodes::start_in(dir, Start { through, args, ..Start::default() });
        nodes.log(1).wait_for("made the backup");
        for backup_dir in &backup_dirs {
            wait_for("a trace of the cluster", || backup_dir.read_dir().unwrap().next().map(drop));
        }

        (1..=3).for_each(|id| nodes.kill(id));
        for id in [2, 3] {
            fs::remove_dir_all(nodes.dir_of(id)).unwrap();
            nodes.start_node(id);
        }
        let refusal = nodes.redis(2).set::<_, _, ()>("k", "v").unwrap_err();
        assert_eq!(refusal.code(), Some("CLUSTERDOWN"), "{refusal}");
        nodes.log(3).wait_for("whose backups may be on another machine");
    }
}

#[virtual_time::test]
fn two_machines_have_each_backup_and_another_is_made_when_one_of_them_loses_it() {
    let dir = tempfile::tempdir().unwrap();
    let backup_dirs = [1, 2, 3].map(|id| dir.path().join(format!("backups-{id}")));
    let through = backup_dirs.clone().map(|backup_dir| {
        fs::create_dir(&backup_dir).unwrap();
        vec![
            "env".to_owned(),
            format!("OARLOCK_BACKUP_DIR={}", backup_dir.display()),
            "OARLOCK_BACKUP_EVERY=365d".to_owned(),
        ]
    });
    let mut nodes = Nodes::start_in(dir, Start { through, ..Start::default() });
    let addr = nodes.client_addr(3);
    let wait_for_holders = |expected: &[u64]| {
        wait_for(&format!("backups at the nodes {expected:?}"), || {
            let health: serde_json::Value =
                serde_json::from_slice(&run(&["health", "--json", "--addr", &addr]).stdout).ok()?;
            let places = health["backups"]["places"].as_array()?.iter();
            let holders: Vec<_> = places
                .filter(|it| it["backups"] == 1)
                .filter_map(|it| it["node"].as_u64())
                .collect();
            (holders == expected && health["backups"]["from"].is_u64()).then_some(())
        });
    };
    wait_for_holders(&[1, 2]);
    let shown = run_ok(&["health", "--addr", &addr]);
    assert!(shown.contains(&format!("backups-2 at node 2 ({})", nodes.client_addr(2))), "{shown}");

    let backup = Path::new(&made_by(&nodes, 1)[0]).to_owned();
    let bytes: u64 =
        backup.read_dir().unwrap().map(|it| it.unwrap().metadata().unwrap().len()).sum();
    assert!(bytes < 1 << 20, "an empty backup takes {bytes} bytes");
    fs::rename(&backup, nodes.path().join("lost")).unwrap();
    wait_for("a new backup", || (made_by(&nodes, 1).len() == 2).then_some(()));
    wait_for_holders(&[1, 2]);

    nodes.kill(2);
    wait_for_holders(&[1, 3]);
    // The other nodes know the client address of node 2 only if it has been the leader. So accept
    // its peer address too.
    let hints = [nodes.client_addr(2), nodes.peer_addr(2)].map(|it| format!("Node 2 is at {it}."));
    wait_for("its address", || {
        let shown = String::from_utf8(run(&["health", "--addr", &addr]).stdout).unwrap();
        hints.iter().any(|hint| shown.contains(hint)).then_some(())
    });
}
