//! Restores and recoveries with a state machine whose database stores only its applied index, and no history id.

use std::assert_matches;
use std::path::Path;
use std::sync::{Arc, Mutex};

use oarlock::{
    EntryId, Index, Node, PeerId, ReplicatedOptions, RestoreError, SiteOptions, Snapshot,
    StartError, StateMachine, recover, restore,
};

use crate::LONG;

const ADDRESS: &str = "127.0.0.1:0";

/// The applied index, and the concatenated commands. Clones share them, so they outlive a node.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<(Index, String)>>);

impl StateMachine for Database {
    type Command = String;
    type Output = ();

    fn applied_index(&self) -> Option<Index> {
        Some(self.0.lock().unwrap().0)
    }

    fn apply(&mut self, id: EntryId, word: String) {
        let mut stored = self.0.lock().unwrap();
        stored.0 = id.index;
        stored.1 += &word;
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.lock().unwrap().1.clone().into_bytes()
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        let text = String::from_utf8_lossy(&snapshot.bytes()).into_owned();
        *self.0.lock().unwrap() = (snapshot.meta.last_included.index, text);
        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Err(RestoreError("needs the index".to_owned()))
    }
}

fn start(dir: &Path, id: u64, database: &Database) -> Result<Node<Database>, StartError> {
    let site = SiteOptions::new(PeerId(id), [(PeerId(id), ADDRESS.into())].into(), dir);
    Node::start(&site, database.clone(), ReplicatedOptions { timeout: LONG, ..Default::default() })
}

/// Submits each of the `letters` as one command.
fn write(node: &Node<Database>, letters: &str) {
    letters.chars().for_each(|letter| node.submit(&letter.to_string()).unwrap());
}

fn text(node: &Node<Database>) -> String {
    node.read(|database| database.0.lock().unwrap().1.clone()).unwrap()
}

#[virtual_time::test]
fn a_restored_node_refuses_a_database_with_commands_that_the_backup_lacks() {
    let root = tempfile::tempdir().unwrap();
    let dir = |name: &str| root.path().join(name);
    let [later, foreign, empty] = [(); 3].map(|()| Database::default());
    let node = start(&dir("old"), 1, &later).unwrap();
    write(&node, "abc");
    node.backup(dir("backup")).unwrap();
    write(&node, "d");
    drop(node);
    write(&start(&dir("foreign"), 2, &foreign).unwrap(), "xy");

    restore(dir("backup"), dir("new"), PeerId(3), ADDRESS).unwrap();
    for database in [&later, &foreign] {
        let error = start(&dir("new"), 3, database).unwrap_err();
        assert_matches!(error, StartError::Open(_), "{error}");
        assert!(error.to_string().contains("start with an empty database"), "{error}");
    }
    for _ in 0..2 {
        assert_eq!(text(&start(&dir("new"), 3, &empty).unwrap()), "abc");
    }
}

#[virtual_time::test]
fn a_restored_snapshot_replaces_a_database_at_the_same_index() {
    let root = tempfile::tempdir().unwrap();
    let dir = |name: &str| root.path().join(name);
    let node = start(&dir("old"), 1, &Database::default()).unwrap();
    write(&node, "abc");
    let index = node.replicated().take_snapshot(LONG).unwrap();
    node.backup(dir("backup")).unwrap();

    restore(dir("backup"), dir("new"), PeerId(2), ADDRESS).unwrap();
    // The second start finds the old content again, as if a power failure had undone the replacement.
    for _ in 0..2 {
        let foreign = Database(Arc::new(Mutex::new((index, "xyz".to_owned()))));
        assert_eq!(text(&start(&dir("new"), 2, &foreign).unwrap()), "abc");
    }
}

#[virtual_time::test]
fn a_recovered_node_keeps_its_database_and_refuses_one_that_is_ahead() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("log");
    let own = Database::default();
    write(&start(&dir, 1, &own).unwrap(), "abc");

    let last = recover(&dir, PeerId(2), ADDRESS).unwrap().last_entry;
    let ahead = Database(Arc::new(Mutex::new((last.index + 1, "abcd".to_owned()))));
    assert_matches!(start(&dir, 2, &ahead), Err(StartError::Open(_)));
    assert_eq!(text(&start(&dir, 2, &own).unwrap()), "abc");
}

#[virtual_time::test]
fn recovering_a_backup_or_an_unused_restored_directory_admits_no_foreign_database() {
    let root = tempfile::tempdir().unwrap();
    let dir = |name: &str| root.path().join(name);
    let node = start(&dir("old"), 1, &Database::default()).unwrap();
    write(&node, "abc");
    node.backup(dir("backup")).unwrap();
    drop(node);
    let foreign = Database::default();
    write(&start(&dir("foreign"), 2, &foreign).unwrap(), "xy");

    restore(dir("backup"), dir("restored"), PeerId(3), ADDRESS).unwrap();
    for name in ["restored", "backup"] {
        recover(dir(name), PeerId(4), ADDRESS).unwrap();
        assert_matches!(start(&dir(name), 4, &foreign), Err(StartError::Open(_)), "{name}");
        assert_eq!(text(&start(&dir(name), 4, &Database::default()).unwrap()), "abc", "{name}");
    }
}
