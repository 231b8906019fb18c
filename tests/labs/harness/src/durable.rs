//! The state that a server keeps across a crash, in memory or on disk (`OARLOCK_PERSISTER=memory`
//! or `disk`).
//!
//! The labs crash a server in three steps: disconnect it, copy its persisted state, and kill it.
//! The new instance starts from the copy. So the old instance's later writes are lost, and nothing
//! that it has acknowledged can be missing.
//!
//! A data directory cannot be copied while a peer is writing to it. So this harness disconnects the
//! server, calls [`Durable::cut`], kills the server, and reopens the same storage. After the call
//! of `cut`, every write of the old instance fails without touching the storage. So the same writes
//! are lost as with a copy. Before a disk is reopened, all writes that were not synced before the
//! cut are undone, as if the machine had lost power.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use oarlock_storage::{
    Batch, DiskOptions, DiskPersister, MemoryPersister, Persister, PowerCut, Recovered, Snapshot,
    SnapshotStage, StagedSnapshot, StorageError,
};
use tempfile::TempDir;

const VARIABLE: &str = "OARLOCK_PERSISTER";
/// Small, so that the suites fill segments and delete them.
const SEGMENT_BYTES: u64 = 64 << 10;
/// A write that takes this long is worth a line in the trace.
const SLOW: Duration = Duration::from_millis(20);

/// The durable state of one server, across its incarnations.
pub(crate) struct Durable {
    server: usize,
    medium: Medium,
    /// The state of the server's current incarnation, which lasts from one start to the next crash.
    /// If the server is down, this is its last incarnation.
    incarnation: Arc<Incarnation>,
}

enum Medium {
    Memory(MemoryPersister),
    /// A directory, which is removed when the cluster ends.
    Disk {
        dir: TempDir,
        power: Option<PowerCut>,
    },
}

/// The state that the harness shares with the persister of one incarnation of a server: whether it
/// has been crashed, and the sizes that it has persisted.
#[derive(Default)]
struct Incarnation {
    cut: AtomicBool,
    raft_state_bytes: AtomicU64,
    snapshot_bytes: AtomicU64,
}

impl Durable {
    /// An empty state for `server`, on the medium that `OARLOCK_PERSISTER` names.
    pub(crate) fn new(server: usize) -> Self {
        let choice = std::env::var(VARIABLE);
        let medium = match choice.as_deref() {
            Ok("memory") => Medium::Memory(MemoryPersister::new()),
            Ok("disk") | Err(_) => {
                let dir = TempDir::with_prefix("oarlock-labs-").expect("a temporary directory");
                Medium::Disk { dir, power: None }
            }
            Ok(other) => panic!("{VARIABLE}={other}: expected `memory` or `disk`"),
        };
        Self { server, medium, incarnation: Arc::default() }
    }

    /// Opens the persisted state for a new instance of the server. The old instance must have been
    /// killed. Also returns the persisted snapshot, which a service loads before it starts its
    /// Raft.
    pub(crate) fn open(&mut self) -> (Box<dyn Persister>, Option<Snapshot>) {
        let mut inner: Box<dyn Persister> = match &mut self.medium {
            Medium::Memory(memory) => {
                *memory = memory.copy();
                Box::new(memory.clone())
            }
            Medium::Disk { dir, power } => {
                if let Some(power) = power {
                    power.forget().expect("unsynced writes can be taken back");
                }
                let options = DiskOptions::new(self.server as u64);
                let options = DiskOptions { segment_bytes: SEGMENT_BYTES, ..options };
                let opened = DiskPersister::open_with_power_cut(dir.path(), &options);
                let (persister, plug) = opened.unwrap_or_else(|error| {
                    panic!("cannot open the data directory after a crash: {error}")
                });
                *power = Some(plug);
                Box::new(persister)
            }
        };
        let recovered = inner.load();
        let snapshot = recovered.snapshot.clone();
        self.incarnation = Arc::default();
        self.incarnation.note_raft_state(&*inner);
        self.incarnation.note_snapshot(snapshot.as_ref());
        let incarnation = Arc::clone(&self.incarnation);
        (
            Box::new(CrashablePersister {
                inner,
                recovered: Some(recovered),
                incarnation,
                server: self.server,
            }),
            snapshot,
        )
    }

    /// Simulates the crash: all later writes of the running incarnation are lost.
    pub(crate) fn cut(&self) {
        self.incarnation.cut.store(true, Ordering::SeqCst);
        if let Medium::Disk { power: Some(power), .. } = &self.medium {
            power.cut();
        }
    }

    /// The size in bytes of the persisted Raft state, excluding the snapshot and the overhead of
    /// the storage format. For a crashed server, it is the size at the time of the crash.
    pub(crate) fn raft_state_bytes(&self) -> u64 {
        self.incarnation.raft_state_bytes.load(Ordering::SeqCst)
    }

    /// The size of the persisted snapshot, in bytes; 0 without one.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.incarnation.snapshot_bytes.load(Ordering::SeqCst)
    }
}

impl Incarnation {
    fn check(&self) -> Result<(), StorageError> {
        if self.cut.load(Ordering::SeqCst) {
            return Err(StorageError::Latched("the test has crashed this server".to_owned()));
        }
        Ok(())
    }

    fn note_raft_state(&self, persister: &dyn Persister) {
        self.raft_state_bytes.store(persister.raft_state_bytes(), Ordering::SeqCst);
    }

    fn note_snapshot(&self, snapshot: Option<&Snapshot>) {
        let len = snapshot.map_or(0, |snapshot| snapshot.len() as u64);
        self.snapshot_bytes.store(len, Ordering::SeqCst);
    }
}

/// A persister that fails all writes once its server has been crashed. The harness can read its
/// sizes while a peer owns it.
struct CrashablePersister {
    inner: Box<dyn Persister>,
    recovered: Option<Recovered>,
    incarnation: Arc<Incarnation>,
    server: usize,
}

impl CrashablePersister {
    /// Traces a slow write, so that a test that fails because of a slow disk shows the cause.
    fn note_time(&self, began: Instant) {
        let took = began.elapsed();
        if took >= SLOW {
            log::debug!(target: "PERS", "S{} took {took:.1?} to persist", self.server);
        }
    }
}

impl Persister for CrashablePersister {
    fn load(&mut self) -> Recovered {
        self.recovered.take().expect("a persister is loaded once")
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.incarnation.check()?;
        let began = Instant::now();
        self.inner.persist(batch)?;
        self.note_time(began);
        self.incarnation.note_raft_state(&*self.inner);
        Ok(())
    }

    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.incarnation.check()?;
        self.inner.make_room(batch)
    }

    fn has_room(&self) -> bool {
        self.inner.has_room()
    }

    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage> {
        self.inner.snapshot_stage()
    }

    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError> {
        self.incarnation.check()?;
        let began = Instant::now();
        let snapshot = self.inner.save_state_and_snapshot(batch, staged)?;
        self.note_time(began);
        self.incarnation.note_raft_state(&*self.inner);
        self.incarnation.note_snapshot(Some(&snapshot));
        Ok(snapshot)
    }

    fn raft_state_bytes(&self) -> u64 {
        self.inner.raft_state_bytes()
    }
    fn is_instant(&self) -> bool {
        self.inner.is_instant()
    }
}
