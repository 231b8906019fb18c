//! The network of the simulated platform. Calls are typed and blocking. As in the course's labs,
//! messages can be lost, delayed and reordered. A test can also hold messages back, and release
//! them later.
//!
//! Each call that reaches a server runs in its own thread. That thread waits for the request's
//! delay, runs the handler as a thread of the server, waits for the reply's delay, and hands the
//! reply to the caller. So a message that is in flight survives the crash of its sender.

mod call;
mod directory;
mod fate;
mod network;
mod rpc;

pub use call::End;
pub(crate) use call::deliver_again;
pub use directory::Directory;
pub(crate) use network::{Leg, Network, Request};
pub use rpc::{Handlers, Rpc};
