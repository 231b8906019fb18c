//! The controller stores the configurations, and runs the migrator when they change.
//!
//! It comes in the two forms that the labs have had:
//!
//! - a replicated service of its own (`machine`, `server`, `clerk`), as until 2024;
//! - a library that keeps its state in a key-value store (`stored`), as since 2025.

pub(crate) mod clerk;
pub(crate) mod machine;
pub(crate) mod server;
pub(crate) mod stored;
