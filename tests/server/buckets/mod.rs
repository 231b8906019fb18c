//! Backups and the archive in a bucket, as `docs/operate/buckets.md` describes them.

mod history;
mod promotion;
mod servers;
mod standby;

use std::ops::RangeInclusive;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant, SystemTime};

use redis::Commands as _;
use serde_json::Value;

use self::servers::{ADDRESS, Fault, KEY_ID, Kind, SECRET, Server};
use crate::support::clocks::clock_ahead_by;
use crate::support::processes::{Nodes, Start, oarlock, redis_at, run, run_ok, wait_for};

/// Three nodes with a bucket.
struct Site {
    nodes: Nodes,
    server: Server,
}

impl Site {
    /// Returns once the bucket has the first backup.
    fn start(kind: Kind, flags: &str) -> Self {
        let site = Self::start_with(Server::start(kind), flags);
        site.wait_for_log("made the backup");
        site
    }

    fn start_with(server: Server, flags: &str) -> Self {
        let mut args = server.flags();
        args.extend(
            ["--backup-dir", ADDRESS].into_iter().chain(flags.split(' ')).map(str::to_owned),
        );
        let nodes =
            Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
        nodes.wait_for_bootstrap();
        Self { nodes, server }
    }

    fn wait_for_log(&self, words: &str) {
        wait_for(words, || (1..=3).find(|id| self.nodes.log(*id).text().contains(words)));
    }

    fn tool(&self, words: &[&str]) -> Output {
        oarlock(words).args(self.server.flags()).output().unwrap()
    }

    /// The arguments of a command that restores from the bucket into the directory and the
    /// addresses of the new node `id`.
    fn restore_args(&self, id: usize) -> Vec<String> {
        let Self { nodes, server } = self;
        let flags = [
            format!("--id={id}"),
            format!("--dir={}", nodes.dir_of(id).display()),
            format!("--peer-addr={}", nodes.peer_addr(id)),
            format!("--client-addr={}", nodes.client_addr(id)),
        ];
        [vec!["restore".to_owned(), ADDRESS.to_owned()], flags.into(), server.flags()].concat()
    }

    /// Restores into a new directory, and returns it with the number of keys. If the restore fails, returns the
    /// command's whole output.
    fn restore(&mut self, flags: &[&str]) -> Result<(usize, usize), String> {
        let id = self.nodes.new_place();
        let output = oarlock(self.restore_args(id)).args(flags).output().unwrap();
        let said = said(&output);
        if output.status.success() { Ok((id, restored_keys(&said))) } else { Err(said) }
    }

    fn health(&self, id: usize) -> Value {
        let output = run(&["health", "--json", "--addr", &self.nodes.client_addr(id)]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn wait_for_finding(&self, kind: &str, words: &str) {
        let is_it =
            |it: &Value| it["kind"] == kind && it["sentence"].as_str().unwrap().contains(words);
        wait_for(&format!("{kind}: {words}"), || {
            self.health(1)["findings"].as_array()?.iter().any(is_it).then_some(())
        });
    }

    fn wait_until_well(&self) {
        wait_for("no finding", || self.health(1)["findings"].as_array()?.is_empty().then_some(()));
    }

    fn operate(&self, id: usize, line: &str) {
        run_ok(&[line.split(' ').collect(), vec!["--addr", &self.nodes.client_addr(id)]].concat());
    }

    fn lose_all_machines(&mut self) {
        (1..=3).for_each(|id| self.nodes.signal(id, rustix::process::Signal::KILL));
        (1..=3).for_each(|id| self.nodes.kill(id));
    }

    /// Writes one more key, stops the nodes, and deletes the log objects that were uploaded in the meantime. Returns
    /// their names.
    fn lose_end_of_log(&mut self) -> Vec<String> {
        let before = self.server.names("/log/");
        self.write_and_wait(1);
        (1..=3).for_each(|id| self.nodes.terminate(id));

        let mut lost = self.server.names("/log/");
        lost.retain(|name| !before.contains(name));
        self.server.bucket().delete(&lost).unwrap();
        lost
    }

    /// Writes `count` more keys, and waits until the bucket has a log object that was uploaded
    /// after those writes and contains no writes itself.
    fn write_and_wait(&self, count: usize) {
        let mut redis = self.nodes.redis(1);
        let first: usize = wait_for("the size", || redis::cmd("DBSIZE").query(&mut redis).ok());
        (first..first + count).for_each(|key| redis.set(key, "v").unwrap());
        let now = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
        wait_for("the archive", || {
            let dir = tempfile::tempdir().unwrap();
            let output = self.tool(&[
                "restore",
                ADDRESS,
                "--until",
                &now,
                "--dir",
                dir.path().to_str().unwrap(),
            ]);
            output.status.success().then_some(())
        });
    }
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &output.stderr].concat()).into_owned()
}

