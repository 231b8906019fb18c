//! Blocking commands. `row` has their metadata in the command table, and `call` has the state of one blocked call.

pub(crate) mod call;
pub(crate) mod row;
