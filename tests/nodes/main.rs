//! State machines on whole nodes, on TCP and on disk: every node takes commands and reads.

mod control;
mod database;
mod edited_lists;
mod health;
mod histories;
mod keys;
#[path = "../../examples/leader.rs"]
mod leader_example;
mod mistakes;
mod own_transport;
mod recovery;
mod strict_bootstrap;
mod verify;
mod waits;

use std::assert_matches;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock::{
    EntryId, Node, Once, PeerId, ReadError, ReplicatedOptions, RestoreError, SiteOptions,
    StateMachine, SubmitError, Wire,
};

const LONG: Duration = Duration::from_secs(20);

/// A deposit into the account, a withdrawal from it, or a note.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum Change {
    Put(u64),
    Take(u64),
    Note(String),
}

impl Wire for Change {}

#[derive(Default)]
struct Account(u64);

impl StateMachine for Account {
    type Command = Change;
    /// The new balance, or as an error the unchanged balance if it is too low.
    type Output = Result<u64, u64>;

    fn apply(&mut self, _id: EntryId, change: Change) -> Result<u64, u64> {
        self.0 = match change {
            Change::Put(amount) => self.0 + amount,
            Change::Take(amount) => self.0.checked_sub(amount).ok_or(self.0)?,
            Change::Note(_) => self.0,
        };
        Ok(self.0)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let bytes = snapshot.try_into().map_err(|_| RestoreError("not 8 bytes".to_owned()))?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

struct Cluster<M: StateMachine = Account> {
    nodes: BTreeMap<PeerId, Node<M>>,
    members: BTreeMap<PeerId, String>,
    dir: tempfile::TempDir,
}

impl<M: StateMachine<Output: Wire> + Default> Cluster<M> {
    fn start() -> Self {
        let ports = (1..).zip(oarlock_processes::free_ports(3));
        let members = ports.map(|(id, port)| (PeerId(id), format!("127.0.0.1:{port}"))).collect();
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = Self { nodes: BTreeMap::new(), members, dir };
        (1..=3).for_each(|id| nodes.start_one(PeerId(id)));
        nodes.settled();
        nodes
    }

    fn start_one(&mut self, id: PeerId) {
        let site = SiteOptions::new(id, self.members.clone(), self.dir.path().join(id.to_string()));
        let options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
        self.nodes.insert(id, Node::start(&site, M::default(), options).unwrap());
    }

    /// Like [`leader`](Self::leader), but waits until every node is connected to the leader and has
    /// acknowledged the leader's whole log. A successful read is not enough. A node that starts
    /// after the bootstrap can serve reads early, but its vote does not count until it has the log.
    fn settled(&self) -> (PeerId, Vec<PeerId>) {
        for node in self.nodes.values() {
            node.read(|_| ()).unwrap();
        }
        oarlock_processes::wait_for("all nodes have the log", || {
            let (leader, others) = self.leader();
            let status = self.nodes[&leader].replicated().raft().status();
            let has_log = |id: &PeerId| {
                status.peers.iter().any(|it| it.id == *id && it.match_index == status.last_index)
            };
            others.iter().all(has_log).then_some((leader, others))
        })
    }

    /// The current leader, and the other nodes.
    fn leader(&self) -> (PeerId, Vec<PeerId>) {
        let node = self.nodes.values().next().expect("a node runs");
        let (_, leader) = node.replicated().wait_for_leader((0, None), Instant::now() + LONG);
        let leader = leader.expect("a leader in time");
        (leader, self.nodes.keys().copied().filter(|id| *id != leader).collect())
    }
}

#[virtual_time::test]
fn every_node_takes_commands_and_reads_see_them_at_every_other() {
    let cluster = Cluster::<Account>::start();
    let mut held = 0;
    for round in 0..50 {
        for node in cluster.nodes.values() {
            held += round;
            assert_eq!(node.submit(&Change::Put(round)), Ok(Ok(held)));
            for other in cluster.nodes.values() {
                assert_eq!(other.read(|account| account.0), Ok(held));
            }
        }
    }
    for node in cluster.nodes.values() {
        assert_eq!(
            node.submit(&Change::Take(held + 1)),
            Ok(Err(held)),
            "the machine's own refusal"
        );
    }
}

#[virtual_time::test]
fn the_lowest_level_is_that_of_the_oldest_member_and_one_while_a_member_is_down() {
    let mut cluster = Cluster::<Account>::start();
    let (leader, followers) = cluster.settled();
    cluster.nodes[&leader].set_level(4);
    cluster.nodes[&followers[0]].set_level(3);
    assert_eq!(cluster.nodes[&leader].lowest_level(), Ok(1));

    cluster.nodes[&followers[1]].set_level(5);
    assert_eq!(cluster.nodes[&leader].lowest_level(), Ok(3));

    cluster.nodes.remove(&followers[1]);
    assert_eq!(cluster.nodes[&followers[0]].lowest_level(), Ok(1));
}

#[virtual_time::test]
fn errors_are_the_same_at_every_node() {
    let cluster = Cluster::<Account>::start();
    for node in cluster.nodes.values() {
        let error = node.submit(&Change::Note("x".repeat(1 << 20))).unwrap_err();
        assert_matches!(error, SubmitError::Encode(_), "{error}");
        let panics = || drop(node.read(|_| panic!("a read")));
        assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());
        assert_eq!(node.submit(&Change::Put(0)), Ok(Ok(0)), "it lives on");
    }
}

#[virtual_time::test]
fn commands_and_reads_wait_for_the_next_leader() {
    let mut cluster = Cluster::<Account>::start();
    let mut held = 0;
    for _ in 0..3 {
        let (leader, others) = cluster.leader();
        for id in &others {
            held += 1;
            assert_eq!(cluster.nodes[id].submit(&Change::Put(1)), Ok(Ok(held)));
        }
        drop(cluster.nodes.remove(&leader));
        for id in &others {
            held += 1;
            // A node that has noticed the loss of its leader does not forward the command, so the command
            // is known not to have taken effect.
            let deadline = Instant::now() + LONG;
            while cluster.nodes[id]
                .replicated()
                .raft()
                .end_to(leader)
                .is_some_and(|end| end.is_connected())
            {
                assert!(Instant::now() < deadline, "it never notices");
                thread::yield_now();
            }
            assert_eq!(cluster.nodes[id].submit(&Change::Put(1)), Ok(Ok(held)));
            assert_eq!(cluster.nodes[id].read(|account| account.0), Ok(held));
        }
        cluster.start_one(leader);
        assert_eq!(cluster.nodes[&leader].read(|account| account.0), Ok(held));
    }
}

#[virtual_time::test]
fn commands_go_on_while_leadership_is_passed_on() {
    let cluster = Cluster::<Account>::start();
    cluster.leader();
    let begun = Instant::now();
    let is_over = AtomicBool::new(false);
    let put = |node: &Node<Account>| {
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) {
            node.submit(&Change::Put(1)).expect("a leader takes it").expect("it can be put");
            count += 1;
        }
        count
    };
    let put: u64 = thread::scope(|scope| {
        let puts: Vec<_> = cluster.nodes.values().map(|node| scope.spawn(|| put(node))).collect();
        for _ in 0..10 {
            let (leader, _) = cluster.leader();
            // Another node may lead by now.
            let _ = cluster.nodes[&leader].transfer_leadership(LONG);
        }
        is_over.store(true, Ordering::Relaxed);
        puts.into_iter().map(|put| put.join().unwrap()).sum()
    });
    assert!(put > 0 && begun.elapsed() < LONG, "{put} in {:?}", begun.elapsed());
    assert_eq!(cluster.nodes[&PeerId(2)].read(|account| account.0), Ok(put));
}