fn restored_keys(said: &str) -> usize {
    let (_, rest) = said.split_once("restored: ").expect(said);
    rest.split(' ').next().unwrap().parse().unwrap()
}

/// The indexes in the object of a log with this `name`.
fn indexes_in(name: &str) -> RangeInclusive<u64> {
    let field = |nth_from_end| name.rsplit(['-', '/']).nth(nth_from_end).unwrap().parse().unwrap();
    field(3)..=field(4)
}

/// Writes the keys 0, 1, 2, … one after the other.
struct Writer {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<SystemTime>>,
}

impl Writer {
    fn start(addr: &str) -> Self {
        let mut redis = redis_at(addr);
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = is_over.clone();
        let thread = std::thread::spawn(move || {
            let mut moments = Vec::new();
            while !ends.load(Ordering::SeqCst) {
                if redis.set::<_, _, ()>(moments.len(), "v").is_ok() {
                    moments.push(SystemTime::now());
                }
                sleep(Duration::from_millis(5));
            }
            moments
        });
        Self { is_over, thread }
    }

    /// When the write of each key was acknowledged.
    fn end(self) -> Vec<SystemTime> {
        self.is_over.store(true, Ordering::SeqCst);
        self.thread.join().unwrap()
    }
}

const PROMISED_LAG: Duration = Duration::from_secs(5);

fn all_machines_are_lost(kind: Kind) {
    let mut site = Site::start(kind, "--backup-every 365d --snapshot-log-bytes 65536");
    site.server.set(Fault::Slow(Duration::from_millis(50)));
    let leader = site.nodes.leader();
    let other = leader % 3 + 1;
    let writer = Writer::start(&site.nodes.client_addr(other));
    for line in ["group replicas 2", "group add", "group add"] {
        site.operate(other, line);
    }
    site.nodes.kill(leader);
    site.nodes.start_node(leader);
    site.operate(other, "group remove 2");
    sleep(PROMISED_LAG + Duration::from_secs(1));
    let lost_at = SystemTime::now();
    site.lose_all_machines();
    let moments = writer.end();
    site.server.set(Fault::None);

    let due = moments.partition_point(|moment| *moment < lost_at - PROMISED_LAG);
    let (id, keys) = site.restore(&[]).unwrap();
    site.nodes.start_node(id);
    let mut restored = site.nodes.redis(id);
    let found: usize = wait_for("it serves", || restored.exists((0..due).collect::<Vec<_>>()).ok());
    assert!(found == due && keys <= moments.len() + 1, "{found} of {due}, and {keys} in all");
    site.nodes.kill(id);

    let seed = fastrand::u64(..);
    let mut random = fastrand::Rng::with_seed(seed);
    let cluster = site.server.names("/group-3/")[0].split(['-', '/']).nth(1).unwrap().to_owned();
    for key in std::iter::repeat_with(|| random.usize(..due)).take(10) {
        let moment = humantime::format_rfc3339_micros(moments[key]).to_string();
        let restored = site.restore(&["--until", &moment, "--cluster-id", &cluster]);
        assert_eq!(restored.map(|(_, keys)| keys), Ok(key + 1), "seed {seed}");
    }
}

