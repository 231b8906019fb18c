//! Starts the current program on data directories that a release wrote. Every key must be present
//! at every node, and the cluster must keep working.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use oarlock_processes::{Addrs, Log, Process, Program, Serve, cluster_args, free_addr, wait_for};

use crate::bucket::BucketServer;
use crate::program::{Cluster, Turn, three_ports};
use crate::{dialogue, file};

/// Unpacks the directories of a cluster into `dir`. `name` is such as `0.1.0/killed`.
pub(crate) fn unpack(name: &str, dir: &Path) -> PathBuf {
    let packed = file(&format!("{name}.tar.gz"));
    let unpacked = Command::new("tar").arg("-xzf").arg(packed).arg("-C").arg(dir).status();
    assert!(unpacked.expect("tar starts").success());
    dir.join(Path::new(name).file_name().expect("a name"))
}

/// Starts a cluster on the stored directories `name`, and replays the recorded requests in the file
/// `contents` against every node. Does that twice, to cover a restart.
fn check(name: &str, contents: &str) {
    check_nodes(name, contents, 3);
}

/// Like [`check`], for a cluster with this number of `nodes`.
fn check_nodes(name: &str, contents: &str, nodes: u16) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = unpack(name, dir.path());
    for node in 1..=nodes {
        let verified = Command::new(crate::oarlock())
            .args(["log", "verify"])
            .arg(dir.join(format!("node-{node}")))
            .output()
            .expect("the program starts");
        assert!(verified.status.success(), "{verified:?}");
    }
    for _life in 0..2 {
        let cluster = Cluster::start_nodes(&dir, nodes);
        for node in 0..nodes {
            dialogue::hold(&file(contents), &cluster, node);
        }
        assert_replicas_agree(&cluster);
        cluster.stop();
    }
}

/// Checks that `oarlock verify` finds the replicas equal. The nodes took their snapshots at
/// different log indexes and in old formats, and that must not be reported as a divergence.
fn assert_replicas_agree(cluster: &Cluster) {
    let addr = format!("127.0.0.1:{}", cluster.first_port);
    let verified = wait_for("all replicas take part", || {
        let output = Program::new(crate::oarlock()).run(&["verify", "--addr", &addr]).unwrap();
        (output.status.code() != Some(12)).then_some(output)
    });
    assert!(verified.status.success(), "{verified:?}");
}

#[test]
fn directories_of_a_cluster_that_was_stopped_open_intact() {
    check("0.1.0/stopped", "0.1.0/directories.txt");
}

#[test]
fn directories_of_a_cluster_that_was_killed_open_intact() {
    check("0.1.0/killed", "0.1.0/directories.txt");
}

#[test]
fn expiry_scripts_and_locks_of_the_second_release_open_intact() {
    check("0.1.0-second/databases", "0.1.0-second/databases.txt");
}

#[test]
fn groups_of_the_second_release_open_intact() {
    check("0.1.0-second/groups", "0.1.0-second/groups.txt");
}

#[test]
fn a_move_that_the_second_release_began_finishes() {
    check("0.1.0-second/moving", "0.1.0-second/moving.txt");
}

#[test]
fn collections_users_and_a_pending_delivery_of_0_2_0_open_intact() {
    check("0.2.0/collections", "0.2.0/collections.txt");
}

#[test]
fn placed_groups_of_0_2_0_open_intact_and_stay_on_their_nodes() {
    check("0.2.0/placed", "0.2.0/placed.txt");
}

#[test]
fn expiring_fields_functions_and_deliveries_of_0_3_0_open_intact() {
    check("0.3.0/fields", "0.3.0/fields.txt");
}

#[test]
fn a_full_store_of_0_3_0_has_its_accepted_writes_and_lacks_its_evicted_keys() {
    check_nodes("0.3.0/full", "0.3.0/full.txt", 1);
}

#[test]
fn a_merged_snapshot_of_0_3_0_opens_intact() {
    check_nodes("0.3.0/merged", "0.3.0/merged.txt", 1);
}

#[test]
fn a_request_in_pieces_of_0_3_0_is_joined_from_the_snapshot_and_the_log() {
    check_nodes("0.3.0/pieces", "0.3.0/pieces.txt", 1);
}

#[test]
fn a_move_between_placed_groups_that_0_3_0_began_finishes() {
    check("0.3.0/moving", "0.3.0/moving.txt");
}

#[test]
fn a_full_store_of_0_4_0_replays_each_limit_of_its_reserve_to_the_byte() {
    check_nodes("0.4.0/reserve", "0.4.0/reserve.txt", 1);
}

#[test]
fn absolute_expiry_times_of_0_4_0_pass_during_an_outage_and_times_to_live_do_not() {
    check("0.4.0/absolute", "0.4.0/absolute.txt");
}

