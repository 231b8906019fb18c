//! Redis commands from a Rust program, through the methods `command` and `pop` of a [`Store`](crate::resp::Store).
//!
//! The module `command` of `oarlock-kvserver` has an example, and says what is promised.

#[doc(hidden)]
pub mod call;
mod error;
mod local;
#[doc(hidden)]
pub mod parse;
mod value;

pub use error::Error;
pub use value::{FromValue, Value};