#[test]
#[ignore = "needs minio"]
fn with_minio_a_lost_site_is_restored_with_all_writes_and_to_any_point_in_time() {
    all_machines_are_lost(Kind::Minio);
}

#[test]
#[ignore = "needs garage"]
fn with_garage_a_lost_site_is_restored_with_all_writes_and_to_any_point_in_time() {
    all_machines_are_lost(Kind::Garage);
}

fn the_bucket_fails(kind: Kind) {
    let mut site = Site::start(kind, "--backup-every 365d --log-level debug");
    let writer = Writer::start(&site.nodes.client_addr(1));
    site.server.set(Fault::Down);
    sleep(Duration::from_secs(60));
    for (fault, words) in [
        (Fault::Down, "no answer from http://127.0.0.1"),
        (Fault::Refusal("507 Insufficient Storage", "XMinioStorageFull"), "507 XMinioStorageFull"),
        (Fault::Refusal("503 Slow Down", "SlowDown"), "503 SlowDown"),
        (Fault::Refusal("200 OK", "InternalError"), "200 InternalError"),
    ] {
        site.server.set(fault);
        site.wait_for_finding("archive_failed", words);
    }
    site.server.set(Fault::Slow(Duration::from_secs(1)));
    site.server.set_key_id(&KEY_ID.replace('0', "9"));
    site.wait_for_finding("archive_failed", "answers 403");
    site.server.set_key_id(KEY_ID);
    site.wait_until_well();
    site.server.set(Fault::None);
    let written = writer.end().len();
    site.write_and_wait(1);

    site.lose_all_machines();
    assert_eq!(site.restore(&[]).unwrap().1, written + 1);
    for id in 1..=3 {
        let log = site.nodes.log(id).text();
        let secrets = [KEY_ID, &KEY_ID.replace('0', "9"), SECRET, "X-Amz-"];
        assert!(secrets.iter().all(|secret| !log.contains(secret)), "{log}");
    }
}

#[test]
#[ignore = "needs minio"]
fn with_minio_a_bucket_that_fails_is_a_finding_and_costs_no_write() {
    the_bucket_fails(Kind::Minio);
}

#[test]
#[ignore = "needs garage"]
fn with_garage_a_bucket_that_fails_is_a_finding_and_costs_no_write() {
    the_bucket_fails(Kind::Garage);
}

/// Returns a damaged copy of `object`, with one bit flipped. In a gzip object, the bit is in the
/// checksum. A flip in the compressed data might only redirect a back-reference to identical bytes,
/// and so damage nothing.
fn with_flipped_bit(object: &[u8]) -> Vec<u8> {
    const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
    /// The checksum and the length of the content.
    const GZIP_TRAILER_BYTES: usize = 8;

    let is_gzip = object.starts_with(&GZIP_MAGIC);
    let position = if is_gzip { object.len() - GZIP_TRAILER_BYTES } else { object.len() / 2 };
    let mut flipped = object.to_vec();
    flipped[position] ^= 1;
    flipped
}