#[virtual_time::test]
fn without_a_majority_a_command_has_no_effect_and_says_so() {
    let mut cluster = Cluster::<Account>::start();
    assert_eq!(cluster.nodes[&PeerId(1)].submit(&Change::Put(1)), Ok(Ok(1)));
    let (leader, others) = cluster.leader();
    drop(cluster.nodes.remove(&leader));
    drop(cluster.nodes.remove(&others[0]));
    let last = &cluster.nodes[&others[1]];
    while last.replicated().leader().1.is_some() {
        thread::sleep(Duration::from_millis(5));
    }
    let soon = || Instant::now() + Duration::from_millis(700);
    let refused = last.submit_until(&Change::Put(1), soon()).unwrap_err();
    assert_matches!(refused, SubmitError::NotLeader { .. }, "{refused}");
    assert!(refused.to_string().contains("a majority of the members"), "{refused}");
    assert!(!refused.may_have_taken_effect());
    assert_eq!(last.read_until(|account| account.0, soon()), Err(ReadError::TimedOut));
    last.stop();
    assert_matches!(last.submit(&Change::Put(1)), Err(SubmitError::Stopped { id: None, .. }));
    assert_matches!(last.read(|account| account.0), Err(ReadError::Stopped(_)));
}

#[virtual_time::test]
fn each_command_is_executed_once_despite_failovers() {
    let mut cluster = Cluster::<Once<Account>>::start();
    let asked = cluster.nodes.remove(&PeerId(1)).expect("it was started");
    let is_over = AtomicBool::new(false);
    let put = || {
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) {
            asked.execute(Change::Put(1)).expect("in time").expect("it can be put");
            count += 1;
        }
        count
    };
    let mut gone = 0;
    let put: u64 = thread::scope(|scope| {
        let puts = [(); 4].map(|()| scope.spawn(put));
        while gone < 6 {
            let (_, leader) = asked.replicated().wait_for_leader((0, None), Instant::now() + LONG);
            let leader = leader.expect("a leader in time");
            if leader == PeerId(1) {
                let _ = asked.transfer_leadership(LONG);
                continue;
            }
            drop(cluster.nodes.remove(&leader));
            gone += 1;
            cluster.start_one(leader);
        }
        is_over.store(true, Ordering::Relaxed);
        puts.into_iter().map(|put| put.join().unwrap()).sum()
    });
    assert_eq!(asked.read(|account| account.0), Ok(put));
}
