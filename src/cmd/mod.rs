//! The subcommands, and what they share.

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cluster;
mod cluster_file;
pub(crate) mod group;
mod joining;
pub(crate) mod kv;
pub(crate) mod lab;
pub(crate) mod lock;
pub(crate) mod log;
mod lost;
pub(crate) mod member;
pub(crate) mod mr;
mod node_process;
mod node_service;
mod node_status;
pub(crate) mod process;
pub(crate) mod serve;
pub(crate) mod snapshot;
pub(crate) mod status;
mod visitors;
