//! Three nodes on file systems of 64 MiB that fill up under load: writes are refused, reads go on,
//! and everything resumes by itself when there is space.
//!
//! In virtual time the disks are simulated. In real time they are mounted in a mount namespace of the test's own, which
//! not every machine allows. So the tests that always use real time run only with `--ignored`.
//! `OARLOCK_FULL_CYCLES=200` fills and frees that many times.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use redis::Commands as _;

use crate::support::processes::{
    Nodes, PATIENCE, Start, host_of, info_number, is_simulated, run, wait_for,
};

const DISK_MIB: u64 = 64;
const SEGMENT_BYTES: u64 = 1 << 20;
const VALUE_BYTES: usize = 16 << 10;
const WRITERS: u64 = 4;
const KEYS_EACH: u64 = 16;
/// The number of MiB that the test writes first. It is more than the disks hold, so these writes
/// succeed only if the logs are compacted.
const WRITTEN_FIRST_MIB: u64 = 100;
/// If no write succeeds for this long, the disks are full.
const FULL_AFTER: Duration = Duration::from_millis(1500);
/// How soon writes must resume once there is space.
const RESUMES_WITHIN: Duration = Duration::from_secs(5);

/// The disks of three nodes.
enum Disks {
    Simulated,
    Mounted(SmallDisks),
}

impl Disks {
    /// Starts three nodes on small disks.
    fn with_nodes() -> (Self, Nodes) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let args = vec!["--segment-bytes".to_owned(), SEGMENT_BYTES.to_string()];
        let mut start = Start { args, ..Start::default() };

        let disks = if is_simulated() {
            for id in 1..=3 {
                host_of(id).change_disk(|disk| {
                    disk.total_bytes = DISK_MIB << 20;
                    disk.free_bytes = DISK_MIB << 20;
                });
            }
            Self::Simulated
        } else {
            let disks =
                SmallDisks::mount(dir.path()).expect("this machine allows mount namespaces");
            start.through = [(); 3].map(|()| disks.enter.clone());
            Self::Mounted(disks)
        };
        (disks, Nodes::start_in(dir, start))
    }

    /// The file with which another program fills the disk of node `id`.
    fn filler(&self, nodes: &Nodes, id: usize) -> PathBuf {
        let path = nodes.dir_of(id).join("filler.tmp");
        match self {
            Self::Simulated => path,
            Self::Mounted(disks) => disks.path(&path),
        }
    }

    /// Calls `action`. In virtual time, the files that `action` writes or deletes are on the
    /// simulated disk of node `id`.
    fn on_disk_of(&self, id: usize, action: impl FnOnce()) {
        match self {
            Self::Simulated => host_of(id).enter(action),
            Self::Mounted(_) => action(),
        }
    }

    /// Runs the program under test where it sees the nodes' directories.
    fn run(&self, args: &[&str]) -> Output {
        match self {
            Self::Simulated => run(args),
            Self::Mounted(disks) => disks.run(args),
        }
    }
}

/// Three small file systems in a mount namespace, which ends when this value is dropped.
struct SmallDisks {
    holder: Child,
    enter: Vec<String>,
}

impl SmallDisks {
    /// Mounts the three file systems on `dir/node-1` to `dir/node-3`. That needs either root or a
    /// user namespace.
    fn mount(dir: &Path) -> Result<Self, String> {
        for id in 1..=3 {
            fs::create_dir_all(dir.join(format!("node-{id}"))).expect("a directory");
        }
        let as_root = Self::mount_with(dir, &["-m"], &["-m"]);
        as_root.or_else(|_| {
            Self::mount_with(dir, &["-U", "-r", "-m"], &["-U", "--preserve-credentials", "-m"])
        })
    }

    fn mount_with(dir: &Path, unshare: &[&str], enter: &[&str]) -> Result<Self, String> {
        let script = format!(
            "for id in 1 2 3; do mount -t tmpfs -o size={DISK_MIB}m oarlock \"$0/node-$id\" || exit; \
             done; echo mounted; exec cat"
        );
        let mut holder = Command::new("unshare")
            .args(unshare)
            .args(["sh", "-c", &script])
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("unshare: {error}"))?;
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("it is piped");
        BufReader::new(stdout).read_line(&mut line).map_err(|error| error.to_string())?;
        if line.trim() != "mounted" {
            drop(holder.stdin.take());
            let status = holder.wait().map_err(|error| error.to_string())?;
            return Err(format!("unshare {unshare:?} and mount: {status}"));
        }
        let pid = holder.id().to_string();
        let enter = ["nsenter", "-t", &pid].into_iter().chain(enter.iter().copied());
        Ok(Self { enter: enter.map(str::to_owned).collect(), holder })
    }

    /// A file of a node's disk, seen from outside the namespace.
    fn path(&self, inside: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        root.join(inside.strip_prefix("/").expect("an absolute path"))
    }

    /// Runs the program under test inside the namespace.
    fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(&self.enter[0]);
        command.args(&self.enter[1..]).arg(env!("CARGO_BIN_EXE_oarlock")).args(args);
        command.output().expect("the program starts")
    }
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        drop(self.holder.wait());
    }
}

