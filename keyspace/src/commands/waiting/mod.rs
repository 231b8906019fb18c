//! Commands that wait for data: `row` has what their rows say, and `call` what a node does with that.

pub(crate) mod call;
pub(crate) mod row;
