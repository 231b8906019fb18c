//! The commands that the front end answers itself: those about connections, transactions and the node.
//!
//! Each command consists of an entry (*row*) in the command table and a handler function, both in
//! the same file. The data commands in `oarlock-keyspace` are organised in the same way. The module
//! `context` has the state that the handlers see, and `table` merges the front end's rows with
//! those of the data commands.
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
