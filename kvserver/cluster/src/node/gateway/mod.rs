//! A *gateway* is a process that serves Redis clients without holding a replica. It consists of the front end, which
//! speaks the Redis protocol, the router, which sends each command to its Raft group, and one client for each group.
//!
//! A gateway talks to a group in the same way as a node that has no replica of that group. It has its own deduplication
//! session with each group, so it can retry a request at the next leader, and the request still takes effect only once.
//! It reads each group's change feed, and tracks its own position in that feed. The replies to its heartbeats tell it
//! the leaders, the slot owners and its user's permissions.
//!
//! It connects to the nodes' client addresses as an ordinary user, and is not trusted: a node checks each of its calls
//! against that user's permissions.
//!
//! A request goes to the node that leads the request's group. If that node seems unreachable, the gateway also sends
//! the request through another node. That is safe because the group deduplicates by request id
//! (`kvserver/src/service/pending.rs`).
//!
//! The gateway reports its pub/sub subscriber counts to every node. It sends commands about the whole cluster to one
//! node, its *coordinator*. That is the leader of group 1, or another node if that leader is not available.
//!
//! | file | where it runs | job |
//! |---|---|---|
//! | `messages` | | the calls, which are a released protocol |
//! | `service`, `requests`, `replies` | at a node | answer them, check each request, and limit its reply |
//! | `nodes`, `contact` | at the gateway | find the nodes, and know which of them serve |
//! | `ends` | at the gateway | carry the calls of a group's client to a node |
//! | `coordinator` | at the gateway | sends cluster-wide commands to the coordinator, and retries them |
//! | `poller` | at the gateway | polls the nodes, and passes their reports on |
//! | `store` | at the gateway | all of that as the front end's store |

mod contact;
mod coordinator;
mod ends;
mod messages;
mod nodes;
mod poller;
mod replies;
mod requests;
mod service;
mod store;

pub use contact::NodeAccess;
pub(super) use service::GatewayService;
pub use store::{GatewayFigures, GatewayOptions, RunningGateway};
