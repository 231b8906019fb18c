//! Deterministic simulation of Oarlock, in virtual time.
//!
//! The code that makes decisions is the shipped code. Threads, clocks, the network, disks and
//! clients are simulated, and every random choice follows from one seed. A run that fails can
//! therefore be replayed event by event.
//!
//! [`Subject`] names the simulations. All except `nodes` run in one thread, on the same engine.
//! Each module depends only on those listed below it:
//! - `driver`: runs one seed ([`run_seed`]) or many ([`run_seeds`]).
//! - `cluster`: one Raft cluster with its disks and the key-value service, under random faults. A
//!   [`Scene`] is the same cluster under the control of a test.
//! - `placement`: nodes on which the controller places groups, each on real Raft, and moves slots.
//! - `nodes`: whole nodes with their threads, on a simulated operating system.
//! - `queues`: job queues, as a workload and a reference model for `cluster` and `placement`.
//! - `mutant`: bugs that can be switched on, to show that the simulations find them.
//! - `engine`: the event queue and its clock, the network, the trace, and the [`Invariant`]s.
//!
//! ```
//! use oarlock_simulation::{RunOptions, Subject, run_seed};
//!
//! let options = RunOptions::new(Subject::Placement);
//! let first = run_seed(7, options).expect("every invariant holds");
//! let second = run_seed(7, options).expect("every invariant holds");
//! assert_eq!(first.fingerprint, second.fingerprint);
//! ```

mod cluster;
mod driver;
mod engine;
mod mutant;
mod nodes;
mod placement;
mod queues;

pub use cluster::scene::{Scene, SceneConfig};
pub use driver::{
    Campaign, FailedRun, PassedRun, RunOptions, Subject, Violation, run_seed, run_seeds,
};
pub use engine::counters::{Counter, Counters};
pub use engine::invariant::{Checks, Invariant};
pub use mutant::{Mutant, ServiceMutant};
pub use nodes::coverage::Coverage;
pub use nodes::features::{Feature, Features};
pub use nodes::known_bugs::KnownBug;
#[doc(hidden)]
pub use nodes::process::run_nodes_and_exit;
