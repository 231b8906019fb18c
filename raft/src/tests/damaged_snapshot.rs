//! Snapshots that the disk corrupts after they were written. The corrupt bytes must not spread.
#![expect(clippy::disallowed_methods, reason = "these tests wait in real time")]

use std::io::{self, Write};
use std::time::{Duration, Instant};

use oarlock_storage::MemoryPersister;

use crate::replicated::state_machine::Room;
use crate::tests::{Add, Cluster, Counter};
use crate::types::Snapshot;
use crate::{
    EntryId, Frozen, PeerId, Peers, Replicated, ReplicatedOptions, RestoreError, StateMachine,
};

/// Waits until one of `peers` has stopped, and returns the reason.
fn reason<'a, M: StateMachine>(peers: impl Fn() -> Vec<&'a Replicated<M>>) -> String {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        if let Some(stopped) = peers().into_iter().find_map(|peer| peer.raft().stopped()) {
            return stopped.to_string();
        }
        assert!(Instant::now() < deadline, "no peer has stopped within 10 s");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[virtual_time::test]
fn a_leader_does_not_send_a_damaged_snapshot() {
    let mut cluster = Cluster::new(3, Some(2000));
    cluster.add(1);
    let leader = cluster.leader();
    let sleeper = *cluster.peers.keys().find(|&&id| id != leader).expect("three peers");
    cluster.kill(sleeper);
    assert_eq!((0..500).map(|_| cluster.add(1)).max(), Some(501));

    // Either of the others may lead when `sleeper` returns, so corrupt the snapshots of both.
    let others: Vec<_> = cluster.peers.keys().copied().collect();
    for id in &others {
        cluster.disks[id].spoil_snapshots();
    }

    cluster.start(sleeper);
    let why = reason(|| cluster.peers.values().collect());
    assert!(why.contains("it was spoilt"), "{why}");
    assert!(cluster.peers[&sleeper].status().last_applied < 10, "it got nothing of that");
    for id in others {
        cluster.kill(id);
        cluster.start(id);
    }
    assert_eq!(cluster.add(0), 501);
    cluster.settle();
}

/// A counter whose frozen state reports damage while it is written.
#[derive(Default)]
struct Spoilt(Counter);

struct Damaged;

impl Frozen for Damaged {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(b"some of it")?;
        Err(io::Error::new(io::ErrorKind::InvalidData, "page 7 was spoilt"))
    }
}

impl StateMachine for Spoilt {
    type Command = Add;
    type Output = u64;

    fn apply(&mut self, id: EntryId, command: Add) -> u64 {
        self.0.apply(id, command)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn freeze(&mut self, _current: Option<&Snapshot>, _room: Room) -> Option<Box<dyn Frozen>> {
        Some(Box::new(Damaged))
    }
}

#[virtual_time::test]
fn a_peer_whose_state_is_damaged_stops_instead_of_writing_a_snapshot() {
    let options = ReplicatedOptions { snapshot_log_bytes: Some(2000), ..Default::default() };
    let cluster = crate::Cluster::of(PeerId(1), Peers::new());
    let disk = MemoryPersister::new();
    let me = PeerId(1);
    let peer = Replicated::open_in(me, cluster, Box::new(disk.clone()), Spoilt::default(), options);
    let peer = peer.expect("a memory persister opens");
    let writer = peer.clone();
    let deadline = Instant::now() + Duration::from_secs(10);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while writer.raft().stopped().is_none() && Instant::now() < deadline {
                if writer.submit(&Add(1)).is_err() {
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
        });
        let why = reason(|| vec![&peer]);
        assert!(why.contains("the state is damaged: page 7 was spoilt"), "{why}");
    });
    peer.kill();
    assert!(disk.copy().snapshot().is_none());
}