#[test]
#[ignore = "needs garage"]
fn an_object_that_is_damaged_or_missing_is_named_and_fails_the_restore() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    (0..2).for_each(|_| site.write_and_wait(10));
    let found = site.tool(&["log", "dump", ADDRESS, "--find", "set 19", "--json"]).stdout;
    let last_write = serde_json::from_slice::<Value>(&found).unwrap()["index"].as_u64().unwrap();
    wait_for("an object after the last write", || {
        let newest = indexes_in(&site.server.names("/log/").pop()?);
        (*newest.start() >= last_write).then_some(())
    });
    let by_hand =
        site.tool(&["backup", "s3://shop/site é+1/monday", "--addr", &site.nodes.client_addr(1)]);
    assert!(by_hand.status.success(), "{by_hand:?}");
    site.lose_all_machines();

    let bucket = site.server.bucket();
    assert_eq!(site.restore(&[]).unwrap().1, 20);

    // The index ranges of the log objects overlap, so a restore can do without some objects. Damage
    // one that it needs: an object with an entry that no other object has.
    let of_log = site.server.names("/log/");
    let only_one_with = |index| {
        let mut objects = of_log.iter().filter(|name| indexes_in(name).contains(&index));
        objects.next().filter(|_| objects.next().is_none()).cloned()
    };
    let with_writes = (1..last_write).rev().find_map(only_one_with).unwrap();

    let dir = site.nodes.path().join("monday").display().to_string();
    let restore_by_hand = ["restore", "s3://shop/site é+1/monday", "--dir", &dir];
    for name in
        [vec![with_writes], site.server.names("/heads/group-"), site.server.names("monday/")]
            .concat()
    {
        let whole = bucket.get(&name).unwrap();
        let flipped = with_flipped_bit(&whole);
        for content in [Some(&flipped[..]), Some(&whole[..whole.len() - 1]), Some(&[]), None] {
            match content {
                Some(content) => drop(bucket.put(&name, content).unwrap()),
                None => bucket.delete(std::slice::from_ref(&name)).unwrap(),
            }
            let said = if name.starts_with("monday") {
                let output = site.tool(&restore_by_hand);
                assert_eq!(output.status.code(), Some(1), "{name}: {output:?}");
                _ = std::fs::remove_dir_all(&dir);
                said(&output)
            } else {
                let up_to_end = site.restore(&["--until", "end"]).unwrap_err();
                assert!(up_to_end.contains("the directory can be started"), "{name}: {up_to_end}");
                site.restore(&[]).unwrap_err()
            };
            let words = match content {
                None if name.contains("/log/") => "group-1 lacks the entries",
                _ => &name,
            };
            assert!(said.contains(words), "{name}: {said}");
        }
        bucket.put(&name, &whole).unwrap();
    }
    assert_eq!(restored_keys(&said(&site.tool(&restore_by_hand))), 20);
}

#[test]
#[ignore = "needs garage"]
fn a_log_without_its_newest_objects_gives_the_earlier_writes_and_fails_the_restore() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(10);
    let lost = site.lose_end_of_log();
    let is_named = |said: &str| lost.iter().any(|it| said.contains(&format!("{it} is missing")));

    for flags in [&[][..], &["--until", "end"]] {
        let said = site.restore(flags).unwrap_err();
        assert_eq!(restored_keys(&said), 10);
        assert!(said.contains("later writes may be missing") && is_named(&said), "{said}");
    }
    let now = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
    let too_late = site.restore(&["--until", &now]).unwrap_err();
    assert!(too_late.contains("nothing was restored") && is_named(&too_late), "{too_late}");

    site.server.bucket().delete(&site.server.names("/log/")).unwrap();
    let listing = site.tool(&["backup", "list", ADDRESS]);
    assert!(!listing.status.success() && is_named(&said(&listing)), "{listing:?}");
    let said = site.restore(&[]).unwrap_err();
    assert!(is_named(&said), "{said}");

    site.server.bucket().delete(&site.server.names("/heads/")).unwrap();
    let said = site.restore(&[]).unwrap_err();
    assert!(said.contains("heads/group-1 is missing"), "{said}");
}

#[test]
#[ignore = "needs garage"]
fn a_bucket_of_nodes_without_an_archive_needs_no_head_of_a_log() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    site.lose_all_machines();
    site.server.set(Fault::Cut("GET", "/heads/group-"));
    assert_eq!(site.restore(&[]).unwrap().1, 0);
}

