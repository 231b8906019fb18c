//! What must be true, and the books that are kept to see whether it is. `invariant` has the list.

pub(crate) mod configurations;
pub(crate) mod expiry;
mod healing;
pub(crate) mod invariant;
pub(crate) mod log;
pub(crate) mod majority;
mod members;
mod messages;
pub(crate) mod oracle;
mod step;
pub(crate) mod terms;
pub(crate) mod witness;
