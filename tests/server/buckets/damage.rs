//! Damaged and missing objects are detected and named.

use std::ops::RangeInclusive;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use oarlock_sync::display::Utc;
use redis::Commands as _;
use serde_json::Value;

use super::servers::{ADDRESS, Fault, Kind};
use super::site::{Site, restored_keys, said};
use crate::support::processes::wait_for;

/// The indexes in the object of a log with this `name`.
fn indexes_in(name: &str) -> RangeInclusive<u64> {
    let field = |nth_from_end| name.rsplit(['-', '/']).nth(nth_from_end).unwrap().parse().unwrap();
    field(3)..=field(4)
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
    let now = format!("{:.6}", Utc(SystemTime::now()));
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
