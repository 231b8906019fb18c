//! Point-in-time recovery, as `docs/operate/backups.md` describes it.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use oarlock::storage::inspect::Scratch;
use oarlock_backup::restore::survey::survey;
use oarlock_backup::restore::{Observer, Sources, Until, replay};
use oarlock_kernel::Host;
use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use oarlock_server::BucketOptions;
use oarlock_shards::GroupId;
use oarlock_shards::admin::messages::ask;
use oarlock_shards::node::{GROUPS_CALL, GroupChange, GroupsCall, GroupsReply};
use oarlock_sync::display::Utc;
use redis::Commands as _;

use crate::support::clocks::with_clock_ahead;
use crate::support::commands::fencing_number;
use crate::support::processes::{
    Nodes, PATIENCE, Start, host_of, is_simulated, program, redis_at, run, run_err, run_ok,
    wait_for,
};

/// The simulated host of a tool whose clock is wrong.
const TOOL_HOST: Host = Host::new(u8::MAX);

/// Starts three nodes that share the returned backup directory, and waits for their first backup.
fn archiving_nodes() -> (Nodes, String) {
    let dir = tempfile::tempdir().unwrap();
    let backup_dir = dir.path().join("backups").display().to_string();
    fs::create_dir(&backup_dir).unwrap();
    let args =
        ["--backup-dir", &backup_dir, "--backup-every", "365d", "--snapshot-log-bytes", "65536"];
    let nodes =
        Nodes::start_in(dir, Start { args: args.map(str::to_owned).into(), ..Start::default() });
    nodes.wait_for_bootstrap();
    wait_until_restorable(&backup_dir);
    (nodes, backup_dir)
}

