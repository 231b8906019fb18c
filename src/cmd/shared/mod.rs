//! The parts that several subcommands of this package share.

pub(crate) mod clerk;
pub(crate) mod cluster_access;
pub(crate) mod cluster_file;
pub(crate) mod first_start;
pub(crate) mod level;
pub(crate) mod lost_directories;
pub(crate) mod member;
pub(crate) mod no_answer;
pub(crate) mod node_process;
pub(crate) mod node_tls;
pub(crate) mod process;
pub(crate) mod settings;
pub(crate) mod shell;
pub(crate) mod unix_socket;
