//! An explicit-state model checker for Raft. It runs the rules that ship (`raft/src/rules`), and
//! explores every order of events within the bounds of a [`Scenario`].
//!
//! `docs/internals/model-checking.md` states what this proves, and what it leaves out.
//!
//! A cluster has far more states than any one of its peers. So each distinct state of a peer, and
//! each distinct message, is stored once and given a number. The rules run only once for each pair
//! of a peer's state and an event. A state of the cluster is then a few integers, and a transition
//! is a few table lookups.
//!
//! | module | responsibility |
//! |---|---|
//! | `scenarios` | The quick set and the full set. |
//! | `search` | The breadth-first search. |
//! | `trace` | Prints the path to a violation. |
//! | `transitions` | The model of the network and of faults: what can happen next in a state. |
//! | `catalog` | Numbers the peers' states and the messages, and caches the steps. |
//! | `invariants`, `history` | What must hold, and the record of the past that this needs. |
//! | `goals` | Detects the situations that a scenario must reach. |
//! | `scenario`, `state`, `event`, `observation`, `violation` | The data types. |

mod catalog;
mod event;
mod goals;
mod history;
mod invariants;
mod observation;
mod scenario;
pub mod scenarios;
mod search;
mod state;
mod trace;
mod transitions;
mod violation;

pub use scenario::Scenario;
pub use search::{Failure, Progress, check};