#[test]
fn scripts_of_0_4_0_replay_with_their_names_errors_and_costs() {
    check_nodes("0.4.0/scripts", "0.4.0/scripts.txt", 1);
}

#[test]
fn a_slot_move_that_0_4_0_began_under_maxmemory_finishes_without_eviction() {
    check("0.4.0/shares", "0.4.0/shares.txt");
}

#[test]
fn stream_deletions_and_claims_of_0_5_0_open_intact() {
    check("0.5.0/streams", "0.5.0/streams.txt");
}

#[test]
fn a_full_store_of_0_5_0_replays_each_rank_of_its_reserve_to_the_byte() {
    check_nodes("0.5.0/ranks", "0.5.0/ranks.txt", 1);
}

#[test]
fn fenced_nodes_of_0_5_0_serve_their_data_and_refuse_writes() {
    check("0.5.0/promoted", "0.5.0/fenced.txt");
}

/// Restores the log archive that version 0.3.0 wrote, and replays the recorded requests in the file
/// `contents` against the new node. `moment` names a file that contains the time to restore to,
/// which is passed to `--until`.
fn check_restored(moment: Option<&str>, contents: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let unpacked = unpack("0.3.0/archive", dir.path());
    let source = unpacked.join("backups").display().to_string();
    let until = moment.map(|name| fs::read_to_string(unpacked.join(name)).expect("the file"));

    let mut args = vec![source.as_str()];
    args.extend(until.iter().flat_map(|until| ["--until", until.trim()]));
    let node = Cluster::restore(&dir.path().join("restored"), &args);
    dialogue::hold(&file(contents), &node, 0);
    node.stop();
}

#[test]
fn the_archive_of_0_3_0_is_restored_to_a_time() {
    check_restored(Some("time"), "0.3.0/archive-time.txt");
}

#[test]
fn the_archive_of_0_3_0_is_restored_to_an_entry() {
    check_restored(Some("entry"), "0.3.0/archive-entry.txt");
}

#[test]
fn the_archive_of_0_3_0_is_restored_to_its_end() {
    check_restored(None, "0.3.0/archive-end.txt");
}

#[test]
fn the_tools_read_the_archive_of_0_3_0() {
    dialogue::hold_with_new_cluster("0.3.0/archive-tools.txt");
}

#[test]
fn a_backup_of_the_second_release_is_exported_and_becomes_a_new_cluster() {
    dialogue::hold_with_new_cluster("0.1.0-second/backup.txt");
}

#[test]
fn a_backup_of_placed_groups_of_0_2_0_is_exported_and_becomes_a_new_cluster() {
    dialogue::hold_with_new_cluster("0.2.0/backup.txt");
}

#[test]
fn stopped_jobs_continue_with_their_remaining_tasks() {
    for release in ["0.1.0-second", "0.2.0", "0.3.0", "0.4.0"] {
        dialogue::hold_at(&file(&format!("{release}/job.txt")), None);
    }
}

/// Like [`check_restored`], for the bucket in the archive `name`.
fn check_restored_from_bucket(name: &str, moment: Option<&str>, contents: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let unpacked = unpack(name, dir.path());
    let server = BucketServer::start(&unpacked.join("objects"));
    let until = moment.map(|name| fs::read_to_string(unpacked.join(name)).expect("the file"));

    let mut args = vec!["s3://shop/site"];
    args.extend(["--s3-endpoint", &server.endpoint, "--s3-keys-file", &server.keys_file]);
    args.extend(until.iter().flat_map(|until| ["--until", until.trim()]));
    let node = Cluster::restore(&dir.path().join("restored"), &args);
    dialogue::hold(&file(contents), &node, 0);
    node.stop();
}

#[test]
fn the_bucket_of_0_4_0_is_restored_to_a_time() {
    check_restored_from_bucket("0.4.0/bucket", Some("time"), "0.4.0/bucket-time.txt");
}

#[test]
fn the_bucket_of_0_4_0_is_restored_to_an_entry() {
    check_restored_from_bucket("0.4.0/bucket", Some("entry"), "0.4.0/bucket-entry.txt");
}

#[test]
fn the_bucket_of_0_4_0_is_restored_to_its_end() {
    check_restored_from_bucket("0.4.0/bucket", None, "0.4.0/bucket-end.txt");
}

#[test]
fn the_bucket_of_0_5_0_is_restored_to_its_end() {
    check_restored_from_bucket("0.5.0/promoted", None, "0.5.0/promoted.txt");
}

/// The id of the cluster in `0.5.0/promoted`.
const PROMOTED_CLUSTER_ID: u64 = 3_153_919_023_514_268;

