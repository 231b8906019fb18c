//! The users of a simulated cluster: clerks, an administrator, and takers of locks that expire.

pub(crate) mod administrator;
pub(crate) mod clerk;
pub(crate) mod expiry;
