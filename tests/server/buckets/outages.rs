//! A bucket that fails, is slow or is misconfigured is a finding, and costs no write.

use std::thread::sleep;
use std::time::Duration;

use super::servers::{ADDRESS, Fault, KEY_ID, Kind, SECRET, Server};
use super::site::{Site, said};
use super::writer::Writer;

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
fn a_node_without_the_bucket_of_the_others_is_a_finding() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    let dir = tempfile::tempdir().unwrap();
    site.nodes.terminate(3);
    site.nodes.all_join();
    let with_directory = ["env".to_owned(), format!("OARLOCK_BACKUP_DIR={}", dir.path().display())];
    site.nodes.start_node_through(3, &with_directory);
    site.wait_for_finding("backup_place_fails", "Node 3 keeps its backups in a directory");
}