#[test]
#[ignore = "needs garage"]
fn each_tool_names_a_lost_newest_backup_and_takes_an_older_one_by_its_name() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    let older = format!("{ADDRESS}/{}", site.server.names("/backups/").remove(0));
    let by_hand = site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
    assert!(by_hand.status.success(), "{by_hand:?}");
    site.lose_all_machines();
    let lost = site.server.names("/backups/by-hand-");
    site.server.bucket().delete(&lost).unwrap();

    let dir = |name| site.nodes.path().join(name).display().to_string();
    for words in [
        &["restore", ADDRESS, "--dir", &dir("newest")][..],
        &["backup", "list", ADDRESS],
        &["log", "verify", ADDRESS],
    ] {
        let output = site.tool(words);
        let is_named = said(&output).contains(&format!("{} is missing", lost[0]));
        assert!(output.status.code() == Some(1) && is_named, "{words:?}: {output:?}");
    }
    let by_name = site.tool(&["restore", &older, "--dir", &dir("older")]);
    assert!(by_name.status.success(), "{by_name:?}");
}

#[test]
#[ignore = "needs garage"]
fn a_node_that_finds_the_head_of_the_backups_lost_gets_a_new_backup_made() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    site.server.bucket().delete(&site.server.names("/heads/backups")).unwrap();

    // A node checks the bucket when it starts.
    site.nodes.terminate(3);
    site.nodes.start_node(3);
    wait_for("a new head", || site.server.names("/heads/backups").pop());
    let verified = site.tool(&["log", "verify", ADDRESS]);
    assert!(verified.status.success(), "{verified:?}");
}

#[test]
#[ignore = "needs garage"]
fn a_backup_that_fails_after_its_manifest_was_uploaded_is_repeated() {
    let server = Server::start(Kind::Garage);
    server.set(Fault::CutAfter("PUT", "/backups/scheduled-"));
    let site = Site::start_with(server, "--backup-every 365d --no-archive");
    site.wait_for_log("the scheduled backup has failed");
    let unfinished = site.server.names("/backups/");
    assert_eq!(unfinished.len(), 1);

    // The deletion of old objects fails meanwhile. Its back-off must not keep the finding after the outage.
    sleep(Duration::from_secs(90));
    site.server.set(Fault::None);
    site.wait_for_log("made the backup");
    site.wait_until_well();

    // The head names the repeated backup, so its loss is noticed.
    let mut repeated = site.server.names("/backups/");
    repeated.retain(|name| !unfinished.contains(name));
    site.server.bucket().delete(&repeated).unwrap();
    let said = said(&site.tool(&["log", "verify", ADDRESS]));
    assert!(said.contains(&format!("{} is missing", repeated[0])), "{said}");
}

#[test]
#[ignore = "needs garage"]
fn each_tool_says_what_to_do_with_a_copy_of_a_bucket_on_a_disk() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    site.lose_all_machines();
    let path = |name: &str| site.nodes.path().join(name).display().to_string();
    for name in site.server.names("") {
        let file = site.nodes.path().join("copy").join(&name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, site.server.bucket().get(&name).unwrap()).unwrap();
    }

    for copy in [path("copy"), path(&format!("copy/{}", site.server.names("/backups/")[0]))] {
        for words in [
            &["restore", &copy, "--dir", &path("restored")][..],
            &["backup", "list", &copy],
            &["log", "verify", &copy],
            &["log", "dump", &copy],
            &["export", "--from", &copy, &path("all.rdb")],
        ] {
            let output = site.tool(words);
            let has_advice = said(&output).contains("into any bucket");
            assert!(output.status.code() == Some(1) && has_advice, "{words:?}: {output:?}");
        }
    }
}

