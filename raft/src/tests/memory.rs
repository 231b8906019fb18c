//! A peer with a disk, whose commands make more state than its memory holds.

use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::AtomicU64;

use oarlock_rpc_core::codec::CodecError;
use oarlock_storage::{DiskOptions, DiskPersister, Payload};
use oarlock_sync::large_work;

use super::*;
use crate::memory::Share;
use crate::{Frozen, Peers, Room, Snapshot};

const MIB: u64 = 1 << 20;

/// A state machine that reports 1 MiB of memory for each command that is not in a snapshot yet.
#[derive(Default)]
struct Hoarder {
    applied: u64,
    saved: u64,
    /// If set, each command counts as this many commands, and requests that much memory.
    large_command_mib: Option<u64>,
    /// The most unsaved commands so far.
    peak: Arc<AtomicU64>,
    mapped_commands: u64,
    /// A snapshot is written only while this is not locked.
    gate: Arc<RwLock<()>>,
    /// Whether the next snapshot is an [`EndlessRewrite`].
    rewrites: bool,
}

struct EndlessRewrite;

impl Frozen for EndlessRewrite {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        loop {
            out.write_all(&vec![0; MIB as usize])?;
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn len_hint(&self) -> Option<u64> {
        Some(1 << 40)
    }

    fn try_yield(&self) -> bool {
        true
    }
}

struct GatedCount(u64, Arc<RwLock<()>>);

impl Frozen for GatedCount {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let _open = self.1.read();
        out.write_all(&self.0.to_le_bytes())
    }
}

impl StateMachine for Hoarder {
    type Command = String;
    type Output = ();

    fn apply(&mut self, _: EntryId, _: String) {
        let mib = self.large_command_mib.unwrap_or(1);
        if self.large_command_mib.is_some() {
            large_work::need((mib * MIB) as usize);
        }
        self.applied += mib;
        self.peak.fetch_max(self.applied - self.saved, Ordering::Relaxed);
    }

    fn apply_encoded(&mut self, id: EntryId, bytes: &Payload) -> Result<(), CodecError> {
        self.mapped_commands += u64::from(bytes.is_mapped());
        self.apply(id, String::new());
        Ok(())
    }

    fn unsaved_bytes(&self) -> u64 {
        (self.applied - self.saved) * MIB
    }

    fn snapshot(&self) -> Vec<u8> {
        unreachable!("it freezes")
    }

    fn freeze(&mut self, _: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        assert_eq!(room, Room::Enough, "no snapshot has failed");
        if std::mem::take(&mut self.rewrites) {
            return Some(Box::new(EndlessRewrite));
        }
        Some(Box::new(GatedCount(self.applied, Arc::clone(&self.gate))))
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.saved = u64::from_le_bytes(snapshot.bytes()[..].try_into().unwrap());
        None
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.saved = u64::from_le_bytes(snapshot.try_into().unwrap());
        self.applied = self.saved;
        Ok(())
    }
}

/// Starts the only peer of a cluster, which may hold `unsaved_mib`.
fn open<M: StateMachine>(dir: &Path, machine: M, unsaved_mib: u64) -> Replicated<M> {
    let me = PeerId(1);
    let options = DiskOptions { segment_bytes: MIB, ..DiskOptions::new(me.0) };
    let disk = Box::new(DiskPersister::open(dir, options).unwrap());
    let share = Share::new(Some(4 * unsaved_mib * MIB));
    let cluster = crate::Cluster::of(me, Peers::new());
    let options = ReplicatedOptions::default();
    let peer = Replicated::open_within(share, me, cluster, disk, machine, options).unwrap();
    peer.wait_for_leader((0, None), Instant::now() + Duration::from_secs(5));
    peer
}

#[virtual_time::test]
fn a_log_that_makes_more_state_than_memory_holds_is_replayed_with_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open(dir.path(), Hoarder::default(), 1000);
    peer.submit_all_with(&vec![String::new(); 39], |_, answer| answer.unwrap());
    peer.submit(&String::new()).unwrap();
    drop(peer);

    let machine = Hoarder::default();
    let peak = Arc::clone(&machine.peak);
    let peer = open(dir.path(), machine, 10);
    assert_eq!(peer.read(|machine| machine.applied), Ok(40));
    assert!(peak.load(Ordering::Relaxed) <= 10, "{peak:?}");
}

/// Pretends that its state has as many MiB as its last command says.
struct Shrinker(u64);

impl StateMachine for Shrinker {
    type Command = u64;
    type Output = ();

    fn apply(&mut self, _: EntryId, mib: u64) {
        self.0 = mib;
    }

    fn state_bytes(&self) -> Option<u64> {
        Some(self.0 * MIB)
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[virtual_time::test]
fn two_snapshots_follow_the_deletion_of_data_that_only_the_log_has() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open(dir.path(), Shrinker(0), 1000);
    let is_in_snapshot = [400, 100, 99, 98].map(|mib| {
        peer.submit(&mib).unwrap();
        peer.read(|_| ()).unwrap();
        peer.status().first_index > peer.status().last_index
    });
    assert_eq!(is_in_snapshot, [false, true, true, false]);
}

#[virtual_time::test]
fn a_long_rewrite_yields_to_writers() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open(dir.path(), Hoarder { rewrites: true, ..Hoarder::default() }, 10);
    for _ in 0..20 {
        peer.submit(&String::new()).unwrap();
    }
    assert_eq!(peer.read(|machine| (machine.rewrites, machine.saved >= 10)), Ok((false, true)));
}

#[virtual_time::test]
fn entries_are_spilled_while_a_snapshot_is_slow() {
    let dir = tempfile::tempdir().unwrap();
    let machine = Hoarder::default();
    let gate = Arc::clone(&machine.gate);
    let peer = open(dir.path(), machine, 48);

    // The 16th command starts a snapshot. Three more use an eighth of the memory that remains while
    // it is written.
    let closed = gate.write();
    for _ in 0..21 {
        peer.submit(&"x".repeat(20_000)).unwrap();
    }
    assert_eq!(peer.read(|machine| machine.mapped_commands), Ok(2));
    drop(closed);
}

#[virtual_time::test]
fn a_large_command_waits_until_that_of_another_peer_is_in_a_snapshot() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let machine = || Hoarder { large_command_mib: Some(20), ..Hoarder::default() };
    let first_machine = machine();
    let gate = Arc::clone(&first_machine.gate);
    let first = open(dirs[0].path(), first_machine, 10);
    let second = open(dirs[1].path(), machine(), 10);

    let closed = gate.write();
    first.submit(&String::new()).unwrap();
    let (sender, answers) = std::sync::mpsc::channel();
    second.submit_with(&String::new(), move |answer| sender.send(answer).unwrap());
    assert!(answers.recv_timeout(Duration::from_millis(100)).is_err());

    drop(closed);
    answers.recv_timeout(Duration::from_secs(10)).unwrap().unwrap();
}
