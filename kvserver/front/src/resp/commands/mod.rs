//! The commands that the front end answers itself: those about connections, transactions and the node.
//!
//! Like the commands on data in `oarlock-keyspace`, each is one row and one function in one file.
//! `context` has the state that these functions see, and `table` joins the rows of both kinds.
#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, and some may fail")]

pub(super) mod acl;
mod client;
mod cluster;
mod command;
mod config;
pub(super) mod connection;
pub(super) mod context;
mod info;
mod latency;
mod memory;
pub(super) mod missing;
mod module;
mod monitor;
#[cfg(test)]
mod page;
mod prelude;
pub(super) mod pubsub;
mod saving;
pub(super) mod sentinel;
mod sentinel_view;
mod server;
mod slowlog;
pub(super) mod table;
mod tracking;
pub(super) mod transactions;
