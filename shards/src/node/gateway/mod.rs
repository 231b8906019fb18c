//! A *gateway* is a process that serves Redis clients without holding a replica. It consists of the front end, the
//! router and one client for each Raft group.
//!
//! A gateway relates to a group as a node without a replica of that group does. It has its own session with each group,
//! so it can retry a request at the next leader, and the request still takes effect once. It reads the change feeds
//! from its own cursor, and learns the leaders, the slot owners and its user's permissions from the replies to its
//! heartbeats.
//!
//! It connects to the nodes' client addresses as an ordinary user, and is not trusted: a node checks each of its calls
//! against that user's permissions.
//!
//! A request goes to the node of the group's leader. If that node seems unreachable, the sender also sends the request
//! through another node, which the request id makes safe (`kvserver/src/service/pending.rs`). Every node counts the
//! gateway's subscribers. Commands about the whole cluster go to the gateway's *coordinator*, which is the leader of
//! group 1, or another node if that one is not available.
//!
//! | file | where it runs | job |
//! |---|---|---|
//! | `messages` | | the six calls, which are a released protocol |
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
