//! Tests of whole peers with their threads, in one process. Three peers replicate a counter, over a
//! network that either delivers a message at once or drops it.
#![expect(clippy::disallowed_methods, reason = "these tests wait in real time")]

mod apply_lag;
mod damaged_snapshot;
pub(crate) mod durability;
mod full_disk;
mod leadership_transfer;
mod membership;
mod memory;

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_rpc_core::codec::Wire;
use oarlock_rpc_core::{Completion, End, Method, Service};
use oarlock_storage::{MemoryPersister, Persister};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::tests::durability::{Gate, Gated};
use crate::{
    Configuration, Connect, EntryId, Options, PeerId, ReadError, Replicated, ReplicatedOptions,
    RestoreError, StateMachine, SubmitError,
};

#[derive(Serialize, Deserialize)]
pub(crate) struct Add(pub(crate) u64);

impl Wire for Add {}

#[derive(Default)]
pub(crate) struct Counter(pub(crate) u64);

impl StateMachine for Counter {
    type Command = Add;
    type Output = u64;

    fn apply(&mut self, _id: EntryId, Add(n): Add) -> u64 {
        self.0 += n;
        self.0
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

/// The service of each running peer.
type Wires = Arc<RwLock<BTreeMap<PeerId, Arc<dyn Service>>>>;

/// Calls the other side's service on the caller's own thread.
struct DirectEnd {
    wires: Wires,
    to: PeerId,
    cut: Arc<AtomicBool>,
}

impl End for DirectEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let service = self.wires.read().get(&self.to).cloned();
        if let Some(service) = service.filter(|_| !self.cut.load(Ordering::SeqCst)) {
            service.handle(method.name, &args, done).expect("a known method");
        }
    }
}

/// Connects to any peer, including those that start later.
struct Wired {
    wires: Wires,
    cut: Arc<AtomicBool>,
}

impl Connect for Wired {
    fn connect(&self, to: PeerId, _address: &str) -> Option<Arc<dyn End>> {
        let wires = Arc::clone(&self.wires);
        let cut = Arc::clone(&self.cut);
        Some(Arc::new(DirectEnd { wires, to, cut }))
    }
}

pub(crate) struct Cluster {
    wires: Wires,
    initial_voters: Configuration,
    pub(crate) disks: BTreeMap<PeerId, Gated>,
    cuts: BTreeMap<PeerId, Arc<AtomicBool>>,
    pub(crate) peers: BTreeMap<PeerId, Replicated<Counter>>,
    snapshot_log_bytes: Option<u64>,
    options: fn(PeerId) -> Options,
}

impl Cluster {
    pub(crate) fn new(size: u64, snapshot_log_bytes: Option<u64>) -> Self {
        Self::with_options(size, snapshot_log_bytes, |_| Options::default())
    }

    pub(crate) fn with_options(
        size: u64,
        snapshot_log_bytes: Option<u64>,
        options: fn(PeerId) -> Options,
    ) -> Self {
        let ids = (1..=size).map(PeerId);
        let mut cluster = Self {
            wires: Wires::default(),
            initial_voters: Configuration::of_voters(ids.clone()),
            disks: ids.clone().map(|id| (id, Gated::new())).collect(),
            cuts: ids.clone().map(|id| (id, Arc::default())).collect(),
            peers: BTreeMap::new(),
            snapshot_log_bytes,
            options,
        };
        for id in ids {
            cluster.start(id);
        }
        cluster
    }

    /// A new peer, which knows no members until a leader contacts it.
    pub(crate) fn start_new(&mut self, id: PeerId) {
        self.disks.insert(id, Gated::new());
        self.cuts.insert(id, Arc::default());
        self.start(id);
    }

    pub(crate) fn start(&mut self, id: PeerId) {
        let is_founder = self.initial_voters.is_voter(id);
        let cluster = crate::Cluster {
            initial: if is_founder {
                self.initial_voters.clone()
            } else {
                Configuration::default()
            },
            connect: Arc::new(Wired {
                wires: Arc::clone(&self.wires),
                cut: Arc::clone(&self.cuts[&id]),
            }),
        };

        // The new peer gets a copy of the durable state, which later writes of the old peer do not
        // reach.
        let disk = self.disks[&id].restarted();
        let options = ReplicatedOptions {
            raft: (self.options)(id),
            snapshot_log_bytes: self.snapshot_log_bytes,
            snapshot_log_bytes_max: 0,
            timeout: Duration::from_secs(10),
        };
        let peer =
            Replicated::open_in(id, cluster, Box::new(disk.clone()), Counter::default(), options)
                .expect("a memory persister opens");
        self.wires.write().insert(id, peer.service());
        self.disks.insert(id, disk);
        self.peers.insert(id, peer);
    }

    /// Drops all calls to peer `id`, until the returned service is passed to
    /// [`listen`](Self::listen).
    pub(crate) fn deafen(&self, id: PeerId) -> Arc<dyn Service> {
        self.wires.write().remove(&id).expect("it runs")
    }