#[test]
fn a_node_fences_itself_when_it_finds_the_promotion_marker_of_0_5_0() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let unpacked = unpack("0.5.0/promoted", dir.path());
    let server = BucketServer::start(&unpacked.join("objects"));
    let copy = unpacked.join("node-1/FENCED");
    let released = fs::read_to_string(&copy).expect("the stored copy of the marker");
    fs::remove_file(&copy).expect("the file can be removed");

    let _turn = Turn::take();
    let serve = Serve::new(1, &unpacked.join("node-1"), Addrs::free())
        .peers(3, |_| free_addr())
        .flag("--cluster-id", PROMOTED_CLUSTER_ID)
        .flags(["--backup-dir", "s3://shop/site"])
        .flags(["--s3-endpoint", &server.endpoint, "--s3-keys-file", &server.keys_file]);
    let mut command = serve.command(Program::new(crate::oarlock()).command());
    let _node = Process::start(&mut command, dir.path().join("log")).expect("the program starts");

    assert_eq!(wait_for("the node is fenced", || fs::read_to_string(&copy).ok()), released);
}

#[test]
fn the_owner_object_of_0_5_0_identifies_its_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let unpacked = unpack("0.5.0/promoted", dir.path());
    // A backup would identify the owner too.
    let backups = format!("objects/site/cluster-{PROMOTED_CLUSTER_ID}/backups");
    fs::remove_dir_all(unpacked.join(backups)).expect("the stored backups");
    let server = BucketServer::start(&unpacked.join("objects"));
    let back_up = |dir: &Path| {
        let cluster = Cluster::start(dir);
        let addr = format!("127.0.0.1:{}", cluster.first_port);
        let mut args = vec!["backup", "s3://shop/site", "--addr", &addr];
        args.extend(["--s3-endpoint", &server.endpoint, "--s3-keys-file", &server.keys_file]);
        let output = Program::new(crate::oarlock()).run(&args).expect("the program starts");
        cluster.stop();
        output
    };

    let other = dir.path().join("other");
    fs::create_dir(&other).expect("a new directory");
    let file = format!(r#"{{"version": 1, "cluster_id": {PROMOTED_CLUSTER_ID}, "nodes": 3}}"#);
    fs::write(other.join("cluster.json"), file).expect("the file can be written");
    let error = String::from_utf8(back_up(&other).stderr).expect("text");
    assert!(error.contains("a different cluster with the same id"), "{error}");

    let output = back_up(&unpacked);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn the_tools_read_the_bucket_of_0_4_0() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = BucketServer::start(&unpack("0.4.0/bucket", dir.path()).join("objects"));
    let variables =
        [("OARLOCK_S3_ENDPOINT", &*server.endpoint), ("OARLOCK_S3_KEYS_FILE", &*server.keys_file)];
    dialogue::hold_with_variables(&file("0.4.0/bucket-tools.txt"), None, &variables);
}

/// One of three directories is lost before the new version has ever run: a new node replaces it, and no data is lost.
#[test]
fn a_directory_that_is_lost_before_the_first_start_is_replaced() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = unpack("0.1.0/killed", dir.path());
    fs::remove_dir_all(dir.join("node-3")).expect("its directory");
    let cluster = Cluster::start(&dir);
    for node in 0..3 {
        dialogue::hold(&file("0.1.0/directories.txt"), &cluster, node);
    }
    cluster.stop();
    assert!(dir.join("node-4").exists(), "no new node");
}

/// Two of three directories are lost: the two nodes do not bootstrap an empty cluster while the third directory
/// survives.
#[test]
fn nodes_without_directories_do_not_bootstrap_while_a_released_directory_survives() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = unpack("0.1.0/stopped", dir.path());
    for id in [1, 2] {
        fs::remove_dir_all(dir.join(format!("node-{id}"))).expect("its directory");
    }

    let _turn = Turn::take();
    let stdout = Log::new(dir.with_file_name("stdout"));
    let mut command = Program::new(crate::oarlock()).command();
    command.args(cluster_args(&dir, three_ports(), three_ports()));
    command.stdout(stdout.open().expect("a new file"));
    let mut process = Process::spawn(&mut command).expect("the program starts");

    stdout.wait_for("a majority is lost");
    process.wait_within(Duration::from_secs(5));
    process.terminate();
    let said = stdout.text();
    assert!(!said.contains("leads"), "{said}");
}

#[test]
fn all_keys_of_a_released_directory_move_to_another_group_and_back() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = Cluster::start(&unpack("0.1.0/killed", dir.path()));
    let addr = format!("127.0.0.1:{}", cluster.first_port);
    for change in ["add", "move 0-16383 2", "remove 2"] {
        let output = Command::new(crate::oarlock())
            .arg("group")
            .args(change.split(' '))
            .args(["--addr", &addr])
            .output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    }
    dialogue::hold(&file("0.1.0/directories.txt"), &cluster, 0);
    cluster.stop();
}
