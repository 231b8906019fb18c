//! The log that a job's state is in: of one member in this process, or of several coordinators.

use std::path::Path;
use std::time::Duration;

use oarlock_raft::{OpenError, Options, PeerId, Peers, Replicated, ReplicatedOptions};
use oarlock_storage::{DiskOptions, DiskPersister, MemoryPersister, Persister, StorageError};

use super::state::Progress;

/// A job's state is small.
const SEGMENT_BYTES: u64 = 256 << 10;

/// One coordinator's part of a job's log.
pub struct JobLog {
    /// The number of this coordinator; not 0.
    pub node_id: u64,
    /// The number of the coordinators' cluster; not 0.
    pub cluster_id: u64,
    /// All coordinators and their addresses, if there are several.
    pub coordinators: Vec<(u64, String)>,
    /// This member of the log, which applies it to `progress`.
    pub replicated: Replicated<Progress>,
    /// The state.
    pub progress: Progress,
}

/// The log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// Its folder is in use, damaged, or cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// What it holds cannot be taken over.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl JobLog {
    /// The cluster of a lone coordinator.
    const LONE: u64 = 1;

    /// A log in `folder`, or in memory: then a job begins anew when its coordinator does.
    pub fn alone(folder: Option<&Path>) -> Result<Self, LogError> {
        let node_id = 1;
        let persister: Box<dyn Persister> = match folder {
            Some(folder) => {
                let usual = DiskOptions::new(node_id);
                let options = DiskOptions {
                    cluster_id: Some(Self::LONE),
                    segment_bytes: SEGMENT_BYTES,
                    prepare_spares: false,
                    ..usual
                };
                Box::new(DiskPersister::open(folder, options)?)
            }
            None => Box::new(MemoryPersister::new()),
        };
        let progress = Progress::default();
        // There is no other candidate to wait for.
        let raft = Options {
            heartbeat_interval: Duration::from_millis(5),
            election_timeout: Duration::from_millis(10)..=Duration::from_millis(20),
            ..Options::default()
        };
        let options = ReplicatedOptions { raft, ..ReplicatedOptions::default() };
        let machine = progress.clone();
        let replicated =
            Replicated::open(PeerId(node_id), Peers::new(), persister, machine, options)?;
        Ok(Self { node_id, cluster_id: Self::LONE, coordinators: Vec::new(), replicated, progress })
    }
}
