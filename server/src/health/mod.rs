//! The health of a cluster, as one node sees it.
//!
//! Once a second, each node asks the other nodes for a report (see the module `reports`). The latest reports and the
//! node's own current state form its *view* of the cluster. A pure function derives three things from the view: the
//! *findings*, each of which describes one problem; a verdict on which nodes can be stopped safely; and whether this
//! node is ready for clients.
//!
//! `oarlock health`, the HTTP endpoints and the commands `INFO`, `CLUSTER` and `SENTINEL` all use the result of that
//! function, so they agree with each other. Reading the result never waits for another node.
//!
//! Neither Raft nor the commands that read and write keys depend on the view. However, if the view shows that this node
//! is cut off from a leader, the Redis front end sends its Sentinel clients and pub/sub subscribers to other nodes.
//!
//! To add a finding, give it a `Kind` in `finding.rs`. In the module `rules`, add the condition that raises it, its
//! message and its advice. Test it in `rules/tests.rs`, and list it in `docs/reference/findings-and-metrics.md`. If
//! only one component of the node can detect the fault, that component registers a callback with `Monitor::add_source`
//! to add its findings and gauges, as `certificate.rs` does.
//!
//! | file | job |
//! |---|---|
//! | `monitor` | updates the node's view with each round of reports |
//! | `peers` | keeps the other nodes' latest reports |
//! | `calls` | the calls by which a tool asks for the health, or for a node's turn to stop |
//! | `trends` | tracks how long a fault has lasted |
//! | `view` | what a node knows about all members of all groups |
//! | `rules` | the pure function from a view to the health |
//! | `assessment`, `finding` | the health: findings, verdict, readiness, nodes and groups |
//! | `stop_turn` | makes nodes that are about to be stopped take turns |
//! | `gateways` | the connected gateways |
//! | `backups`, `certificate`, `disk_limit`, `other_cluster`, `pause`, `set_aside` | findings that only the node itself can detect |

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
mod reserve_users;
mod rules;
mod set_aside;
mod stop_turn;
mod trends;
pub(crate) mod view;
