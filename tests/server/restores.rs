//! Going back to any moment, as `docs/operate/backups.md` describes it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use redis::Commands as _;

use crate::processes::{Nodes, Start, redis_at, run, run_err, run_ok, wait_for};

/// Three nodes that share the returned directory, once that has their first backup.
fn archiving_nodes() -> (Nodes, String) {
    let dir = tempfile::tempdir().unwrap();
    let shelf = dir.path().join("backups").display().to_string();
    fs::create_dir(&shelf).unwrap();
    let args = ["--backup-dir", &shelf, "--backup-every", "365d", "--snapshot-log-bytes", "65536"];
    let nodes =
        Nodes::start_in(dir, Start { args: args.map(str::to_owned).into(), ..Start::default() });
    nodes.wait_for_bootstrap();
    wait_until_restorable(&shelf);
    (nodes, shelf)
}

fn wait_until_restorable(shelf: &str) {
    let now = SystemTime::now();
    wait_for("the present can be restored", || {
        let list: serde_json::Value =
            serde_json::from_slice(&run(&["backup", "list", shelf, "--json"]).stdout).ok()?;
        let end =
            humantime::parse_rfc3339(list["spans"].as_array()?.last()?["to"].as_str()?).unwrap();
        (end > now).then_some(())
    });
}

/// Restores `source`, and returns the new node when it serves.
fn restore(nodes: &mut Nodes, source: &str, until: &str) -> usize {
    let new = nodes.new_place();
    let id = new.to_string();
    let dir = nodes.dir_of(new).display().to_string();
    let addrs = ["--peer-addr", &nodes.peer_addr(new), "--client-addr", &nodes.client_addr(new)];
    run_ok(
        &[&["restore", source, "--until", until, "--dir", &dir, "--id", &id][..], &addrs].concat(),
    );
    nodes.start_node(new);
    wait_for("it serves", || redis::cmd("DBSIZE").exec(&mut nodes.redis(new)).ok());
    new
}

/// The entries before the flushes in `source`, one for each group.
fn before_flushes(source: &str) -> Vec<String> {
    let before = |line: &str| {
        let found: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!((&found["command"], &found["user"]), (&"FLUSHALL".into(), &"default".into()));
        format!("{}:{}", found["group"], found["index"].as_u64().unwrap() - 1)
    };
    run_ok(&["log", "dump", source, "--find", "flushall", "--json"]).lines().map(before).collect()
}

fn fencing_number(nodes: &Nodes, id: usize) -> u64 {
    let said = run_ok(&[
        "lock",
        "a",
        "--addr",
        &nodes.client_addr(id),
        "--",
        "printenv",
        "OARLOCK_FENCING_NUMBER",
    ]);
    said.trim().parse().unwrap()
}

fn files_in(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<_> = dir.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
        .into_iter()
        .flat_map(|it| {
            if it.is_dir() { files_in(&it) } else { vec![(it.clone(), fs::read(it).unwrap())] }
        })
        .collect()
}

#[test]
fn each_moment_has_the_writes_answered_by_then_and_no_later_one_through_changes_of_leaders_and_groups()
 {
    let (mut nodes, shelf) = archiving_nodes();
    let leader = nodes.leader();
    let addr = nodes.client_addr(leader % 3 + 1);

    // The key N is written between the moments N - 1 and N.
    let is_over = std::sync::Arc::new(AtomicBool::new(false));
    let writer = std::thread::spawn({
        let mut redis = redis_at(&addr);
        let is_over = is_over.clone();
        move || {
            let mut moments = Vec::new();
            while !is_over.load(Ordering::SeqCst) {
                wait_for("a write", || redis.set::<_, _, ()>(moments.len(), "v").ok());
                std::thread::sleep(Duration::from_millis(2));
                moments.push(SystemTime::now());
                std::thread::sleep(Duration::from_millis(2));
            }
            redis::cmd("FLUSHALL").exec(&mut redis).unwrap();
            redis.set::<_, _, ()>("after", "v").unwrap();
            moments
        }
    });
    let leadership = nodes.leadership();
    nodes.kill(leader);
    nodes.start_node(leader);
    nodes.leadership_after(leadership);
    wait_for("all are back", || run(&["health", "--addr", &addr]).status.success().then_some(()));
    for change in [&["add"][..], &["add"], &["remove", "2"]] {
        run_ok(&[&["group"], change, &["--addr", &addr]].concat());
    }
    is_over.store(true, Ordering::SeqCst);
    let moments = writer.join().unwrap();
    let last_fencing_number = fencing_number(&nodes, leader);
    wait_until_restorable(&shelf);

    let flushes = before_flushes(&shelf);
    assert_eq!(flushes.len(), 2, "{flushes:?}");
    let times = (0..moments.len()).step_by(moments.len().div_ceil(10));
    let times =
        times.map(|nth| (humantime::format_rfc3339_micros(moments[nth]).to_string(), nth + 1));
    for (until, count) in times.chain(flushes.into_iter().map(|entry| (entry, moments.len()))) {
        let new = restore(&mut nodes, &shelf, &until);
        let mut keys: Vec<usize> = nodes.redis(new).keys("*").unwrap();
        keys.sort_unstable();
        assert!(
            keys.iter().copied().eq(0..count),
            "until {until}: {} keys, not {count}",
            keys.len()
        );
        assert!(fencing_number(&nodes, new) > last_fencing_number);
        nodes.kill(new);
    }

    (1..=3).for_each(|id| nodes.terminate(id));
    let archive = fs::read_dir(&shelf).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    fs::remove_dir_all(archive.join("group-3")).unwrap();
    let error = run_err(&["restore", &shelf, "--dir", &format!("{shelf}-new")]);
    assert!(error.contains("no copy of group 3") && error.contains("--with"), "{error}");
}

