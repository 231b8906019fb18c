//! Remote calls: the interface that all layers above the network use, the codec, and the TCP
//! network.
//!
//! An [`End`] is the client side of a connection. It offers one operation: call a method with some
//! bytes, and get the reply's bytes or `None`. `None` means that the call was lost, refused or
//! timed out, or that the server is dead; the caller never learns which. The exception is a
//! permanent refusal, such as for a wrong password. A caller that uses `Call::reply` or
//! `Completion::with_denial` gets that as a [`Denial`].
//!
//! Two networks implement the interface: [`tcp`] in this crate, and the labs' simulated network in
//! `oarlock-labrpc`. Both carry the bytes that [`codec`] produces.
//!
//! **Boundary:** this crate does not know what the bytes mean.
//!
//! Names that this documentation hides are for Oarlock's other crates, and not for users.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod tcp;

#[doc(inline)]
pub use oarlock_codec as codec;
#[doc(inline)]
pub use oarlock_rpc_core::{
    Awaited, Call, Completion, Denial, End, Lane, Method, Promise, Router, Service, UnknownMethod,
    promise,
};
#[doc(hidden)]
pub use oarlock_rpc_core::{Reception, ReceptionWatcher, SILENT_AFTER, URGENT_BYTES_MAX};
