//! Backups, restores, and recovery of a cluster from the node that survives the loss of a majority.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use oarlock::raft::NewClusterError;
use oarlock::{
    BackupError, Node, PeerId, RecoveryError, ReplicatedOptions, SiteOptions, StorageError,
    last_entry, recover, restore,
};

use crate::{Account, Change, Cluster, LONG};

const FIRST: PeerId = PeerId(4);

fn free_address() -> String {
    oarlock_processes::free_addr().to_string()
}

fn site(id: PeerId, address: &str, dir: &Path) -> SiteOptions {
    SiteOptions::new(id, BTreeMap::from([(id, address.to_owned())]), dir)
}

fn start(site: &SiteOptions) -> Node<Account> {
    let options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
    Node::start(site, Account::default(), options).unwrap()
}

#[virtual_time::test]
fn a_backup_at_a_follower_has_every_acknowledged_command_and_can_be_restored_twice() {
    let cluster = Cluster::<Account>::start();
    let (leader, followers) = cluster.settled();
    let (leader, follower) = (&cluster.nodes[&leader], &cluster.nodes[&followers[0]]);
    let path = |name: &str| cluster.dir.path().join(name);

    let mut cluster_ids = vec![leader.cluster_id().unwrap()];
    for (name, balance) in [("log", 5), ("snapshot", 10)] {
        leader.submit(&Change::Put(5)).unwrap().unwrap();
        let backup = path("backups").join(name);
        let last = follower.backup(&backup).unwrap();
        follower.replicated().take_snapshot(LONG).unwrap();

        for dir in ["a", "b"].map(|nth| path(&format!("{name}-{nth}"))) {
            let address = free_address();
            let restored = restore(&backup, &dir, FIRST, &address).unwrap();
            assert_eq!(restored.last_entry, last);
            assert!(!cluster_ids.contains(&restored.cluster_id));
            cluster_ids.push(restored.cluster_id);

            let node = start(&site(FIRST, &address, &dir));
            assert_eq!(node.submit(&Change::Put(1)), Ok(Ok(balance + 1)), "{name}");
        }
    }
}

#[virtual_time::test]
fn a_survivor_becomes_a_cluster_that_grows_again() {
    let mut cluster = Cluster::<Account>::start();
    let (survivor, lost) = cluster.settled();
    let dir_of = |id: PeerId| cluster.dir.path().join(id.to_string());
    cluster.nodes.remove(&lost[0]);
    cluster.nodes[&survivor].submit(&Change::Put(5)).unwrap().unwrap();

    let address = free_address();
    let running = recover(dir_of(survivor), FIRST, &address);
    assert_matches!(running, Err(RecoveryError::Storage(StorageError::InUse { .. })));
    cluster.nodes.clear();
    assert!(last_entry(dir_of(survivor)).unwrap() > last_entry(dir_of(lost[0])).unwrap());
    let used_id = recover(dir_of(survivor), lost[0], &address);
    assert_matches!(used_id, Err(RecoveryError::OldCluster(NewClusterError::Known { .. })));

    let recovered = recover(dir_of(survivor), FIRST, &address).unwrap();
    assert_eq!(last_entry(recovered.old_dir.unwrap()).unwrap(), recovered.last_entry);
    let first = start(&site(FIRST, &address, &dir_of(survivor)));

    let (id, address) = (PeerId(5), free_address());
    let cluster_id = Some(recovered.cluster_id);
    let second = start(&SiteOptions { joins: true, cluster_id, ..site(id, &address, &dir_of(id)) });
    first.change_membership(&oarlock::Change::default().adding(id, &address), LONG).unwrap();
    assert_eq!(second.submit(&Change::Put(1)), Ok(Ok(6)));
}

#[virtual_time::test]
fn no_directory_is_overwritten_and_no_damaged_backup_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let [own, backup, restored] = ["own", "backup", "restored"].map(|it| dir.path().join(it));
    let node = start(&site(PeerId(1), &free_address(), &own));
    node.submit(&Change::Put(5)).unwrap().unwrap();
    node.replicated().take_snapshot(LONG).unwrap();
    node.submit(&Change::Note("needle".to_owned())).unwrap().unwrap();
    node.backup(&backup).unwrap();

    let error = node.backup(&backup).unwrap_err();
    assert_matches!(error, BackupError::Storage(_));
    assert!(error.to_string().ends_with("directory not empty"), "{error}");
    let occupied = restore(&backup, &own, FIRST, &free_address());
    assert_matches!(occupied, Err(RecoveryError::Storage(_)));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing was written");

    for file in fs::read_dir(&backup).unwrap().map(|entry| entry.unwrap().path()) {
        let mut bytes = fs::read(&file).unwrap();
        if let Some(at) = bytes.array_windows().position(|it| it == b"needle") {
            bytes[at] ^= 1;
            fs::write(&file, bytes).unwrap();
        }
    }
    let damaged = restore(&backup, &restored, FIRST, &free_address());
    assert_matches!(damaged, Err(RecoveryError::Damaged { .. }));
    assert!(!restored.exists());
}

#[virtual_time::test]
fn a_backup_without_its_end_and_a_diverged_directory_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let [own, backup, restored] = ["own", "backup", "restored"].map(|it| dir.path().join(it));
    let node = start(&site(PeerId(1), &free_address(), &own));
    node.submit(&Change::Put(5)).unwrap().unwrap();
    node.replicated().take_snapshot(LONG).unwrap();
    node.submit(&Change::Note("x".repeat(4000))).unwrap().unwrap();
    node.backup(&backup).unwrap();
    drop(node);

    // Zero one sector of the backup. That looks like a write that was torn by a crash.
    for file in fs::read_dir(&backup).unwrap().map(|entry| entry.unwrap().path()) {
        let mut bytes = fs::read(&file).unwrap();
        if let Some(sector) =
            bytes.as_chunks_mut::<512>().0.iter_mut().find(|it| **it == [b'x'; 512])
        {
            sector.fill(0);
            fs::write(&file, bytes).unwrap();
        }
    }
    let torn = restore(&backup, &restored, FIRST, &free_address());
    assert_matches!(torn, Err(RecoveryError::Damaged { .. }));

    fs::write(own.join("DIVERGED"), "").unwrap();
    let diverged = recover(&own, FIRST, &free_address());
    assert_matches!(diverged, Err(RecoveryError::Diverged { .. }));
}
