//! Oarlock: a replicated state machine with threads and locks, and no async runtime.
//!
//! This crate re-exports all of [`oarlock_node`], whose front page has an example, and on Linux also the key-value
//! store. For your own [`StateMachine`], `oarlock-node` alone is enough.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

/// Compiles the page's example.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Compiles the page's example.
#[cfg(doctest)]
#[doc = include_str!("../docs/library/embedding.md")]
struct EmbeddingPage;

/// Compiles the page's example.
#[cfg(all(doctest, target_os = "linux", feature = "server"))]
#[doc = include_str!("../docs/library/server.md")]
struct ServerPage;

/// Compiles the page's examples.
#[cfg(doctest)]
#[doc = include_str!("../docs/library/recovery.md")]
struct RecoveryPage;

/// Runs the page's example.
#[cfg(doctest)]
#[doc = include_str!("../docs/library/raft.md")]
struct RaftPage;

/// Runs the page's examples.
#[cfg(doctest)]
#[doc = include_str!("../docs/library/testing.md")]
struct TestingPage;

pub use oarlock_node::*;

/// The key-value service, its clerk and its Redis-protocol front end.
#[cfg(target_os = "linux")]
pub use oarlock_kvserver as kvserver;
/// A whole node of the store: what `oarlock serve` runs.
#[cfg(all(target_os = "linux", feature = "server"))]
pub use oarlock_server as server;
