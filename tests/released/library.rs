//! Tests the files that a released version of the library has written for a user's state machine: a
//! backup made by `Node::backup`, and the data directory of one of three nodes. `restore` and
//! `recover` must create a new cluster from these files. That cluster must have the old state, and
//! must still deduplicate retries of old requests.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use oarlock::{
    EntryId, Node, Numbered, Numbers, Once, PeerId, ReplicatedOptions, RestoreError, SiteOptions,
    StateMachine, Wire, codec, last_entry, recover, restore,
};
use oarlock_processes::{PATIENCE, free_addr};

use crate::directories::unpack;
use crate::{RECORD, file};

/// The stored cluster had the nodes 1 to 3, and a new cluster must not reuse their ids.
const NEW_ID: PeerId = PeerId(4);

/// The stored logs hold this type, so its encoding must not change.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Append(String);

impl Wire for Append {}

/// A text that grows. Each command returns the new length, which shows whether a retry was executed again.
#[derive(Default)]
struct Text(String);

impl StateMachine for Text {
    type Command = Append;
    type Output = u64;

    fn apply(&mut self, _id: EntryId, Append(words): Append) -> u64 {
        self.0.push_str(&words);
        self.0.len() as u64
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone().into_bytes()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let text = str::from_utf8(snapshot).map_err(|error| RestoreError(error.to_string()))?;
        text.clone_into(&mut self.0);
        Ok(())
    }
}

fn start(id: PeerId, members: BTreeMap<PeerId, String>, dir: &Path) -> Node<Once<Text>> {
    let mut site = SiteOptions::new(id, members, dir);
    site.segment_bytes = Some(1 << 16);
    let options = ReplicatedOptions { timeout: PATIENCE, ..ReplicatedOptions::default() };
    Node::start(&site, Once::new(Text::default()), options).expect("the node starts")
}

/// Creates the test data in the file `archive`. It uses the library in this working tree, so the
/// release must be checked out.
///
/// In addition to `backup` and `node-1`, the archive has the encoded requests `snapshot.request` and `log.request`.
fn record(archive: &Path) {
    let work = tempfile::tempdir().expect("a temporary directory");
    let dir = work.path().join("library");
    fs::create_dir(&dir).expect("a new directory");
    let members: BTreeMap<_, _> = (1..=3).map(|id| (PeerId(id), free_addr().to_string())).collect();
    let nodes = [(1, &*dir), (2, work.path()), (3, work.path())]
        .map(|(id, parent)| start(PeerId(id), members.clone(), &parent.join(format!("node-{id}"))));
    let node = &nodes[0];

    // Use a new client for each request. A later request of the same client would acknowledge the
    // earlier result, and the cluster would then drop that result from its deduplication state.
    let submit_and_store = |name: &str| {
        let command = Append(format!("{name};"));
        let deadline = Instant::now() + PATIENCE;
        let numbered = Numbers::default().number(command, || node.status().last_applied, deadline);
        let (_, request) = numbered.expect("the client's first request");
        node.submit(&request).expect("a majority").expect("a new session");
        node.read(|_| ()).expect("this node has applied the request");
        let bytes = codec::encode(&request).expect("a short request");
        fs::write(dir.join(format!("{name}.request")), bytes).expect("the file can be written");
    };
    submit_and_store("snapshot");
    node.replicated().take_snapshot(PATIENCE).expect("a snapshot");
    submit_and_store("log");
    node.backup(dir.join("backup")).expect("a backup");
    node.execute(Append("after the backup;".to_owned())).expect("a majority");
    node.read(|_| ()).expect("this node has the last entry");
    nodes.iter().for_each(Node::stop);

    let mut tar = Command::new("tar");
    tar.args(["--sparse", "--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(archive);
    assert!(tar.arg("-C").arg(work.path()).arg("library").status().expect("tar starts").success());
}

/// Starts the new cluster in `dir`, and checks that its state is the text `expected`. Then retries
/// the old requests that are stored in the folder `unpacked`.
fn check_new_cluster(unpacked: &Path, dir: &Path, address: String, expected: &str) {
    let node = start(NEW_ID, BTreeMap::from([(NEW_ID, address)]), dir);
    for (name, first_result) in [("snapshot", 9), ("log", 13)] {
        let bytes = fs::read(unpacked.join(format!("{name}.request"))).expect("the file");
        let request: Numbered<Append> = codec::decode(&bytes).expect("a released request");
        assert_eq!(node.submit(&request).expect("a leader"), Ok(first_result), "{name}");
    }

    node.execute(Append("new".to_owned())).expect("a leader");
    assert_eq!(node.read(|text| text.0.clone()).expect("a leader"), format!("{expected}new"));
    node.stop();
}

#[test]
fn a_backup_and_a_directory_of_the_library_of_0_4_0_become_new_clusters() {
    let archive = file("0.4.0/library.tar.gz");
    if std::env::var_os(RECORD).is_some() && !archive.exists() {
        record(&archive);
    }
    let work = tempfile::tempdir().expect("a temporary directory");
    let unpacked = unpack("0.4.0/library", work.path());

    let backup = unpacked.join("backup");
    let dir = work.path().join("restored");
    let address = free_addr().to_string();
    let restored = restore(&backup, &dir, NEW_ID, &address).expect("a complete backup");
    assert_eq!(restored.last_entry, last_entry(&backup).expect("a readable backup"));
    check_new_cluster(&unpacked, &dir, address, "snapshot;log;");

    let dir = unpacked.join("node-1");
    let address = free_addr().to_string();
    let recovered = recover(&dir, NEW_ID, &address).expect("a readable directory");
    assert!(recovered.given_up.is_empty(), "{recovered:?}");
    check_new_cluster(&unpacked, &dir, address, "snapshot;log;after the backup;");
}