#[test]
#[ignore = "needs garage"]
fn a_damaged_log_object_with_a_duplicate_restores_all_writes_but_reports_failure() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(10);
    site.lose_all_machines();

    // Add a corrupt object with the same index range as the newest one, but a later upload time. Of
    // two objects with the same entries, a restore reads the later one first.
    let newest = site.server.names("/log/").pop().unwrap();
    let up_to_last = newest.rsplitn(5, '-').last().unwrap();
    let twin = format!("{up_to_last}-1-{}-9-00000000", i64::MAX);
    site.server.bucket().put(&twin, b"no entries").unwrap();

    let said = site.restore(&[]).unwrap_err();
    assert_eq!(restored_keys(&said), 10);
    assert!(
        said.contains("the bucket has a damaged or missing object") && said.contains(&twin),
        "{said}"
    );
}

#[test]
#[ignore = "needs garage"]
fn a_lost_head_comes_back_with_the_next_object_and_not_with_a_backup() {
    let mut site = Site::start(Kind::Garage, "--backup-every 2s --backup-keep 1000");
    // Only an object with entries after the first backup is retained.
    site.write_and_wait(1);
    let newest = || site.server.names("/log/").pop();
    let early = newest();
    site.write_and_wait(1);
    wait_for("a further object", || (newest() > early).then_some(()));

    site.server.set(Fault::Cut("PUT", "/log/"));
    wait_for("a write", || site.nodes.redis(1).set::<_, _, ()>("unsent", "v").ok());
    site.wait_for_finding("archive_failed", "");

    site.server.bucket().delete(&site.server.names("/heads/")).unwrap();
    let backups = || site.server.names("/backups/").len();
    let before = backups();
    wait_for("two further backups", || (backups() >= before + 2).then_some(()));
    let said = site.restore(&[]).unwrap_err();
    assert!(said.contains("heads/group-1 is missing"), "{said}");

    site.server.set(Fault::None);
    wait_for("a new head", || site.server.names("/heads/group-").pop());
    assert_eq!(site.restore(&[]).unwrap().1, 3);
}

#[test]
#[ignore = "needs garage"]
fn a_head_object_reveals_the_loss_of_a_log_that_no_backup_refers_to() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    let scheduled = site.server.names("/backups/");
    let by_hand = site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
    assert!(by_hand.status.success(), "{by_hand:?}");
    site.lose_end_of_log();
    site.server.bucket().delete(&[scheduled, site.server.names("/log/")].concat()).unwrap();

    let said = site.restore(&[]).unwrap_err();
    assert!(said.contains("is missing: the log had entries up to"), "{said}");
}

#[test]
#[ignore = "needs garage"]
fn a_wrong_key_is_one_finding_that_lists_the_nodes() {
    let server = Server::start(Kind::Garage);
    server.set_key_id(&KEY_ID.replace('0', "9"));
    let site = Site::start_with(server, "--backup-every 365d");
    site.wait_for_finding("archive_failed", "Nodes 1, 2 and 3 use");
    let health = site.health(1);
    assert_eq!(health["findings"].as_array().unwrap().len(), 1, "{health}");
}

#[test]
#[ignore = "needs garage"]
fn a_bucket_that_is_too_slow_for_the_promised_lag_is_a_finding() {
    let site = Site::start(Kind::Garage, "--backup-every 365d");
    let writer = Writer::start(&site.nodes.client_addr(1));
    site.server.set(Fault::Slow(Duration::from_secs(6)));
    site.wait_for_finding("archive_failed", "does not keep up");
    site.server.set(Fault::None);
    site.wait_until_well();
    writer.end();
}

#[test]
#[ignore = "needs garage"]
fn a_damaged_backup_that_the_log_covers_restores_all_writes_but_reports_failure() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    // Make a second backup, and damage that one. The archived log from before the oldest backup is
    // deleted, so the log can stand in only for a later backup.
    sleep(Duration::from_secs(1));
    let by_hand = site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
    assert!(by_hand.status.success(), "{by_hand:?}");
    site.write_and_wait(10);
    site.lose_all_machines();
    let manifest = site.server.names("/backups/by-hand-").remove(0);
    site.server.bucket().put(&manifest, b"no manifest").unwrap();

    let said = site.restore(&[]).unwrap_err();
    assert_eq!(restored_keys(&said), 10);
    assert!(
        said.contains("the bucket has a damaged or missing object") && said.contains(&manifest),
        "{said}"
    );
}

