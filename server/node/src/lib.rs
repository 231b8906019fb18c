//! One node of a replicated state machine, with threads and locks, and no async runtime.
//!
//! Implement three methods of [`StateMachine`] for your type, wrap it in [`Once`], and start a [`Node`] with it on
//! each machine. Any node takes commands. When [`execute`](Node::execute) returns an output, the command is on the
//! disks of a majority, and has taken effect exactly once.
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use oarlock_node::{
//!     EntryId, Node, Once, PeerId, ReplicatedOptions, RestoreError, SiteOptions, StateMachine, Wire,
//! };
//!
//! /// The command that changes the state.
//! #[derive(Debug, serde::Serialize, serde::Deserialize)]
//! struct Add(u64);
//! impl Wire for Add {}
//!
//! /// The state: the same on every node.
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = Add;
//!     type Output = u64;
//!     fn apply(&mut self, _id: EntryId, Add(n): Add) -> u64 {
//!         self.0 += n;
//!         self.0
//!     }
//!     fn snapshot(&self) -> Vec<u8> {
//!         self.0.to_le_bytes().to_vec()
//!     }
//!     fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
//!         let bytes = snapshot.try_into().map_err(|_| RestoreError("not 8 bytes".into()))?;
//!         self.0 = u64::from_le_bytes(bytes);
//!         Ok(())
//!     }
//! }
//!
//! # let dir = tempfile::tempdir()?;
//! // A cluster of one; `examples/counter.rs` runs three.
//! let id = PeerId(1);
//! let members = BTreeMap::from([(id, "127.0.0.1:0".to_owned())]);
//! let site = SiteOptions::new(id, members, dir.path().join("node-1"));
//! let node = Node::start(&site, Once::new(Counter::default()), ReplicatedOptions::default())?;
//! assert_eq!(node.execute(Add(2))?, 2);
//! assert_eq!(node.read(|counter| counter.0)?, 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | next | see |
//! |---|---|
//! | the calls of a running node, each with an example | [`Node`] |
//! | its addresses, its directory and its secret | [`SiteOptions`] |
//! | its time-outs and snapshots | [`ReplicatedOptions`] |
//! | a new cluster from a backup, or after a lost majority | [`restore`], [`recover`] |
//!
//! The remaining public items are the argument and result types of the items above. Items that are hidden from this
//! documentation serve Oarlock's other crates.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod addresses;
mod backup_error;
mod execute_error;
mod new_cluster;
mod node;
mod other_cluster;
mod recovery;
mod site;

pub use backup_error::BackupError;
pub use execute_error::{ExecuteError, InDoubt};
pub use new_cluster::permit_bootstrap;
#[doc(hidden)]
pub use new_cluster::{BACKUP_NODE_ID, begin_new_cluster};
pub use node::Node;
#[doc(hidden)]
pub use oarlock_raft::ChangeState;
pub use oarlock_raft::{
    Change, ChangeError, Cluster, ComparedReplica, Comparison, Configuration, Consistency, Digest,
    Digester, Entry, EntryId, EstablishError, Frozen, HealthIssue, Index, Leadership,
    LeadershipTransferError, OpenError, Options, PeerId, PeerStatus, Peers, Raft, ReadError,
    Replicated, ReplicatedOptions, RestoreError, RoleName, Room, Snapshot, SnapshotError,
    StateMachine, StateView, Status, Stopped, SubmitError, TakeSnapshotError, Term, Verdict,
    VerifyError,
};
pub use oarlock_rpc::codec::{self, CodecError, Wire};
pub use oarlock_rpc::tcp::Secret;
#[doc(hidden)]
pub use oarlock_sessions::{Number, Numbers};
pub use oarlock_sessions::{Numbered, Once, Refused};
pub use oarlock_storage::StorageError;
#[doc(hidden)]
pub use other_cluster::other_cluster;
pub use recovery::{NewCluster, RecoveryError, last_entry, recover, restore};
pub use site::{Site, SiteListener, SiteOptions, StartError};
#[doc(hidden)]
pub use site::{cluster_id_of, listen, listen_on_all};

/// The consensus layer, with the labs' interface.
pub use oarlock_raft as raft;
/// Remote calls, the codec and the TCP network.
pub use oarlock_rpc as rpc;
/// The write-ahead log and snapshots.
pub use oarlock_storage as storage;
