//! `oarlock member`: lists, adds, removes and replaces the members of a running cluster.

pub(crate) mod change;
mod table;
mod watch;
