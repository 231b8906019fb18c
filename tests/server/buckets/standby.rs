//! `oarlock restore --follow`.

use oarlock_processes::{PATIENCE, Process};
use redis::Commands as _;
use rustix::process::Signal;

use super::servers::{ADDRESS, Fault, Kind};
use super::site::{Site, restored_keys};
use super::writer::Writer;
use crate::support::processes::{oarlock, wait_for};

/// Waits until the standby is following, and also returns its location.
fn follow(site: &mut Site) -> (usize, Process) {
    let id = site.nodes.new_place();
    let log = site.nodes.path().join(format!("standby-{id}.log"));
    let process = Process::start(oarlock(site.restore_args(id)).arg("--follow"), log).unwrap();
    process.log().wait_for("following: ");
    (id, process)
}

/// Returns its exit code and its output.
fn end(mut standby: Process) -> (Option<i32>, String) {
    standby.signal(Signal::TERM);
    (standby.wait_within(PATIENCE).and_then(|status| status.code()), standby.log().text())
}

#[test]
#[ignore = "needs garage"]
fn a_standby_follows_moves_and_an_outage_and_ends_with_a_directory_that_has_every_write() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (id, steady) = follow(&mut site);
    // This standby receives all slot moves at once.
    let (_, paused) = follow(&mut site);
    paused.signal(Signal::STOP);

    let writer = Writer::start(&site.nodes.client_addr(1));
    for line in ["group add", "group add", "group move 0-99 2", "group remove 2"] {
        site.operate(1, line);
    }
    site.server.set(Fault::Down);
    steady.log().wait_for("breaks off: cannot");
    site.server.set(Fault::None);
    steady.log().wait_for("replay of the archived log has resumed");
    let written = writer.end().len();
    site.write_and_wait(1);
    site.lose_all_machines();

    // The paused standby learns of the new groups only in the final poll that it makes before it
    // exits.
    paused.signal(Signal::TERM);
    paused.signal(Signal::CONT);
    for standby in [paused, steady] {
        let (code, said) = end(standby);
        assert_eq!((code, restored_keys(&said)), (Some(0), written + 1), "{said}");
    }
    site.nodes.start_node(id);
    let mut redis = site.nodes.redis(id);
    let found: usize =
        wait_for("it serves", || redis.exists((0..=written).collect::<Vec<_>>()).ok());
    assert_eq!(found, written + 1);
}

#[test]
#[ignore = "needs garage"]
fn a_standby_says_that_the_log_has_a_gap_and_goes_on_from_the_backup_that_the_nodes_make_for_it() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let [(_, early), (_, late)] = [(); 2].map(|()| follow(&mut site));
    for standby in [&early, &late] {
        standby.signal(Signal::STOP);
    }
    let before = site.server.names("/log/");
    site.write_and_wait(2);
    let mut lost = site.server.names("/log/");
    lost.retain(|name| !before.contains(name));
    site.write_and_wait(3);
    // A node that still had the entries would send them again.
    (1..=3).for_each(|id| redis::cmd("SAVE").exec(&mut site.nodes.redis(id)).unwrap());
    (1..=3).for_each(|id| site.nodes.terminate(id));
    site.server.bucket().delete(&lost).unwrap();

    early.signal(Signal::CONT);
    early.log().wait_for("lacks the entries");
    let (code, said) = end(early);
    assert!(code == Some(1) && said.contains("later writes may be missing"), "{said}");

    // A node checks the bucket when it starts.
    (1..=3).for_each(|id| site.nodes.start_node(id));
    wait_for("a second backup", || (site.server.names("/backups/").len() > 1).then_some(()));
    late.signal(Signal::CONT);
    late.log().wait_for("restarting from a newer backup");
    site.write_and_wait(4);
    let (code, said) = end(late);
    assert_eq!((code, restored_keys(&said)), (Some(0), 10), "{said}");
}

#[test]
#[ignore = "needs garage"]
fn a_standby_fails_if_the_log_has_lost_its_newest_objects() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (_, standby) = follow(&mut site);
    standby.signal(Signal::STOP);
    let lost = site.lose_end_of_log();
    standby.signal(Signal::CONT);

    let (code, said) = end(standby);
    assert_eq!((code, restored_keys(&said)), (Some(1), 1), "{said}");
    assert!(lost.iter().any(|name| said.contains(name)), "{said}");
}

#[test]
#[ignore = "needs garage"]
fn a_standby_fails_if_a_group_that_is_newer_than_its_backup_has_lost_log_and_head() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (_, early) = follow(&mut site);
    site.operate(1, "group add");
    let by_hand = site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
    assert!(by_hand.status.success(), "{by_hand:?}");
    site.write_and_wait(1);
    (1..=3).for_each(|id| site.nodes.terminate(id));

    // Cause a short outage, only to synchronize with the standby `early`. When it reports that its
    // replay has resumed, it has read the archived logs.
    site.server.set(Fault::Down);
    early.log().wait_for("breaks off: cannot");
    site.server.set(Fault::None);
    wait_for("the end of the outage", || {
        early
            .log()
            .text()
            .split_once("breaks off: cannot")?
            .1
            .find("replay of the archived log has resumed")
    });
    let (_, late) = follow(&mut site);
    site.server.bucket().delete(&site.server.names("/group-2")).unwrap();

    for standby in [early, late] {
        let (code, said) = end(standby);
        assert!(code == Some(1) && said.contains("heads/group-2 is missing"), "{said}");
    }
}

#[test]
#[ignore = "needs garage"]
fn a_standby_names_the_cluster_that_has_replaced_the_one_that_it_follows() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (_, standby) = follow(&mut site);
    site.lose_all_machines();
    let (id, _) = site.restore(&[]).unwrap();
    site.nodes.start_node(id);
    let backup = ["backup", ADDRESS, "--addr", &site.nodes.client_addr(id)];
    wait_for("its backup", || site.tool(&backup).status.success().then_some(()));

    let (code, said) = end(standby);
    assert!(code == Some(1) && said.contains("has written to the same source"), "{said}");
    assert!(said.contains("(newest backup: ") && said.contains("started empty"), "{said}");
}

#[test]
#[ignore = "needs garage"]
fn a_node_that_stops_with_writes_that_the_bucket_lacks_says_so() {
    const WARNING: &str = "the archive may lack the last writes";

    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    site.nodes.terminate(3);
    assert!(!site.nodes.log(3).text().contains(WARNING));

    // A follower may stop before it has applied the write.
    site.server.set(Fault::Refusal("507 Insufficient Storage", "XMinioStorageFull"));
    wait_for("a write", || site.nodes.redis(1).set::<_, _, ()>("late", "v").ok());
    let leader = site.nodes.leader();
    site.nodes.terminate(leader);
    assert!(site.nodes.log(leader).text().contains(WARNING));
}
