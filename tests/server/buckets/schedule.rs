//! When the nodes make backups, what they upload, and what they delete.

use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use redis::Commands as _;

use super::servers::{ADDRESS, Fault, Kind};
use super::site::Site;
use super::writer::Writer;
use crate::support::processes::wait_for;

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