#[test]
#[ignore = "needs garage"]
fn backups_are_incremental_and_old_ones_are_deleted_with_their_chunks_and_their_log() {
    const VALUE_BYTES: usize = 1 << 20;

    let mut site =
        Site::start(Kind::Garage, "--backup-every 4s --backup-keep 2 --snapshot-log-bytes 1048576");
    let first_objects = site.server.names("/backups/");
    assert!(
        site.server.link.sent_bytes.load(Ordering::Relaxed) < 1 << 20,
        "an empty backup is small"
    );
    let mut redis = site.nodes.redis(1);
    for key in 0..30 {
        let value: Vec<u8> =
            std::iter::repeat_with(|| fastrand::u8(..)).take(VALUE_BYTES).collect();
        redis.set::<_, _, ()>(key, value).unwrap();
    }
    let early_log = wait_for("the log", || site.server.names("/log/").into_iter().next());

    let wait_for_backups = |count| {
        for _ in 0..count {
            let newest = site.server.names("/backups/").pop();
            wait_for("a backup", || (site.server.names("/backups/").pop() != newest).then_some(()));
        }
    };
    wait_for_backups(3);
    let before = site.server.link.sent_bytes.load(Ordering::Relaxed);
    site.write_and_wait(1);
    wait_for_backups(2);
    let sent_bytes = site.server.link.sent_bytes.load(Ordering::Relaxed) - before;
    assert!(
        sent_bytes < 15 * VALUE_BYTES as u64,
        "two backups of 30 MiB have sent {sent_bytes} bytes"
    );

    redis::cmd("FLUSHALL").exec(&mut redis).unwrap();
    site.write_and_wait(3);
    wait_for("the removal of all that is old", || {
        let objects = site.server.bucket().objects().unwrap();
        let is_old = |name: &String| first_objects.contains(name) || *name == early_log;
        let bytes: u64 = objects.iter().map(|object| object.bytes).sum();
        (bytes < VALUE_BYTES as u64 && !objects.iter().any(|it| is_old(&it.name))).then_some(())
    });
    site.lose_all_machines();
    assert_eq!(site.restore(&[]).unwrap().1, 3);
}

#[test]
#[ignore = "needs garage"]
fn an_idle_cluster_makes_no_requests_and_a_bucket_that_was_emptied_gets_a_backup() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --verify-every 2s");
    site.write_and_wait(5);
    let backups = wait_for("the view", || {
        Some(site.health(2)["backups"].take()).filter(|it| it["from"].is_u64())
    });
    assert_eq!(backups["places"][0]["place"], ADDRESS);

    let requests = || site.server.link.requests.load(Ordering::Relaxed);
    let mut quiet = (requests(), Instant::now());
    wait_for("ten seconds without a request", || {
        if requests() != quiet.0 {
            quiet = (requests(), Instant::now());
        }
        (quiet.1.elapsed() > Duration::from_secs(10)).then_some(())
    });

    // A node checks the bucket when it starts.
    site.server.bucket().delete(&site.server.names("")).unwrap();
    site.nodes.terminate(3);
    site.nodes.start_node(3);
    wait_for("a new backup", || site.server.names("/backups/").pop());
    site.write_and_wait(1);
    site.lose_all_machines();
    assert_eq!(site.restore(&[]).unwrap().1, 6);

    std::fs::remove_dir_all(site.nodes.dir_of(1)).unwrap();
    site.nodes.start_node(1);
    site.nodes
        .log(1)
        .wait_for("will not bootstrap a new cluster, because it has found the backups of cluster");
}

