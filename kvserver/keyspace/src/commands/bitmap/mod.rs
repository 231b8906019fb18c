//! The commands on the bits of a string. Bit 0 is the highest bit of the first byte.

pub(crate) mod bitfield;
pub(crate) mod bits;
