//! A cluster leaves the history of another cluster alone, and does not overwrite objects often.

use std::thread::sleep;
use std::time::Duration;

use super::servers::{ADDRESS, Fault, Kind};
use super::site::{Site, said};
use super::writer::Writer;
use crate::support::processes::wait_for;

#[test]
#[ignore = "needs garage"]
fn a_cluster_that_was_started_empty_leaves_the_backups_of_its_predecessor_alone() {
    // Without the owner object, the bucket looks like one of an earlier release.
    for has_owner in [true, false] {
        let mut site = Site::start(Kind::Garage, "--backup-every 2s --backup-keep 2");
        site.write_and_wait(10);
        (1..=3).for_each(|id| site.nodes.terminate(id));
        if !has_owner {
            site.server.bucket().delete(&site.server.names("/.owner")).unwrap();
        }
        let before = site.server.names("");

        site.server.set(Fault::Down);
        for id in 1..=3 {
            std::fs::remove_dir_all(site.nodes.dir_of(id)).unwrap();
        }
        (1..=3).for_each(|id| site.nodes.start_node(id));
        site.nodes.wait_for_bootstrap();
        site.server.set(Fault::None);
        site.wait_for_finding("archive_failed", "a different cluster with the same id");

        let manual = site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
        assert!(!manual.status.success(), "{manual:?}");
        site.lose_all_machines();
        let after = site.server.names("");
        assert!(before.iter().all(|name| after.contains(name)), "{before:?}, {after:?}");
        assert_eq!(site.restore(&[]).unwrap().1, 10);
    }
}

#[test]
#[ignore = "needs garage"]
fn damaged_backups_without_an_owner_are_not_claimed() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    (1..=3).for_each(|id| site.nodes.terminate(id));
    let bucket = site.server.bucket();
    bucket.delete(&site.server.names("/.owner")).unwrap();
    let damaged = site.server.names("/backups/");
    bucket.put(&damaged[0], b"damaged").unwrap();

    (1..=3).for_each(|id| site.nodes.start_node(id));
    site.wait_for_finding("backup_place_fails", "cannot tell which cluster owns");
    assert!(site.server.names("/.owner").is_empty());

    // A manual backup succeeds, but does not make its cluster the owner. A node checks the bucket when it starts.
    let manual = site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
    assert!(manual.status.success(), "{manual:?}");
    (1..=3).for_each(|id| site.nodes.terminate(id));
    (1..=3).for_each(|id| site.nodes.start_node(id));
    site.wait_for_finding("backup_place_fails", "cannot tell which cluster owns");
    assert!(site.server.names("/.owner").is_empty());

    let dir = tempfile::tempdir().unwrap();
    let restore = site.tool(&["restore", ADDRESS, "--dir", dir.path().to_str().unwrap()]);
    assert!(said(&restore).contains("may be from a different cluster"), "{restore:?}");

    bucket.delete(&damaged).unwrap();
    wait_for("a new backup", || site.server.names("/backups/scheduled-").pop());
}

#[test]
#[ignore = "needs garage"]
fn a_manual_backup_identifies_the_owner_of_damaged_scheduled_backups() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    let back_up =
        |site: &Site| site.tool(&["backup", ADDRESS, "--addr", &site.nodes.client_addr(1)]);
    let manual = back_up(&site);
    assert!(manual.status.success(), "{manual:?}");
    (1..=3).for_each(|id| site.nodes.terminate(id));
    let bucket = site.server.bucket();
    bucket.delete(&site.server.names("/.owner")).unwrap();
    for name in site.server.names("/backups/scheduled-") {
        bucket.put(&name, b"damaged").unwrap();
    }

    site.server.set(Fault::Down);
    for id in 1..=3 {
        std::fs::remove_dir_all(site.nodes.dir_of(id)).unwrap();
    }
    (1..=3).for_each(|id| site.nodes.start_node(id));
    site.nodes.wait_for_bootstrap();
    site.server.set(Fault::None);

    let foreign = back_up(&site);
    assert!(said(&foreign).contains("a different cluster with the same id"), "{foreign:?}");
}

#[test]
#[ignore = "needs garage"]
fn a_cluster_that_was_started_without_its_bucket_reports_the_backups_of_another_cluster() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    (1..=3).for_each(|id| site.nodes.terminate(id));

    // These nodes get the same cluster id again, so the old backups move to the folder of another id.
    let bucket = site.server.bucket();
    let names = site.server.names("");
    for name in &names {
        let (prefix, folder) = name.split_once("cluster-").unwrap();
        let (_, rest) = folder.split_once('/').unwrap();
        bucket.put(&format!("{prefix}cluster-42/{rest}"), &bucket.get(name).unwrap()).unwrap();
    }
    bucket.delete(&names).unwrap();

    site.server.set(Fault::Down);
    for id in 1..=3 {
        std::fs::remove_dir_all(site.nodes.dir_of(id)).unwrap();
    }
    (1..=3).for_each(|id| site.nodes.start_node(id));
    site.nodes.wait_for_bootstrap();
    assert!(site.nodes.log(1).text().contains("NEW, EMPTY cluster"));

    // An operator restarts the nodes to correct a key.
    (1..=3).for_each(|id| site.nodes.terminate(id));
    site.server.set(Fault::None);
    (1..=3).for_each(|id| site.nodes.start_node(id));
    site.wait_for_finding("backup_place_fails", "has backups of cluster 42");

    for id in 1..=3 {
        std::fs::remove_file(site.nodes.dir_of(id).join("bucket-unchecked")).unwrap();
    }
    site.wait_until_well();
}

#[test]
#[ignore = "needs garage"]
fn a_receipt_whose_log_object_an_earlier_release_has_deleted_is_deleted_too() {
    let site = Site::start(Kind::Garage, "--backup-every 2s --backup-keep 1");
    let writer = Writer::start(&site.nodes.client_addr(1));
    let receipt = wait_for("a receipt", || site.server.names("/.receipts/").pop());
    let (folder, _) = receipt.rsplit_once('/').unwrap();
    let orphan = format!("{folder}/{0:020}-{0:020}-1-9-00000000", 1);
    site.server.bucket().put(&orphan, &[]).unwrap();

    wait_for("the deletion", || site.server.names(&orphan).is_empty().then_some(()));
    writer.end();
}

#[test]
#[ignore = "needs garage"]
fn the_head_is_rarely_overwritten_and_receipts_reveal_a_lost_end_of_the_log() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let bucket = site.server.bucket();
    let head = site.server.names("/heads/group-").remove(0);
    let writer = Writer::start(&site.nodes.client_addr(site.nodes.leader()));

    let mut versions = Vec::new();
    for _ in 0..8 {
        versions.push(bucket.get(&head).unwrap());
        sleep(Duration::from_secs(1));
    }
    versions.dedup();
    assert!(versions.len() <= 4, "the head had {} versions in 8 s", versions.len());

    let early = site.server.names("/log/");
    let newest_receipt = || site.server.names("/.receipts/").pop();
    for _ in 0..2 {
        let known = newest_receipt();
        wait_for("another receipt", || (newest_receipt() > known).then_some(()));
    }
    site.lose_all_machines();
    writer.end();

    let mut lost = site.server.names("/log/");
    lost.retain(|name| !early.contains(name));
    bucket.delete(&lost).unwrap();
    let said = site.restore(&[]).unwrap_err();
    assert!(said.contains("is missing: the log had entries up to"), "{said}");
}
