//! The controller stores the configurations, and runs the migrator when they change.
//!
//! The controller changes configurations by the logic in [`Config`](crate::Config) and [`Placement`](crate::Placement).
//! There are three implementations of the controller, which differ in where they keep their state:
//!
//! - in the first group of a cluster of nodes (`cluster`), as the program does;
//! - in a replicated service of its own (`machine`, `server`, `clerk`), as the labs did until 2024;
//! - in a key-value store (`stored`), as the labs do since 2025.

pub(crate) mod clerk;
pub(crate) mod cluster;
pub(crate) mod machine;
pub(crate) mod server;
pub(crate) mod stored;
