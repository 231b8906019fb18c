//! An established connection: its receiving half and its sending half.

pub(crate) mod incoming;
pub(crate) mod meter;
pub(crate) mod outgoing;
mod write_buffer;
