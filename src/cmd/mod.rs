//! The subcommands, a file or a folder each. The parts that they share are in [`shared`].

pub(crate) mod backup;
pub(crate) mod bootstrap;
pub(crate) mod cluster;
pub(crate) mod gateway;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod init;
pub(crate) mod kv;
pub(crate) mod lock;
pub(crate) mod log;
pub(crate) mod manual;
pub(crate) mod member;
pub(crate) mod restore;
pub(crate) mod serve;
pub(crate) mod shared;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod verify;
