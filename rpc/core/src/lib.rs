//! The interface for remote calls: an [`End`] sends them, and a [`Service`] handles them.
//!
//! Programs use these names through `oarlock-rpc`, which re-exports them and adds the TCP network.
//! They have a crate of their own so that Raft and the labs' simulated network compile without
//! sockets, encryption or TLS.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod call;
mod denial;
#[cfg(all(test, feature = "interleavings"))]
mod interleavings;
mod promise;
mod reception;
mod router;

pub use call::{Call, Completion, End, Lane, Method, Service, UnknownMethod};
#[doc(hidden)]
pub use call::{MemoryMeter, SILENT_AFTER, URGENT_BYTES_MAX};
pub use denial::Denial;
#[doc(inline)]
pub use oarlock_codec as codec;
pub use promise::{Awaited, Promise, promise};
#[doc(hidden)]
pub use reception::{Reception, ReceptionWatcher};
pub use router::Router;