fn wait_until_restorable(backup_dir: &str) {
    let now = SystemTime::now();
    wait_for("the present can be restored", || {
        let list: serde_json::Value =
            serde_json::from_slice(&run(&["backup", "list", backup_dir, "--json"]).stdout).ok()?;
        let end: jiff::Timestamp =
            list["spans"].as_array()?.last()?["to"].as_str()?.parse().unwrap();
        let end = SystemTime::try_from(end).unwrap();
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

#[virtual_time::test]
fn point_in_time_recovery_has_exactly_the_writes_acknowledged_by_then_across_leader_and_group_changes()
 {
    let (mut nodes, backup_dir) = archiving_nodes();
    let leader = nodes.leader();
    let addr = nodes.client_addr(leader % 3 + 1);

    // Key N is written between the recorded times N - 1 and N.
    let is_over = Arc::new(AtomicBool::new(false));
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
    let last_fencing_number = fencing_number(&nodes, leader, "a");
    wait_until_restorable(&backup_dir);

    let flushes = before_flushes(&backup_dir);
    assert_eq!(flushes.len(), 2, "{flushes:?}");
    let times = (0..moments.len()).step_by(moments.len().div_ceil(10));
    let times = times.map(|nth| (format!("{:.6}", Utc(moments[nth])), nth + 1));
    for (until, count) in times.chain(flushes.into_iter().map(|entry| (entry, moments.len()))) {
        let new = restore(&mut nodes, &backup_dir, &until);
        let mut keys: Vec<usize> = nodes.redis(new).keys("*").unwrap();
        keys.sort_unstable();
        assert!(
            keys.iter().copied().eq(0..count),
            "until {until}: {} keys, not {count}",
            keys.len()
        );
        assert!(fencing_number(&nodes, new, "a") > last_fencing_number);
        nodes.kill(new);
    }

    (1..=3).for_each(|id| nodes.terminate(id));
    let archive =
        fs::read_dir(&backup_dir).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    fs::remove_dir_all(archive.join("group-3")).unwrap();
    let error = run_err(&["restore", &backup_dir, "--dir", &format!("{backup_dir}-new")]);
    assert!(error.contains("no copy of group 3") && error.contains("--with"), "{error}");
}

fn health_of(nodes: &Nodes) -> String {
    String::from_utf8(run(&["health", "--json", "--addr", &nodes.client_addr(1)]).stdout).unwrap()
}

/// Makes a gap in the archive: deletes it while the backup directory is unavailable, and writes the key `meanwhile`.
fn lose_archive(nodes: &Nodes, backup_dir: &str) {
    // Wait until every node has archived a later write. After an error, a node starts a new archive
    // file, which repeats its last archived entry and continues from there. So a node that lagged
    // behind would fill in the gap.
    let mut redis = nodes.redis(1);
    redis.set::<_, _, ()>("key", "marker").unwrap();
    let archive =
        fs::read_dir(backup_dir).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    let has_marker = |bytes: &Vec<u8>| bytes.array_windows().any(|it| it == b"marker");
    wait_for("each node has archived the marker", || {
        let files = fs::read_dir(archive.join("group-1"))
            .unwrap()
            .filter_map(|it| fs::read(it.ok()?.path()).ok());
        (files.filter(has_marker).count() >= 3).then_some(())
    });

    let aside = format!("{backup_dir}-aside");
    fs::rename(backup_dir, &aside).unwrap();
    wait_for("a finding at each node", || {
        (health_of(nodes).matches("archive_failed").count() == 3).then_some(())
    });
    redis.set::<_, _, ()>("meanwhile", "v").unwrap();
    fs::remove_dir_all(Path::new(&aside).join(archive.file_name().unwrap())).unwrap();
    fs::rename(&aside, backup_dir).unwrap();
}

#[virtual_time::test]
fn a_gap_gets_a_new_backup_although_the_clocks_were_set_back_after_the_last_one() {
    // Only the simulated kernel can set the clock of a running node.
    if !is_simulated() {
        return;
    }
    let (nodes, backup_dir) = archiving_nodes();
    lose_archive(&nodes, &backup_dir);
    wait_until_restorable(&backup_dir);
    wait_for("no finding", || (!health_of(&nodes).contains("archive_")).then_some(()));
    let count_backups = || fs::read_dir(&backup_dir).unwrap().count();
    let backups = count_backups();

    (1..=3).for_each(|id| host_of(id).set_wall_error_millis(-3_600_000));
    lose_archive(&nodes, &backup_dir);

    wait_for("the gap is reported", || health_of(&nodes).contains("archive_gap").then_some(()));
    wait_for("a new backup", || (count_backups() > backups).then_some(()));
}

#[virtual_time::test]
fn a_lost_archive_is_a_finding_and_gets_a_new_backup_and_its_time_is_refused() {
    let (mut nodes, backup_dir) = archiving_nodes();
    let mut redis = nodes.redis(1);
    redis.set::<_, _, ()>("key", "v").unwrap();
    let lost_moment = format!("{:.6}", Utc(SystemTime::now()));

    wait_until_restorable(&backup_dir);
    lose_archive(&nodes, &backup_dir);

    wait_until_restorable(&backup_dir);
    assert!((1..=3).any(|id| nodes.log(id).text().contains("has a gap before entry")));
    wait_for("no finding", || (!health_of(&nodes).contains("archive_")).then_some(()));
    let aside = format!("{backup_dir}-aside");
    for (until, cause) in [
        (&*lost_moment, "the archive lacks"),
        ("2999-01-01T00:00:00Z", "in the future"),
        ("99999999", "ends too early"),
        ("13:20", "A time is written"),
        ("2001-01-01T00:00:00Z", "before"),
    ] {
        let error = run_err(&["restore", &backup_dir, "--until", until, "--dir", &aside]);
        assert!(error.contains(cause) && !Path::new(&aside).exists(), "{until}: {error}");
    }
    let new = restore(&mut nodes, &backup_dir, "end");
    assert_eq!(nodes.redis(new).exists::<_, u32>(["key", "meanwhile"].as_slice()).unwrap(), 2);
}

#[virtual_time::test]
fn a_stopped_node_is_restored_from_its_older_snapshot_and_stays_unchanged() {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let mut redis = nodes.redis(leader);
    redis.set::<_, _, ()>("key", "v").unwrap();
    let undated = format!("{:.6}", Utc(SystemTime::now()));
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

#[virtual_time::test]
fn an_incomplete_restore_source_is_not_accepted_as_complete() {
    let (mut nodes, backup_dir) = archiving_nodes();
    let [backup, new] = ["backup", "new"].map(|name| format!("{backup_dir}-{name}"));
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    run_ok(&["backup", &backup, "--addr", &nodes.client_addr(1)]);
    wait_until_restorable(&backup_dir);
    (1..=3).for_each(|id| nodes.kill(id));

    fs::remove_file(format!("{backup}/IDENTITY")).unwrap();
    assert!(run_err(&["restore", &backup, "--dir", &new]).contains("has no backup"));
    assert!(
        run_err(&["restore", &format!("{backup}/group-2"), "--dir", &new])
            .contains("only one group")
    );

    run_ok(&["backup", "list", &backup_dir]);
    let paths = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let archive = paths(backup_dir.as_ref()).min().unwrap();
    for file in paths(&archive).filter(|it| it.is_dir()).flat_map(|folder| paths(&folder)) {
        fs::write(file, [1; 4096]).unwrap();
    }
    assert!(run_err(&["backup", "list", &backup_dir]).contains("the last writes cannot"));

    fs::remove_dir_all(archive).unwrap();
    let said = String::from_utf8(run(&["restore", &backup_dir, "--dir", &new]).stderr).unwrap();
    assert!(said.contains("no archived log was read"), "{said}");
}

/// The folder of `group` in the archive in `backup_dir`.
fn archived(backup_dir: &str, group: u64) -> PathBuf {
    let paths = fs::read_dir(backup_dir).unwrap().map(|entry| entry.unwrap().path());
    paths.min().unwrap().join(format!("group-{group}"))
}

fn write_files(files: &[(PathBuf, Vec<u8>)]) {
    for (path, bytes) in files {
        fs::write(path, bytes).unwrap();
    }
}

fn scratch(nodes: &Nodes) -> Arc<Scratch> {
    Arc::new(Scratch::beside(&nodes.path().join("scratch"), 1 << 20))
}

/// Passes each line of the progress, and each warning, to its function.
struct OnProgress<F>(F);

impl<F: Fn(String)> Observer for OnProgress<F> {
    fn progress(&self, line: &dyn Fn() -> String) {
        self.0(line());
    }

    fn warn(&self, warning: &str) {
        self.0(warning.to_owned());
    }
}

#[virtual_time::test]
fn a_newest_file_that_was_cut_off_is_refused_and_a_torn_write_is_named() {
    let (mut nodes, backup_dir) = archiving_nodes();
    // Wait until the restorable time range reaches the present. Before that, the backup alone may
    // contain all entries, and truncating the archive would lose nothing.
    wait_until_restorable(&backup_dir);
    (1..=3).for_each(|id| nodes.kill(id));
    let files = files_in(&archived(&backup_dir, 1));
    let warnings = |name: &str, flags: &[&str]| {
        let output =
            run(&[&["restore", &backup_dir, "--dir", &format!("{backup_dir}-{name}")], flags]
                .concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    for (path, bytes) in &files {
        fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
    }
    let new = format!("{backup_dir}-new");
    for command in [
        &["restore", &backup_dir, "--dir", &new][..],
        &["backup", "list", &backup_dir],
        &["log", "dump", &backup_dir],
    ] {
        let error = run_err(command);
        assert!(error.contains("it is truncated"), "{command:?}: {error}");
    }
    assert!(warnings("cut", &["--until", "end"]).contains("it is truncated"));

    for (name, tail) in [("torn", &b"OAL1"[..]), ("zeros", &[0; 4096])] {
        for (path, bytes) in &files {
            fs::write(path, [bytes, tail].concat()).unwrap();
        }
        assert!(warnings(name, &[]).contains("ends in the middle of a write"), "{name}");
    }
}

#[virtual_time::test]
fn a_truncated_log_is_distinguished_from_a_growing_one_regardless_of_the_clock() {
    let (mut nodes, backup_dir) = archiving_nodes();
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    wait_until_restorable(&backup_dir);
    let short = files_in(&archived(&backup_dir, 1));
    let short_end = SystemTime::now();
    while short_end.elapsed().unwrap() < Duration::from_secs(11) {
        wait_until_restorable(&backup_dir);
    }
    wait_until_restorable(&backup_dir);
    (1..=3).for_each(|id| nodes.kill(id));
    let whole = files_in(&archived(&backup_dir, 1));

    let restore_behind_by = |seconds: i32, flags: &[&str]| {
        with_clock_ahead(TOOL_HOST, -seconds, |wrapper| {
            let mut command = program().through(wrapper).command();
            command.args(["restore", &backup_dir, "--dir", &format!("{backup_dir}-{seconds}")]);
            command.args(flags).output().unwrap()
        })
    };
    write_files(&short);
    for seconds in [9, 0, 3600] {
        let said = String::from_utf8(restore_behind_by(seconds, &[]).stderr).unwrap();
        assert!(said.contains("ends too early"), "{seconds}: {said}");
    }

    let has_grown = Cell::new(false);
    let lines = RefCell::new(Vec::new());
    let grow = OnProgress(|line: String| {
        if line.contains("group 2") && !has_grown.replace(true) {
            write_files(&whole);
        }
        lines.borrow_mut().push(line);
    });
    let sources = Sources::choose(
        &[backup_dir.clone().into()],
        &BucketOptions::default(),
        None,
        Until::Latest,
    )
    .unwrap();
    replay(&sources, Until::Latest, &scratch(&nodes), &grow).unwrap();
    assert!(lines.borrow().iter().any(|line| line.contains("restored to different times")));

    let at_once = String::from_utf8(restore_behind_by(1, &[]).stderr).unwrap();
    assert!(at_once.contains("was stopped first"), "{at_once}");
    let an_hour_later = String::from_utf8(restore_behind_by(-3600, &[]).stderr).unwrap();
    assert!(an_hour_later.contains("since then, other machines have them"), "{an_hour_later}");
    let moment = format!("{:.9}", Utc(short_end));
    assert!(restore_behind_by(3600, &["--until", &moment]).status.success());
}

#[virtual_time::test]
fn after_the_clock_is_set_back_a_complete_archive_restores_and_a_truncated_one_does_not() {
    for seconds in [600, 120] {
        // Group 2 is not in the backup, so only its log shows how far it got.
        let (mut nodes, backup_dir) = archiving_nodes();
        run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
        wait_until_restorable(&backup_dir);
        (1..=3).for_each(|id| nodes.kill(id));
        let folder = archived(&backup_dir, 2);
        let before_step = files_in(&folder);

        (1..=3).for_each(|id| nodes.start_node_with_clock_ahead(id, -seconds));
        wait_for("the listing accepts the logs, and mentions the clock", || {
            let list = run(&["backup", "list", &backup_dir]);
            let said = String::from_utf8_lossy(&list.stderr);
            (list.status.success() && said.contains("was set back")).then_some(())
        });
        (1..=3).for_each(|id| nodes.kill(id));
        run_ok(&["restore", &backup_dir, "--dir", &format!("{backup_dir}-complete")]);

        fs::remove_dir_all(&folder).unwrap();
        fs::create_dir(&folder).unwrap();
        write_files(&before_step);
        let error = run_err(&["restore", &backup_dir, "--dir", &format!("{backup_dir}-truncated")]);
        assert!(error.contains("ends too early"), "{seconds}: {error}");
        assert!(error.contains("was set back"), "{seconds}: {error}");
    }
}

#[virtual_time::test]
fn a_refused_group_removal_does_not_extend_the_restorable_time_range() {
    let (mut nodes, backup_dir) = archiving_nodes();
    // Request the removal of a group that does not exist. The request is refused, but its entry
    // stays in the log, like that of a cancelled removal.
    let node = TcpEnd::connect(EndOptions::client(nodes.client_addr(1))).unwrap();
    let removal = GroupsCall(Some((1, GroupChange::Remove(GroupId(2)))));
    let reply = ask(&node, GROUPS_CALL, &removal, Instant::now() + PATIENCE);
    assert_matches!(reply, Ok(Some(GroupsReply(Err(_)))));

    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    wait_until_restorable(&backup_dir);
    let short = files_in(&archived(&backup_dir, 2));
    let short_end = SystemTime::now();
    wait_until_restorable(&backup_dir);
    (1..=3).for_each(|id| nodes.kill(id));
    write_files(&short);

    let list = run(&["backup", "list", &backup_dir, "--json"]).stdout;
    let list: serde_json::Value = serde_json::from_slice(&list).unwrap();
    let end: jiff::Timestamp = list["spans"][0]["to"].as_str().unwrap().parse().unwrap();
    let end = SystemTime::try_from(end).unwrap();
    assert!(end <= short_end, "{list}");
}

#[virtual_time::test]
fn scanning_restore_sources_switches_to_the_backup_that_replaced_the_only_one() {
    let (nodes, backup_dir) = archiving_nodes();
    let newer =
        fs::read_dir(&backup_dir).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    let older = Path::new(&backup_dir).join("scheduled-2020-01-01T00-00-00Z");
    fs::rename(&newer, &older).unwrap();
    let sources =
        Sources::choose(&[backup_dir.into()], &BucketOptions::default(), None, Until::Latest)
            .unwrap();
    fs::rename(older, &newer).unwrap();

    let found = survey(&sources, &scratch(&nodes), &OnProgress(drop::<String>));
    assert!(found.backups.iter().any(|it| it.path == newer));
    assert_eq!(found.defect, None);
}

#[virtual_time::test]
fn a_new_cluster_from_a_lagging_node_gives_higher_fencing_numbers_than_the_old_one() {
    let mut nodes = Nodes::start();
    nodes.wait_for_bootstrap();
    fencing_number(&nodes, 1, "a");
    nodes.wait_for_bootstrap();
    nodes.terminate(3);
    let last = (0..10).map(|_| fencing_number(&nodes, 1, "a")).max().unwrap();

    let new = nodes.new_place();
    fs::rename(nodes.dir_of(3), nodes.dir_of(new)).unwrap();
    run_ok(&["log", "new-cluster", nodes.dir_of(new).to_str().unwrap(), &nodes.member(new)]);
    nodes.start_node(new);
    wait_for("it serves", || redis::cmd("DBSIZE").exec(&mut nodes.redis(new)).ok());
    assert!(fencing_number(&nodes, new, "a") > last);
}
