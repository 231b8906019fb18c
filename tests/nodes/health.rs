//! The status of a node that has stopped by itself, or whose disk is full.

use oarlock::storage::{MemoryPersister, MemoryRoom};
use oarlock::{
    Cluster, EntryId, HealthIssue, Node, PeerId, Peers, ReplicatedOptions, RestoreError, RoleName,
    StateMachine,
};
use oarlock_processes::wait_for;

/// The command on which [`Fragile`] panics.
const FATAL: u64 = 13;

struct Fragile;

impl StateMachine for Fragile {
    type Command = u64;
    type Output = ();

    fn apply(&mut self, _id: EntryId, command: u64) {
        assert_ne!(command, FATAL, "the database fails");
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![0]
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn healthy_leader(disk: MemoryPersister) -> Node<Fragile> {
    let cluster = Cluster::of(PeerId(1), Peers::new());
    let options = ReplicatedOptions::default();
    let node = Node::start_on(PeerId(1), cluster, Box::new(disk), Fragile, options).unwrap();
    node.submit(&1).unwrap();
    assert_eq!((node.status().role, node.status().trouble), (RoleName::Leader, None));
    node
}

#[virtual_time::test]
fn a_leader_whose_state_machine_has_panicked_reports_that_it_has_stopped() {
    let node = healthy_leader(MemoryPersister::new());
    node.submit(&FATAL).unwrap_err();

    let status = node.status();
    assert_eq!((status.role, status.leader), (RoleName::Follower, None));
    let explanation = status.trouble.unwrap().explain(status.id, &status.configuration);
    assert!(explanation.contains("the database fails"), "{explanation}");
}

#[virtual_time::test]
fn a_full_disk_is_reported_until_it_has_space_again() {
    let disk = MemoryPersister::new();
    let node = healthy_leader(disk.clone());
    disk.set_room(MemoryRoom::Reserve);
    // A node notices that its disk is full when it writes.
    wait_for("a refused command", || node.submit(&1).err());
    assert_eq!(node.status().trouble, Some(HealthIssue::DiskFull));

    disk.set_room(MemoryRoom::Enough);
    wait_for("a healthy node", || node.status().trouble.is_none().then_some(()));
}
