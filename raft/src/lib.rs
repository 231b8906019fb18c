//! Raft with threads and locks: pure rules, and the threads that drive them.
//!
//! The modules, each of which imports only those below it:
//! - `replicated`: replicates a state machine of your own, with `submit` and `read`.
//! - `raft`: the labs' interface: `make`, `start`, `get_state`, `snapshot`.
//! - `peer`: the mutex around the rules, its condition variables, and a file for each thread.
//! - `writer`: takes the changes that the rules have queued to the storage.
//! - `rules`: the protocol itself (Figure 2 of the paper and its extensions), as plain methods on
//!   plain state.
//! - `log`, `mutation`, `message`, `configuration`, `change`, `comparison`, `digest`: the types that
//!   the rules work with.
//! - [`memory`]: how much memory the process has, and how its peers share it.
//!
//! "Section" and "Figure" refer to the extended Raft paper (Ongaro and Ousterhout, 2014),
//! "dissertation" to Ongaro's.
//!
//! A module's unit tests are in `MODULE/tests.rs`, and tests with whole peers in `tests/`. The
//! crate `oarlock-simulation` runs whole clusters in virtual time.
//!
//! **Boundary:** this crate does not know what a command means, which network carries the messages,
//! or how the log is laid out on disk.
//!
//! Names that this documentation hides are for Oarlock's other crates, or were shown by an earlier
//! release and keep working.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod change;
mod cluster;
mod comparison;
mod configuration;
mod digest;
mod error;
#[cfg(all(test, feature = "interleavings"))]
mod interleavings;
mod log;
pub mod memory;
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
mod writer;

pub use change::{CatchingUp, Change, ChangeError, ChangeState};
pub use cluster::{Cluster, Connect, Peers};
pub use comparison::{ComparedReplica, Comparison, Consistency, Outcome, Verdict};
#[doc(hidden)]
pub use comparison::{RoundId, VerifyState};
pub use configuration::{Configuration, NewClusterError, adopt_history, first_of_new_cluster};
pub use digest::{Digest, Digester, StateView};
pub use error::{OpenError, ReadError, RestoreError, SnapshotError, Stopped, SubmitError};
pub use oarlock_storage::Spill;
pub use options::{LeaseReads, Options};
pub use peer::counters::{Counters, Histogram};
pub use raft::{
    ApplyMsg, CommittedState, LeadershipTransferError, PeerStatus, Raft, RoleName, Start, Status,
};
#[doc(hidden)]
pub use released::{HandOverError, Holdings, ReadBy, Trouble, Vouch};
#[doc(hidden)]
pub use replicated::{COMMAND_ADVICE, ONCE_MAGIC, VERIFY_INTERVAL};
pub use replicated::{
    Frozen, Leadership, Replicated, ReplicatedOptions, Room, StateMachine, TakeSnapshotError,
    VerifyError,
};
pub use rules::HealthIssue;
#[doc(hidden)]
pub use rules::Stall;
pub use types::{Entry, EntryId, EntryKind, Index, Part, PeerId, Snapshot, SnapshotMeta, Term};

#[cfg(feature = "mistakes")]
pub use mistake::{Mistake, VARIABLE as MISTAKE_VARIABLE};

use mistake::mistake;
use trace::trace;
