//! A *gateway*: the router and the clients of the groups, in a process without a replica.
//!
//! A gateway is to the nodes what a node without a replica is to a group. It has a session of its own with each group, so
//! it repeats a request at the next leader, and the request still takes effect once. It reads the journals by its
//! cursor, and hears the leaders, the slots and its user's rights in the replies to its beats.
//!
//! It comes to the nodes' client addresses as an ordinary user, and is not trusted.
//!
//! | file | where it runs | job |
//! |---|---|---|
//! | `messages` | | the six calls, which are a released protocol |
//! | `service`, `requests`, `replies` | at a node | answer them, check each request, and limit its reply |
//! | `nodes`, `contact` | at the gateway | find the nodes, and know which of them serve |
//! | `ends` | at the gateway | carry the calls of a group's client to a node |
//! | `home` | at the gateway | repeats the calls to its home |
//! | `keeper` | at the gateway | passes the nodes' reports on, in each beat |
//! | `store` | at the gateway | all of that as the front end's store |

mod contact;
mod ends;
mod home;
mod keeper;
mod messages;
mod nodes;
mod replies;
mod requests;
mod service;
mod store;

pub use contact::NodeAccess;
pub(super) use service::GatewayService;
pub use store::{GatewayFigures, GatewayOptions, RunningGateway};
