//! The front end for Redis clients, which is [`oarlock_front_end::resp`]. That page lists its guarantees. A
//! [`LocalClient`](crate::LocalClient) is a [`Store`] for it.

mod store;
#[cfg(test)]
mod tests;
mod visitor;

#[doc(inline)]
pub use oarlock_front_end::resp::*;
#[doc(hidden)]
pub use visitor::Visitor;
