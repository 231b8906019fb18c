//! Raft with threads and locks: pure rules, and the threads that drive them.
//!
//! The map; imports run downwards:
//! - `replicated`: a state machine of your own, replicated: `submit` and `read`.
//! - `raft`: the labs' interface: `make`, `start`, `get_state`, `snapshot`.
//! - `peer`: the mutex around the rules with its condition variables, and a file for each thread.
//! - `rules`: the paper's Figure 2 and its neighbours as plain methods on plain state.
//! - `log`, `mutation`, `message`, `configuration`, `change`: what the rules are written in.
//!
//! The tests of a module are in `MODULE/tests.rs`, and tests with whole peers in `tests/`. Clusters
//! in virtual time are tested by the crate `oarlock-simulation`.
//!
//! **Boundary:** nothing here knows what a command means, which network carries the messages, or
//! what a disk looks like.

mod change;
mod cluster;
mod configuration;
mod error;
#[cfg(all(test, feature = "interleavings"))]
mod interleavings;
mod log;
mod message;
mod mistake;
mod mutation;
mod options;
mod peer;
mod peer_header;
mod raft;
mod released;
mod replicated;
mod rules;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulation;
#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
mod trace;
mod types;

pub use change::{CatchingUp, Change, ChangeError, ChangeState};
pub use cluster::{Cluster, Connect, Peers};
pub use configuration::{Configuration, NewClusterError, first_of_new_cluster};
pub use error::{OpenError, ReadError, RestoreError, SnapshotError, Stopped, SubmitError};
pub use options::{LeaseReads, Options};
pub use raft::{
    ApplyMsg, CommittedState, LeadershipTransferError, PeerStatus, Raft, RoleName, Start, Status,
};
pub use released::{HandOverError, Holdings, ReadBy, Trouble, Vouch};
#[doc(hidden)]
pub use replicated::{COMMAND_ADVICE, ONCE_MAGIC};
pub use replicated::{
    Frozen, Leadership, Replicated, ReplicatedOptions, Room, StateMachine, TakeSnapshotError,
};
pub use rules::HealthIssue;
pub use types::{Entry, EntryId, EntryKind, Index, Part, PeerId, Snapshot, SnapshotMeta, Term};

#[cfg(feature = "mistakes")]
pub use mistake::{Mistake, VARIABLE as MISTAKE_VARIABLE};

use mistake::mistake;
use trace::trace;