/// The results of the writers.
#[derive(Default)]
struct Seen {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    refused: AtomicU64,
    /// The last number that was acknowledged, for each key.
    last: Mutex<BTreeMap<String, u64>>,
}

impl Seen {
    fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    fn refused(&self) -> u64 {
        self.refused.load(Ordering::SeqCst)
    }
}

fn value(number: u64) -> Vec<u8> {
    let mut value = format!("{number}:").into_bytes();
    value.resize(VALUE_BYTES, b'x');
    value
}

/// Overwrites a few keys again and again. A failed write is not repeated, because only the
/// acknowledged writes are checked.
fn write(nodes: &Nodes, writer: u64, seen: &Seen) {
    let mut connection = nodes.redis(1 + writer as usize % 3);
    for number in 1.. {
        if seen.stop.load(Ordering::SeqCst) {
            return;
        }
        let key = format!("key-{writer}-{}", number % KEYS_EACH);
        match connection.set::<_, _, ()>(&key, value(number)) {
            Ok(()) => {
                seen.last.lock().expect("no writer panics").insert(key, number);
                seen.acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            Err(error) => {
                match error.code() {
                    Some("MISCONF") => _ = seen.refused.fetch_add(1, Ordering::SeqCst),
                    // The write was in flight when the disks filled up, or the leader stepped down.
                    Some("UNKNOWNRESULT" | "CLUSTERDOWN") => {}
                    _ => panic!("write {number} of writer {writer}: {error}"),
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
}

/// Checks that at node `id` every key has its last acknowledged value, or a later one.
fn assert_nothing_is_lost(nodes: &Nodes, id: usize, seen: &Seen) {
    let last = seen.last.lock().expect("no writer panics").clone();
    let mut connection = nodes.redis(id);
    for (key, number) in &last {
        let text: String = wait_for("a read", || connection.get(key).ok());
        let found: u64 = text.split(':').next().and_then(|n| n.parse().ok()).expect("a number");
        assert!(found >= *number, "{key} is {found}, and {number} was acknowledged");
    }
}

/// Fills the free space, and any space that becomes free, until no write succeeds any more.
fn fill_up(disks: &Disks, nodes: &Nodes, seen: &Seen) {
    let mut fillers = [1, 2, 3].map(|id| {
        let path = disks.filler(nodes, id);
        OpenOptions::new().create(true).append(true).open(path).expect("a filler")
    });
    let began = Instant::now();
    let mut last = (seen.acknowledged(), Instant::now());
    let refused = seen.refused();
    while last.1.elapsed() < FULL_AFTER || seen.refused() < refused + 10 {
        assert!(began.elapsed() < PATIENCE, "the disks are not full");
        for (id, filler) in (1..).zip(&mut fillers) {
            disks.on_disk_of(id, || take_free_space(filler));
        }
        std::thread::sleep(Duration::from_millis(20));
        if seen.acknowledged() != last.0 {
            last = (seen.acknowledged(), Instant::now());
        }
    }
}

fn take_free_space(filler: &mut File) {
    let block = vec![1; 64 << 10];
    while filler.write_all(&block).is_ok() {}
}

fn free(disks: &Disks, nodes: &Nodes) {
    for id in 1..=3 {
        disks.on_disk_of(id, || fs::remove_file(disks.filler(nodes, id)).expect("it is there"));
    }
}

fn disks_by_status(nodes: &Nodes) -> Option<Vec<bool>> {
    let members = nodes.status(1)?["members"].as_array()?.clone();
    members.iter().map(|member| member["status"]["has_room"].as_bool()).collect()
}

#[virtual_time::test]
fn small_disks_fill_up_and_are_freed_again() {
    fill_and_free_disks();
}

#[test]
#[ignore = "needs mount namespaces"]
fn mounted_disks_fill_up_and_are_freed_again() {
    fill_and_free_disks();
}

fn fill_and_free_disks() {
    let (disks, mut nodes) = Disks::with_nodes();
    let seen = Seen::default();
    std::thread::scope(|scope| {
        // The writers must be stopped even if something fails here.
        let _stop = StopAtEnd(&seen.stop);
        for writer in 0..WRITERS {
            let (nodes, seen) = (&nodes, &seen);
            scope.spawn(move || write(nodes, writer, seen));
        }
        let enough = (WRITTEN_FIRST_MIB << 20) / VALUE_BYTES as u64;
        wait_for("writes beyond the size of the disks", || {
            (seen.acknowledged() >= enough).then_some(())
        });
        eprintln!("{} writes, {} refused on the way", seen.acknowledged(), seen.refused());
        let cycles =
            std::env::var("OARLOCK_FULL_CYCLES").map_or(2, |n| n.parse().expect("a number"));
        // While a key has a time to live, the leader periodically appends entries that advance the
        // store's clock. The full disks will reject those entries too.
        wait_for("a write", || nodes.redis(1).set_ex::<_, _, ()>("lease", "1", 100_000).ok());
        for cycle in 1..=cycles {
            fill_up(&disks, &nodes, &seen);
            wait_for("status tells", || {
                let rooms = disks_by_status(&nodes)?;
                (rooms.iter().filter(|has_room| !**has_room).count() >= 2).then_some(())
            });
            (1..=3).for_each(|id| assert_nothing_is_lost(&nodes, id, &seen));
            let (before, freed) = (seen.acknowledged(), Instant::now());
            free(&disks, &nodes);
            wait_for("writes resume", || (seen.acknowledged() > before).then_some(()));
            let resumed = freed.elapsed();
            eprintln!("cycle {cycle}: {before} writes, resumed after {resumed:.1?}");
            assert!(resumed < RESUMES_WITHIN, "writes resumed only after {resumed:?}");
            wait_for("room everywhere", || {
                disks_by_status(&nodes)?.iter().all(|has_room| *has_room).then_some(())
            });
            eprintln!("cycle {cycle}: room everywhere after {:.1?}", freed.elapsed());
        }
    });
    wait_for("a write", || nodes.redis(1).pexpire::<_, ()>("lease", 1).ok());
    wait_for("ticks resume", || nodes.redis(1).exists("lease").ok().filter(|is: &bool| !is));
    (1..=3).for_each(|id| assert!(nodes.ended(id).is_none(), "node {id} ended"));
    (1..=3).for_each(|id| nodes.kill(id));
    for id in 1..=3 {
        let node_dir = nodes.dir_of(id).display().to_string();
        let verified = disks.run(&["log", "verify", &node_dir]);
        let said = String::from_utf8_lossy(&verified.stdout).into_owned();
        assert!(verified.status.success(), "{said}");
        nodes.start_node(id);
    }
    (1..=3).for_each(|id| assert_nothing_is_lost(&nodes, id, &seen));
    eprintln!("{} acknowledged writes, none lost", seen.acknowledged());
}

#[test]
#[ignore = "needs mount namespaces"]
fn a_full_disk_for_backups_is_no_reason_to_restart_a_node() {
    let backup_dirs = tempfile::tempdir().expect("a temporary directory");
    let disks =
        SmallDisks::mount(backup_dirs.path()).expect("this machine allows mount namespaces");
    let backup_dir = backup_dirs.path().join("node-1");
    // A backup's first segment does not fit beside this file.
    let filler = vec![1; (DISK_MIB as usize - 1) << 20];
    fs::write(disks.path(&backup_dir.join("filler")), filler).expect("it fits");

    let backup_dir = backup_dir.display().to_string();
    let through = [(); 3].map(|()| disks.enter.clone());
    let args = ["--backup-dir", &backup_dir, "--backup-every", "1s"].map(str::to_owned).into();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let nodes = Nodes::start_in(dir, Start { through, args, ..Start::default() });

    let mut errors = vec![wait_for("a failed backup", || {
        let log = fs::read_to_string(nodes.log_of(1)).ok()?;
        log.lines().find(|line| line.contains("backup has failed")).map(str::to_owned)
    })];
    // A node serves one backup at a time, so the tools must not compete with the scheduled attempts.
    drop(nodes);
    let nodes = Nodes::start();
    for tool in ["backup", "export"] {
        let output =
            disks.run(&[tool, &format!("{backup_dir}/copy"), "--addr", &nodes.client_addr(2)]);
        errors.push(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    for error in errors {
        assert_eq!(error.matches("No space left").count(), 1, "{error}");
        assert!(
            error.contains("make room on that disk") && !error.contains("start the node"),
            "{error}"
        );
    }
}

struct StopAtEnd<'a>(&'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[virtual_time::test]
fn a_queue_that_has_filled_the_disks_can_be_drained() {
    fill_disks_with_queue_and_drain_it();
}

#[test]
#[ignore = "needs mount namespaces"]
fn a_queue_that_has_filled_mounted_disks_can_be_drained() {
    fill_disks_with_queue_and_drain_it();
}

fn fill_disks_with_queue_and_drain_it() {
    let (disks, nodes) = Disks::with_nodes();
    let mut redis = nodes.redis(nodes.leader());

    let job = vec![b'j'; 4 * VALUE_BYTES];
    let mut pushed = 0;
    let refusal = loop {
        match redis.rpush("jobs", &job) {
            Ok(len) => pushed = len,
            Err(error) => break error,
        }
    };
    assert_eq!(refusal.code(), Some("MISCONF"), "{refusal}");
    assert!(pushed * job.len() as u64 > (DISK_MIB << 20) / 2, "only {pushed} jobs");
    let health = disks.run(&["health", "--json", "--addr", &nodes.client_addr(1)]);
    let findings = String::from_utf8_lossy(&health.stdout);
    assert!(findings.contains("disk_limit_reached"), "{findings}");
    wait_for("the warning", || {
        let health = disks.run(&["health", "--json", "--addr", &nodes.client_addr(1)]);
        String::from_utf8_lossy(&health.stdout).contains("disk_limit_near").then_some(())
    });

    // Simulate workers that retry each job. They write the queue's data several times over before
    // the queue shrinks.
    for _ in 0..5 * pushed {
        let _: Vec<u8> = redis.rpoplpush("jobs", "jobs").unwrap();
        let () = redis.hset("unacked", "tag", &job).unwrap();
    }
    for _ in 0..pushed {
        let taken: Vec<u8> = redis.rpoplpush("jobs", "active").unwrap();
        assert_eq!(redis.lrem("active", 1, taken).ok(), Some(1));
    }
    assert_eq!(redis.rpush("jobs", &job).ok(), Some(1));
}

#[test]
#[ignore = "needs mount namespaces"]
fn a_third_of_the_disks_is_rewritten_again_and_again() {
    const KEYS: u64 = (DISK_MIB << 20) / 3 / VALUE_BYTES as u64;

    let (_disks, nodes) = Disks::with_nodes();
    let mut redis = nodes.redis(nodes.leader());

    let mut random = fastrand::Rng::with_seed(1);
    let mut newest = BTreeMap::new();
    for number in 0..8 * KEYS {
        let key = if number < KEYS { number } else { random.u64(..KEYS) };
        assert_eq!(redis.set(key, value(number)), Ok(()), "write {number}");
        newest.insert(key, number);
    }
    for (key, number) in newest {
        assert!(redis.get(key) == Ok(value(number)), "key {key} lacks write {number}");
    }
}

#[test]
#[ignore = "needs mount namespaces"]
fn a_spent_reserve_is_rewritten_and_a_node_that_has_missed_that_catches_up_after_a_deletion() {
    let (_disks, mut nodes) = Disks::with_nodes();
    let follower = nodes.leader() % 3 + 1;
    let mut redis = nodes.redis(follower % 3 + 1);

    let job = vec![b'j'; 4 * VALUE_BYTES];
    let mut len: usize = redis.rpush("jobs", &job).unwrap();
    let mut grow = redis::cmd("EVAL");
    grow.arg("redis.call('lpop', 'jobs') return redis.call('rpush', 'jobs', ARGV[1], ARGV[1])");
    while let Ok(longer) = grow.clone().arg(0).arg(&job).query(&mut redis) {
        len = longer;
    }
    assert!((len * job.len()) as u64 > (DISK_MIB << 20) * 55 / 100, "only {len} jobs");

    let mut random = fastrand::Rng::with_seed(1);
    let mut rewrite = || {
        for nth in 0..len {
            let position = random.usize(..len).cast_signed();
            assert_eq!(redis.lset("jobs", position, &job), Ok(()), "write {nth}");
        }
    };
    nodes.kill(follower);
    rewrite();
    nodes.start_node(follower);
    rewrite();

    assert_eq!(redis.del("jobs"), Ok(1));
    wait_for("the follower catches up", || {
        let bytes = info_number(&mut nodes.redis(follower), "used_memory")?;
        (bytes < 1 << 20 && disks_by_status(&nodes)? == [true; 3]).then_some(())
    });
}
