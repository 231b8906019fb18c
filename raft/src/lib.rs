//! An implementation of the Raft consensus algorithm that uses threads and locks, and no async
//! runtime.
//!
//! A *peer* is one member of a Raft cluster, and holds one copy of a replicated state machine.
//! Every change to the state is an *entry* in a log, and Raft makes all peers agree on that log. To
//! replicate a state machine of your own, implement [`StateMachine`] and start each peer with
//! [`Replicated::open`]. [`Raft`] is the lower-level interface that the Raft labs specify.
//!
//! In addition to the basic algorithm, the crate implements pre-votes, pipelined replication, group
//! commit, linearizable reads that bypass the log, snapshots, membership changes and leadership
//! transfer. It also detects peers that have lost their data directory, and peers whose state has
//! diverged from that of the others.
//!
//! The crate does not know what a command means, which network carries the messages, or how the log
//! is laid out on disk. The caller supplies those as a [`StateMachine`], a [`Connect`] and a
//! `Persister`.
//!
//! # Design
//!
//! The protocol is separate from the threads that run it. The type `Rules` holds the protocol state
//! of one peer, and never reads a clock, takes a lock, sends a message or touches a file. The
//! module `peer` puts `Rules` behind one mutex, and each call under that mutex is a *step*. A
//! thread asks the rules for work, does the slow part without the mutex, and reports the result in
//! another step. Because the rules are deterministic, the crate `oarlock-simulation` can run the
//! same code for whole clusters in virtual time, and replay any failure from its seed.
//!
//! The modules form layers, listed here from the top down:
//!
//! | module | responsibility |
//! |---|---|
//! | `replicated` | Runs a [`StateMachine`]: submits commands, serves reads and decides when to take snapshots. |
//! | `raft` | Starts and stops a peer, and handles its incoming RPCs. Has the labs' interface. |
//! | `peer` | The mutex around the rules, its condition variables, and a file for each thread. |
//! | `writer` | Writes the changes that the rules have queued to storage. |
//! | `rules` | The protocol: Figure 2 of the paper, and its extensions. Start here to study the algorithm. |
//! | `log`, `mutation`, `message`, `configuration`, `change`, `comparison`, `digest` | The data types that the rules work with. |
//! | [`memory`] | The memory limit of the process, and each peer's share of it. |
//!
//! # The path of a write
//!
//! 1. [`Replicated::submit`] encodes the command. In one step, the leader appends it to the
//!    in-memory log and queues it for the disk.
//! 2. Two things then happen in parallel. The *log writer* thread writes all queued entries with
//!    one sync (group commit). The leader also sends the entry to its followers, without waiting
//!    for the replies to earlier messages.
//! 3. Each follower acknowledges the entry only after its own log writer has synced it.
//! 4. Once a majority of the voters has the entry on disk, the leader commits it. Followers learn
//!    the new commit index from the leader's next message.
//! 5. At every peer, the *applier* thread passes the entry to the state machine. At the leader, it
//!    also returns the result to the caller.
//!
//! A command cannot be withdrawn once it is in the log. It takes effect if its entry is committed,
//! even if the caller has stopped waiting.
//!
//! # Conventions
//!
//! "Section" and "Figure" refer to the extended Raft paper (Ongaro and Ousterhout, 2014), and
//! "dissertation" to Ongaro's. `17@3` denotes the entry with index 17 that was appended in term 3.
//!
//! A module's unit tests are in `MODULE/tests.rs`, and tests that run whole peers are in `tests/`.
//!
//! Items that are hidden from this documentation exist for Oarlock's other crates.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod change;
mod cluster;
mod comparison;
mod configuration;
mod digest;
mod error;
#[cfg(feature = "simulation")]
mod fingerprint;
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
pub use options::Options;
pub use peer::counters::{Counters, Histogram};
pub use raft::{
    ApplyMsg, CommittedState, LeadershipTransferError, PeerStatus, Raft, RoleName, Start, Status,
};
#[doc(hidden)]
pub use replicated::{
    COMMAND_ADVICE, ONCE_MAGIC, VERIFY_INTERVAL, applied_max_at_fork, fork_marker,
};
pub use replicated::{
    EstablishError, Frozen, Leadership, Replicated, ReplicatedOptions, Room, StateMachine,
    TakeSnapshotError, VerifyError,
};
pub use rules::HealthIssue;
#[doc(hidden)]
pub use rules::Stall;
pub use types::{
    Entry, EntryId, EntryKind, Index, PeerId, Snapshot, SnapshotFile, SnapshotMeta, Term,
};

#[cfg(feature = "mistakes")]
pub use mistake::{Mistake, VARIABLE as MISTAKE_VARIABLE};

use mistake::mistake;
use trace::trace;
