//! `oarlock member`: lists, adds, removes and replaces the members of a running cluster.

pub(crate) mod admission;
pub(crate) mod change;
pub(crate) mod hints;
pub(crate) mod list;
pub(crate) mod reach;
mod table;
mod watch;
