//! The `GEO` commands. They work on a sorted set whose scores are positions on the earth.
//!
//! All angles go through the crate `libm`, which computes the same bits on every processor.

mod area;
pub(crate) mod members;
mod position;
mod query;
pub(crate) mod search;