    pub(crate) fn listen(&self, id: PeerId, service: Arc<dyn Service>) {
        self.wires.write().insert(id, service);
    }

    pub(crate) fn kill(&mut self, id: PeerId) {
        self.wires.write().remove(&id);
        if let Some(peer) = self.peers.remove(&id) {
            peer.kill();
        }
    }

    /// Submits at the leader, until it is answered.
    pub(crate) fn add(&self, n: u64) -> u64 {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            for peer in self.peers.values() {
                match peer.submit(&Add(n)) {
                    Ok(value) => return value,
                    Err(error) => assert!(!error.may_have_taken_effect(), "{error}"),
                }
            }
            assert!(Instant::now() < deadline, "no leader in 10 s");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub(crate) fn leader(&self) -> PeerId {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            let running = self.peers.values().filter(|peer| peer.raft().stopped().is_none());
            // Ask each peer whether it leads, because the others may not know the leader yet.
            let leads = |peer: &&Replicated<Counter>| peer.raft().get_state().1;
            let latest = running.filter(leads).max_by_key(|peer| peer.raft().get_state().0);
            if let Some(peer) = latest {
                return peer.status().id;
            }
            assert!(Instant::now() < deadline, "no leader within 10 s");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until every running peer has applied what the leader has committed.
    pub(crate) fn settle(&self) {
        let deadline = Instant::now() + Duration::from_secs(10);
        let commit = self.peers.values().map(|p| p.status().commit_index).max().expect("peers");
        while self.peers.values().any(|peer| peer.status().last_applied < commit) {
            assert!(Instant::now() < deadline, "peers have not caught up after 10 s");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A log writer that waits at a gate could not be joined.
        self.disks.values().for_each(|disk| disk.set(Gate::Open));
    }
}

/// A connector whose first attempt to connect fails.
struct Later(Wired, AtomicBool);

impl Connect for Later {
    fn connect(&self, to: PeerId, address: &str) -> Option<Arc<dyn End>> {
        let is_first = !self.1.swap(true, Ordering::SeqCst);
        if is_first { None } else { self.0.connect(to, address) }
    }
}

#[virtual_time::test]
fn a_member_that_cannot_be_reached_at_first_is_tried_again() {
    let wires = Wires::default();
    let peers = [1, 2].map(PeerId).map(|id| {
        let reached = Wired { wires: Arc::clone(&wires), cut: Arc::default() };
        let cluster = crate::Cluster {
            initial: Configuration::of_voters([1, 2].map(PeerId)),
            connect: Arc::new(Later(reached, AtomicBool::new(false))),
        };
        let disk = Box::new(MemoryPersister::new());
        let options = ReplicatedOptions::default();
        let begun = Replicated::open_in(id, cluster, disk, Counter::default(), options).unwrap();
        wires.write().insert(id, begun.service());
        begun
    });
    let deadline = Instant::now() + Duration::from_secs(10);
    while peers.iter().all(|peer| peer.submit(&Add(1)).is_err()) {
        assert!(Instant::now() < deadline, "no leader within 10 s");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[virtual_time::test]
fn one_peer_alone_is_a_cluster() {
    let cluster = Cluster::new(1, None);
    assert_eq!((1..=100).map(|_| cluster.add(1)).max(), Some(100));
    assert_eq!(cluster.peers[&PeerId(1)].read(|counter| counter.0), Ok(100));
}

#[virtual_time::test]
fn commands_from_many_threads_are_each_applied_once_everywhere() {
    let cluster = Cluster::new(3, None);
    cluster.add(0);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| (0..100).map(|_| cluster.add(1)).max());
        }
    });
    assert_eq!(cluster.peers[&cluster.leader()].read(|counter| counter.0), Ok(800));
    assert_eq!(cluster.add(0), 800);
}

#[virtual_time::test]
fn a_new_leader_has_all_acknowledged_writes() {
    let mut cluster = Cluster::new(3, None);
    for round in 1..=5 {
        assert_eq!(cluster.add(1), round);
        let leader = cluster.leader();
        cluster.kill(leader);
        assert_eq!(cluster.add(0), round);
        cluster.start(leader);
    }
}

#[virtual_time::test]
fn all_peers_killed_at_once_restart_with_all_acknowledged_writes() {
    let mut cluster = Cluster::new(3, Some(2000));
    for round in 1..=3 {
        assert_eq!((0..100).map(|_| cluster.add(1)).max(), Some(round * 100));
        let ids: Vec<_> = cluster.peers.keys().copied().collect();
        for &id in &ids {
            cluster.kill(id);
        }
        for &id in &ids {
            cluster.start(id);
        }
    }
    assert_eq!(cluster.add(0), 300);
}

#[virtual_time::test]
fn a_peer_that_missed_compacted_entries_gets_a_snapshot() {
    let mut cluster = Cluster::new(3, Some(2000));
    cluster.add(1);
    let leader = cluster.leader();
    let sleeper = *cluster.peers.keys().find(|&&id| id != leader).expect("three peers");
    cluster.kill(sleeper);
    let before = cluster.disks[&sleeper].raft_state_bytes();
    assert_eq!((0..500).map(|_| cluster.add(1)).max(), Some(501));
    cluster.start(sleeper);
    cluster.settle();
    let status = cluster.peers[&sleeper].status();
    assert!(status.first_index > 400, "caught up by log, not by snapshot: {status:?}");

    // The last applied entries may be in a snapshot that the follower is still saving.
    let deadline = Instant::now() + Duration::from_secs(10);
    while cluster.disks[&sleeper].raft_state_bytes() >= before + 4000 {
        assert!(Instant::now() < deadline, "its log stays long: {status:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(cluster.add(0), 501);
}

#[virtual_time::test]
fn a_leader_that_is_cut_off_serves_no_reads_and_its_commands_have_no_effect() {
    let cluster = Cluster::new(3, None);
    cluster.add(7);
    let old = cluster.leader();
    let (other, _) = cluster.peers.iter().find(|(id, _)| **id != old).expect("three peers");

    // Cut the old leader off in both directions.
    let service = cluster.deafen(old);
    cluster.cuts[&old].store(true, Ordering::SeqCst);

    // The new leader's log never reaches the indexes of these commands. Their callers must get a
    // result without waiting for those indexes to be committed.
    let (tx, rx) = crossbeam_channel::bounded(10);
    for _ in 0..10 {
        let tx = tx.clone();
        cluster.peers[&old].submit_with(&Add(1000), move |answer| drop(tx.send(answer)));
    }
    let read = cluster.peers[&old].read(|counter| counter.0);
    assert_matches!(read, Err(ReadError::NotLeader { .. }));

    let deadline = Instant::now() + Duration::from_secs(10);
    let mut known = (0, None);
    while known.1.is_none_or(|leader| leader == old) {
        known = cluster.peers[other].wait_for_leader(known, deadline);
        assert!(Instant::now() < deadline, "no other leader in 10 s");
    }

    assert_eq!(cluster.add(1), 8);
    assert!(rx.try_recv().is_err(), "its fate cannot be known yet");
    cluster.listen(old, service);
    cluster.cuts[&old].store(false, Ordering::SeqCst);
    for _ in 0..10 {
        assert_eq!(rx.recv_timeout(Duration::from_secs(10)), Ok(Err(SubmitError::Superseded)));
    }
}

#[virtual_time::test]
fn a_killed_peer_fails_its_waiting_callers() {
    let mut cluster = Cluster::new(3, None);
    cluster.add(1);
    let leader = cluster.leader();
    let ids: Vec<_> = cluster.peers.keys().copied().filter(|&id| id != leader).collect();
    for &id in &ids {
        cluster.kill(id);
    }

    let peer = cluster.peers[&leader].clone();
    let waiter = std::thread::spawn(move || peer.submit(&Add(1)));
    while cluster.peers[&leader].status().last_index == cluster.peers[&leader].status().commit_index
    {
        std::thread::sleep(Duration::from_millis(1));
    }

    cluster.kill(leader);
    let answer = waiter.join().expect("no panic");
    assert_matches!(answer, Err(SubmitError::Stopped { id: Some(_), .. }));
}

#[virtual_time::test]
fn commands_submitted_together_are_appended_together_and_answered_in_order() {
    let cluster = Cluster::new(3, None);
    cluster.add(0);
    let leader = cluster.leader();
    let (tx, rx) = crossbeam_channel::unbounded();

    // Submit more entries than a caller's thread would send to the followers itself, so that the
    // replication thread has to send some of them.
    let commands: Vec<Add> = (0..1000).map(|_| Add(1)).collect();
    for _ in 0..5 {
        let tx = tx.clone();
        let peer = &cluster.peers[&leader];
        peer.submit_all_with(&commands, move |nth, answer| drop(tx.send((nth, answer))));
    }

    for count in 0..5000 {
        let answer = rx.recv_timeout(Duration::from_secs(10));
        assert_eq!(answer, Ok((count % 1000, Ok(count as u64 + 1))));
    }

    let follower = cluster.peers.iter().find(|(id, _)| **id != leader).expect("three peers").1;
    follower.submit_all_with(&commands[..2], move |nth, answer| drop(tx.send((nth, answer))));
    for nth in 0..2 {
        let (refused, answer) = rx.recv_timeout(Duration::from_secs(10)).expect("an answer");
        assert_matches!((refused, &answer), (n, Err(SubmitError::NotLeader { .. })) if n == nth);
    }

    let (tx, rx) = crossbeam_channel::unbounded();
    cluster.peers[&leader].kill();
    let peer = &cluster.peers[&leader];
    peer.submit_all_with(&commands[..2], move |nth, answer| drop(tx.send((nth, answer))));
    for nth in 0..2 {
        let (refused, answer) = rx.recv_timeout(Duration::from_secs(10)).expect("an answer");
        let is_told = matches!(answer, Err(SubmitError::Stopped { id: None, .. }));
        assert!(is_told && refused == nth, "{refused}: {answer:?}");
    }
}
