//! Starts, kills and queries real nodes, for tests and benchmarks.
//!
//! | to | use |
//! |---|---|
//! | reserve ports | [`Addrs::free`], [`free_ports`], [`consecutive_ports`] |
//! | build a node's command line | [`Serve`], [`cluster_args`] |
//! | run a subcommand, and read its output | [`Program`], [`Leader`], [`member_status`] |
//! | run one process | [`Process`], [`Log`] |
//! | run numbered nodes | [`Cluster`] |
//! | cut, slow down or filter TCP connections | [`Proxy`], [`Route`], [`Link`] |
//! | wait | [`wait_for`], [`Polling`] |
//!
//! A process is killed when its value is dropped, and a test that fails prints the logs. A node
//! also stops when its standard input closes, so it does not outlive a test that is killed itself.

mod cluster;
mod command_line;
mod log;
mod ports;
mod process;
mod program;
mod proxy;
mod status;
#[cfg(test)]
mod tests;
mod wait;

pub use cluster::Cluster;
pub use command_line::{Serve, cluster_args};
pub use log::Log;
pub use ports::{Addrs, consecutive_ports, free_addr, free_ports, loopback};
pub use process::Process;
pub use program::Program;
pub use proxy::{Link, Proxy, Route};
pub use rustix::process::Signal;
pub use status::{Leader, all_are_voters_with_leader, member_status};
pub use wait::{PATIENCE, Polling, wait_for};
