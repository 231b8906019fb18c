//! The front end's support for *gateways*, both at the gateway and at the node that serves it. A gateway is a front end
//! that runs next to an application and has no replica.
//!
//! A gateway serves its clients with the same code as a node. It is not trusted: it acts as one user, and the node that
//! receives one of its calls checks that call as it would check a client's command.
//!
//! | module | where it runs | job |
//! |---|---|---|
//! | `link` | at a node | one connection of a gateway: its login, its entry in the client list, and its commands |
//! | `permissions` | at a node | checks what the gateway's user may send and receive |
//! | `role` | at the gateway | how its front end differs from that of a node |
//! | `own_clients` | at the gateway | announces, wakes and kills its clients |

mod link;
mod own_clients;
mod permissions;
mod role;

pub use link::GatewayLink;
pub use permissions::{Checked, GatewayUser};
pub use role::ForwardedCommand;

pub use super::server_state::gateways::{ConnectedGateway, GatewayProfile};
pub use super::server_state::users::is_read_of_users;