#[test]
fn a_lost_archive_is_a_finding_and_gets_a_new_backup_and_its_time_is_refused() {
    let (mut nodes, shelf) = archiving_nodes();
    let mut redis = nodes.redis(1);
    redis.set::<_, _, ()>("key", "v").unwrap();
    let lost_moment = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
    wait_until_restorable(&shelf);

    let archive = fs::read_dir(&shelf).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    let aside = format!("{shelf}-aside");
    fs::rename(&shelf, &aside).unwrap();
    let health = || {
        String::from_utf8(run(&["health", "--json", "--addr", &nodes.client_addr(1)]).stdout)
            .unwrap()
    };
    wait_for("a finding at each node", || {
        (health().matches("archive_failed").count() == 3).then_some(())
    });
    redis.set::<_, _, ()>("meanwhile", "v").unwrap();
    fs::remove_dir_all(Path::new(&aside).join(archive.file_name().unwrap())).unwrap();
    fs::rename(&aside, &shelf).unwrap();

    wait_until_restorable(&shelf);
    assert!((1..=3).any(|id| nodes.log(id).text().contains("has a gap before entry")));
    wait_for("no finding", || (!health().contains("archive_")).then_some(()));
    for (until, cause) in [
        (&*lost_moment, "the archive lacks"),
        ("2999-01-01T00:00:00Z", "in the future"),
        ("99999999", "ends too early"),
        ("13:20", "A time is written"),
        ("2001-01-01T00:00:00Z", "before"),
    ] {
        let error = run_err(&["restore", &shelf, "--until", until, "--dir", &aside]);
        assert!(error.contains(cause) && !Path::new(&aside).exists(), "{until}: {error}");
    }
    let new = restore(&mut nodes, &shelf, "end");
    assert_eq!(nodes.redis(new).exists::<_, u32>(["key", "meanwhile"].as_slice()).unwrap(), 2);
}

#[test]
fn a_stopped_node_is_restored_from_its_older_snapshot_and_stays_unchanged() {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let mut redis = nodes.redis(leader);
    redis.set::<_, _, ()>("key", "v").unwrap();
    let undated = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
    redis::cmd("FLUSHALL").exec(&mut redis).unwrap();
    // A change of users makes the node take a snapshot.
    redis::cmd("ACL").arg(["SETUSER", "ann", ">tiger"].as_slice()).exec(&mut redis).unwrap();
    nodes.log(leader).wait_for("wrote a snapshot");

    let source = nodes.dir_of(leader).display().to_string();
    let elsewhere = format!("{source}-new");
    assert!(run_err(&["restore", &source, "--dir", &elsewhere]).contains("in use"));
    nodes.terminate(leader);
    let before = files_in(source.as_ref());

    assert!(run_ok(&["log", "dump", &source]).contains("ACL SETUSER ann (redacted)\n"));
    for (flags, cause) in [
        (&["--dir", &source][..], "is not empty"),
        (&["--dir", &format!("{source}/new")], "within the source"),
        (&["--dir", &elsewhere, "--until", &undated], "have no time"),
    ] {
        let error = run_err(&[&["restore", &source], flags].concat());
        assert!(error.contains(cause), "{error}");
    }
    let new = restore(&mut nodes, &source, &before_flushes(&source)[0]);
    assert_eq!(nodes.redis(new).get::<_, String>("key").unwrap(), "v");
    assert!(files_in(source.as_ref()) == before);
}

#[test]
fn a_part_of_a_source_does_not_pass_for_the_whole() {
    let (mut nodes, shelf) = archiving_nodes();
    let [backup, new] = ["backup", "new"].map(|name| format!("{shelf}-{name}"));
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    run_ok(&["backup", &backup, "--addr", &nodes.client_addr(1)]);
    wait_until_restorable(&shelf);
    (1..=3).for_each(|id| nodes.kill(id));

    fs::remove_file(format!("{backup}/IDENTITY")).unwrap();
    assert!(run_err(&["restore", &backup, "--dir", &new]).contains("has no backup"));
    assert!(
        run_err(&["restore", &format!("{backup}/group-2"), "--dir", &new])
            .contains("only one group")
    );

    run_ok(&["backup", "list", &shelf]);
    let paths = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let archive = paths(shelf.as_ref()).min().unwrap();
    for file in paths(&archive).filter(|it| it.is_dir()).flat_map(|folder| paths(&folder)) {
        fs::write(file, [1; 4096]).unwrap();
    }
    assert!(run_err(&["backup", "list", &shelf]).contains("the last writes cannot"));

    fs::remove_dir_all(archive).unwrap();
    let said = String::from_utf8(run(&["restore", &shelf, "--dir", &new]).stderr).unwrap();
    assert!(said.contains("no archived log was read"), "{said}");
}
