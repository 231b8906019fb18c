//! The `GEO` commands. They work on a sorted set whose scores are positions on the earth.
//!
//! All trigonometry uses the crate `libm`, whose results are identical on every CPU, so that replicas cannot diverge.

mod area;
pub(crate) mod members;
mod position;
mod query;
pub(crate) mod search;
