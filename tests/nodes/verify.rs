//! Nodes compare the states of an embedder's state machine, and a diverged node stops serving.

use std::assert_matches;
use std::cell::Cell;
use std::time::{Duration, Instant};

use oarlock::{
    EntryId, HealthIssue, Node, Once, PeerId, ReadError, RestoreError, StateMachine, StateView,
    Verdict, VerifyError,
};

use crate::{Account, Change, Cluster, LONG};

/// An account whose state the replicas compare with each other. A read can modify the balance,
/// which a correct state machine never allows. The tests use that to make one replica diverge.
#[derive(Default)]
struct Compared(Cell<u64>);

impl StateMachine for Compared {
    type Command = Change;
    type Output = ();

    fn apply(&mut self, _id: EntryId, change: Change) {
        if let Change::Put(amount) = change {
            *self.0.get_mut() += amount;
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.get().to_le_bytes().to_vec()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.set(u64::from_le_bytes(snapshot.try_into().unwrap()));
        Ok(())
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        Some(Box::new(self.snapshot()))
    }
}

type Machine = Once<Compared>;

/// Waits until `node` reports a comparison of the replicas' states in which the replica `id` has
/// the given `verdict`.
fn wait_for_verdict(node: &Node<Machine>, id: PeerId, verdict: Verdict) {
    let deadline = Instant::now() + LONG;
    let mut known = None;
    loop {
        let comparison = node.replicated().wait_for_comparison(known.as_ref(), deadline).unwrap();
        let comparison = comparison.unwrap_or_else(|| panic!("the last result was {known:?}"));
        if comparison.verdict_of(id) == verdict {
            return;
        }
        known = Some(comparison);
    }
}

#[virtual_time::test]
fn a_leader_that_diverges_is_found_in_the_background_and_serves_no_more_also_after_a_restart() {
    let mut cluster = Cluster::<Machine>::start();
    let (odd, others) = cluster.settled();
    cluster.nodes[&odd].execute(Change::Put(5)).unwrap();
    cluster.nodes[&odd].read(|account| account.0.set(6)).unwrap();
    cluster.nodes[&odd].execute(Change::Put(10)).unwrap();
    cluster.nodes[&odd].replicated().take_snapshot(LONG).unwrap();

    cluster
        .nodes
        .values()
        .for_each(|node| node.replicated().verify_every(Some(Duration::from_millis(100))));
    cluster.nodes.values().for_each(|node| wait_for_verdict(node, odd, Verdict::Diverged));
    cluster.nodes.values().for_each(|node| node.replicated().verify_every(None));
    assert_eq!(cluster.nodes[&others[0]].read(|account| account.0.get()), Ok(15));
    assert_ne!(cluster.nodes[&others[0]].replicated().leader().1, Some(odd));

    let mark = cluster.dir.path().join(odd.to_string()).join("DIVERGED");
    oarlock_processes::wait_for("the mark", || mark.exists().then_some(()));
    cluster.nodes.remove(&odd);
    cluster.start_one(odd);
    let node = &cluster.nodes[&odd];
    assert!(node.replicated().consistency().is_diverged);
    assert_eq!(node.status().trouble, Some(HealthIssue::Diverged));
    assert_matches!(node.read(|_| ()), Err(ReadError::NotLeader { .. }));
    node.execute(Change::Put(1)).expect("its commands go to the leader");
}

#[virtual_time::test]
fn a_state_machine_without_a_view_is_left_out_of_verification() {
    let cluster = Cluster::<Account>::start();
    let (leader, _) = cluster.settled();
    assert_eq!(cluster.nodes[&leader].replicated().verify(LONG), Err(VerifyError::NoView));
}