#[test]
#[ignore = "needs minio and faketime"]
fn a_tool_with_a_wrong_clock_reads_the_bucket_and_every_tool_takes_its_address() {
    let site = Site::start(Kind::Minio, "--backup-every 365d");
    site.write_and_wait(3);
    let file = site.nodes.path().join("dump.rdb").display().to_string();
    for (line, words) in [
        (&["backup", "list", ADDRESS][..], "/backups/scheduled-"),
        (&["log", "verify", ADDRESS], "no damage"),
        (
            &["log", "dump", ADDRESS, "--find", "set 2"],
            "restore 's3://shop/site é+1' --s3-endpoint",
        ),
        (&["export", &file, "--from", ADDRESS], "keys, of one moment"),
    ] {
        let output = site.tool(line);
        assert!(output.status.success() && said(&output).contains(words), "{line:?}: {output:?}");
    }

    for seconds in [-7200, 7200] {
        let mut command =
            crate::support::processes::program().through(clock_ahead_by(seconds)).command();
        let output =
            command.args(["log", "verify", ADDRESS]).args(site.server.flags()).output().unwrap();
        assert!(output.status.success(), "{seconds}: {output:?}");
    }
    let wrong = site.tool(&["backup", "list", "s3://shop/elsewhere"]);
    assert!(said(&wrong).contains("s3://shop/elsewhere has no backup"), "{wrong:?}");
}

#[test]
#[ignore = "needs garage"]
fn the_restorable_time_goes_on_after_a_group_is_removed() {
    let site = Site::start(Kind::Garage, "--backup-every 365d");
    let writer = Writer::start(&site.nodes.client_addr(1));
    site.operate(1, "group add");
    site.operate(1, "group remove 2");

    // The removed group's replicas linger for a while.
    let later = SystemTime::now() + Duration::from_secs(20);
    let later = later.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    wait_for("a later restorable time", || {
        (site.health(1)["backups"]["until"].as_u64()? >= later).then_some(())
    });
    writer.end();
}

#[test]
#[ignore = "needs garage"]
fn a_node_without_the_bucket_of_the_others_is_a_finding() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    let dir = tempfile::tempdir().unwrap();
    site.nodes.terminate(3);
    site.nodes.all_join();
    let with_directory = ["env".to_owned(), format!("OARLOCK_BACKUP_DIR={}", dir.path().display())];
    site.nodes.start_node_through(3, &with_directory);
    site.wait_for_finding("backup_place_fails", "Node 3 keeps its backups in a directory");
}

#[test]
#[ignore = "needs garage"]
fn nodes_that_were_all_rolled_back_make_a_backup_of_their_new_history() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let copy = |site: &Site, from: &str, to: &str| {
        let line =
            format!("for id in 1 2 3; do rm -rf {to}-$id && cp -a {from}-$id {to}-$id; done");
        assert!(
            Command::new("sh")
                .args(["-c", &line])
                .current_dir(site.nodes.path())
                .status()
                .unwrap()
                .success()
        );
    };
    for (from, to, further_keys) in [("node", "copy", 50), ("copy", "node", 100)] {
        site.lose_all_machines();
        copy(&site, from, to);
        // Keep the bucket unreachable until the rolled-back cluster has written a longer log than
        // the one in the bucket. Only then may a node compare the two logs.
        site.server.set(Fault::Down);
        (1..=3).for_each(|id| site.nodes.start_node(id));
        site.nodes.leader();
        let mut redis = site.nodes.redis(1);
        (1..=further_keys).for_each(|key| wait_for("a write", || redis.set(key, to).ok()));
        site.server.set(Fault::None);
        site.write_and_wait(0);
    }
    wait_for("a second backup", || (site.server.names("/backups/").len() > 1).then_some(()));
    site.lose_all_machines();
    assert_eq!(site.restore(&[]).unwrap().1, 101);
}
