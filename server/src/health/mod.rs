//! The health of a cluster, as one node sees it.
//!
//! | file | job |
//! |---|---|
//! | `monitor` | keeps a node's picture up to date, with each round of reports |
//! | `peers` | keeps the other nodes' latest answers |
//! | `calls` | the calls by which a tool asks for the health, or for a turn to stop |
//! | `trends` | remembers for how long a fault has lasted |
//! | `picture` | what a node knows of all members of all groups |
//! | `rules` | the pure function from a picture to the health |
//! | `assessment`, `finding` | the health: findings, verdict, readiness, nodes and groups |
//! | `stop_turn` | lets nodes that are about to be stopped take turns |
//! | `backups`, `certificate`, `other_cluster`, `pause` | sources of findings that only the node itself can know |

pub mod assessment;
pub(crate) mod backups;
pub mod calls;
pub(crate) mod certificate;
pub(crate) mod disk_limit;
pub mod finding;
pub mod gateways;
pub(crate) mod monitor;
pub(crate) mod other_cluster;
pub(crate) mod pause;
pub(crate) mod peers;
pub(crate) mod picture;
pub mod restorable;
mod rules;
mod set_aside;
mod stop_turn;
mod trends;
