//! The labs' simulated network: it carries the calls of `oarlock-rpc` over channels within one
//! process, and loses, delays and reorders messages on demand.
//!
//! # Components
//!
//! - A **client end** ([`ClientEnd`]) makes calls. It has a name of its own, and can be connected to a server's name
//!   only once. It is **disabled** at first, and the calls of a disabled end fail. Disabling an end cuts one direction
//!   between two peers.
//! - A **server** is a [`Service`](oarlock_rpc_core::Service) that is registered under a name. A
//!   [`Router`](oarlock_rpc_core::Router) puts several services behind one name. A restarted peer registers under the
//!   same name, and from then on the old server's replies are lost.
//!
//! # Faults
//!
//! | setting | effect |
//! |---|---|
//! | [unreliable](Network::set_reliable) | requests take up to 26 ms; one request in ten and one reply in ten is lost |
//! | [long delays](Network::set_long_delays) | a call that reaches no server takes up to 7 s to fail |
//! | [long reordering](Network::set_long_reordering) | two replies in three arrive up to 2.2 s late |
//!
//! All faults are off initially. A call's **fate** (its delays and losses) is chosen at random when the call starts,
//! and depends on the network's seed and the earlier calls. Changing a setting does not affect calls in flight.
//!
//! # The path of a call
//!
//! ```text
//! client end ──request──▶ channel ──▶ delivery thread ──▶ handler
//!                            ▲              │                │
//!                            │              └─▶ completion   │
//!                            └───────────reply───────────────┘
//! ```
//!
//! 1. The client end chooses the call's delays and losses, and sends the request into the network's channel.
//! 2. The network's delivery thread holds the request for its delay, and then gives it to the server's handler. A
//!    handler gets a worker thread, which it may block for any time. Only the handlers of a
//!    [prompt](oarlock_rpc_core::Service::is_prompt) service, which promises not to block, run on the delivery thread
//!    itself.
//! 3. The handler puts the reply into the call's `Completion`, or leaves that to another thread. This sends the reply
//!    into the channel.
//! 4. The delivery thread holds the reply for its delay, and then runs the caller's callback (`Completion`), which must
//!    not block. Handlers and completions must not rely on any order.
//!
//! While the server is handling a call, the network makes a **liveness check** every 100 ms, and once more when the
//! server replies. If the end has been disabled, or the server has been deleted or replaced, the call fails. The
//! handler still runs to completion, and its effects are not undone.
//!
//! # Misuse
//!
//! - A call of a method that the server lacks ends the process, with a line on standard error. It is
//!   a programming error, and a retry loop would hide it if the call merely failed.
//! - Making two ends of one name panics, and so does connecting an end twice.
//! - A panic in a handler fails its call; a panic in a completion stops the network. Both are resumed
//!   by [`Network::shutdown`], or by the drop of the last handle.
//!
//! # Example
//!
//! ```
//! use std::sync::Arc;
//! use oarlock_labrpc::Network;
//! use oarlock_rpc::{End, Method, Completion, Service, UnknownMethod};
//!
//! struct Echo;
//!
//! impl Service for Echo {
//!     fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
//!         match method {
//!             "Echo.Say" => Ok(reply.reply(args.to_vec())),
//!             other => Err(UnknownMethod(other.to_owned())),
//!         }
//!     }
//! }
//!
//! const SAY: Method = Method::urgent("Echo.Say");
//!
//! let network = Network::new(1);
//! network.add_server(0, Arc::new(Echo));
//! let end = network.make_end("client");
//! network.connect("client", 0);
//!
//! assert_eq!(end.call(SAY, b"hello?".to_vec()).wait(), None, "the end is disabled");
//! network.enable("client", true);
//! assert_eq!(end.call(SAY, b"hello".to_vec()).wait(), Some(b"hello".to_vec()));
//! assert_eq!(network.count(0), Ok(1));
//! assert_eq!(network.total_count(), 2);
//! ```

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod calls;
mod delivery;
mod end;
mod fate;
mod message;
mod network;
mod state;
mod topology;
mod workers;

pub use end::ClientEnd;
pub use network::{Network, NoSuchServer};
