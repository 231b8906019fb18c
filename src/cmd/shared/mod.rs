//! Code that is not a subcommand itself: the parts that subcommands are built from.

pub(crate) mod access;
pub(crate) mod cluster_file;
pub(crate) mod join;
pub(crate) mod level;
pub(crate) mod lost_directories;
pub(crate) mod member;
pub(crate) mod node_messages;
pub(crate) mod node_process;
pub(crate) mod node_service;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod secret;
pub(crate) mod servers;
pub(crate) mod size;
