//! The commands on strings. A string is any bytes, up to [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).

pub(crate) mod counter;
pub(crate) mod float;
pub(crate) mod get;
pub(crate) mod lcs;
pub(crate) mod range;
pub(crate) mod set;
