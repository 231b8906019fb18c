//! The Raft log that holds a job's state. It has one member for each coordinator of the job.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use oarlock_raft::{OpenError, Options, PeerId, Peers, Replicated, ReplicatedOptions};
use oarlock_storage::{DiskOptions, DiskPersister, MemoryPersister, Persister, StorageError};

use super::state::JobState;

/// Segments are small, because a job writes few and short entries.
const SEGMENT_BYTES: u64 = 256 << 10;

const LONE_NODE_ID: u64 = 1;
const LONE_CLUSTER_ID: u64 = 1;

/// A single coordinator has no competing candidates, so its election timeout can be short.
const LONE_ELECTION_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(20);
const LONE_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(5);

/// One coordinator's replica of a job's log.
pub struct JobLog {
    /// The id of this coordinator; not 0.
    pub node_id: u64,
    /// The id of the coordinators' cluster; not 0.
    pub cluster_id: u64,
    /// The ids and addresses of all coordinators. Empty if there is only one.
    pub coordinators: Vec<(u64, String)>,
    /// The Raft peer, which applies the log to `progress`.
    pub replicated: Replicated<JobState>,
    /// The job's state at this coordinator.
    pub progress: JobState,
}

/// Why a job's log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The log's folder is in use, damaged, or cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The Raft peer cannot start from the contents of the log.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl JobLog {
    /// Opens the log of a job with one coordinator, in `folder`.
    ///
    /// If `folder` is `None`, the log is kept in memory, so the job starts from scratch if its coordinator is
    /// restarted.
    pub fn alone(folder: Option<&Path>) -> Result<Self, LogError> {
        let persister: Box<dyn Persister> = match folder {
            Some(folder) => {
                let options = DiskOptions {
                    cluster_id: Some(LONE_CLUSTER_ID),
                    segment_bytes: SEGMENT_BYTES,
                    prepare_spares: false,
                    ..DiskOptions::new(LONE_NODE_ID)
                };
                Box::new(DiskPersister::open(folder, options)?)
            }
            None => Box::new(MemoryPersister::new()),
        };

        let raft = Options {
            heartbeat_interval: LONE_HEARTBEAT_INTERVAL,
            election_timeout: LONE_ELECTION_TIMEOUT,
            ..Options::default()
        };
        let options = ReplicatedOptions { raft, ..ReplicatedOptions::default() };
        let state = JobState::default();
        let me = PeerId(LONE_NODE_ID);
        let replicated = Replicated::open(me, Peers::new(), persister, state.clone(), options)?;

        Ok(Self {
            node_id: LONE_NODE_ID,
            cluster_id: LONE_CLUSTER_ID,
            coordinators: Vec::new(),
            replicated,
            progress: state,
        })
    }
}
