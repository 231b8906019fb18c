//! A complete Oarlock node as a library. It includes the store with its Raft groups and its Redis front end, discovery,
//! health checks, the HTTP server, backups and TLS. `oarlock serve` parses its flags into a [`Config`], and calls
//! [`Server::start`].
//!
//! The crate can also run a [`Gateway`], a proxy that presents the cluster to applications as one standalone Redis
//! server.
//!
//! ```
//! use oarlock_server::{Config, FixedMembers, Server};
//!
//! # let dir = tempfile::tempdir()?;
//! // A cluster of one, on ports that the system chooses. The example `three_nodes` runs three.
//! let members = FixedMembers::new(1, "127.0.0.1:0", "127.0.0.1:0");
//! let server = Server::start(Config::new(dir.path().join("node-1"), members))?;
//!
//! let serving = server.serving().expect("a node with fixed members waits for no other");
//! let client = redis::Client::open(format!("redis://{}", serving.client_addrs[0]))?;
//! let count: u64 = redis::cmd("INCR").arg("visits").query(&mut client.get_connection()?)?;
//! assert_eq!(count, 1);
//!
//! server.shutdown()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The crate does not change process-wide settings, such as signal handlers, the allocator and the limit on open files.
//! It logs through the `log` crate. Modules that are hidden from this documentation exist for the `oarlock` program,
//! and may change in any release.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[doc(hidden)]
pub mod admin;
mod capacity;
mod config;
mod discovery;
mod error;
mod gateway;
mod handle;
#[doc(hidden)]
pub mod health;
mod http;
mod lifecycle;
mod reports;
mod server;
#[doc(hidden)]
pub mod text;
mod tls;
mod unix_socket;

pub use config::{
    BackupConfig, Config, FixedMembers, ListedMembers, Member, MemberSource, Membership, TlsConfig,
};
#[doc(hidden)]
pub use config::{list_entries_in, parse_list_entry, parse_zone};
pub use error::Error;
pub use gateway::{Gateway, GatewayConfig};
pub use handle::{Handle, Serving};
#[doc(hidden)]
pub use http::answer_http_while_starting;
#[doc(hidden)]
pub use http::standby::serve_standby_http;
#[doc(hidden)]
pub use lifecycle::memory::{NODE_BYTES_MIN, check_memory};
pub use oarlock_bucket::Options as BucketOptions;
pub use oarlock_kvserver::Level;
pub use oarlock_node::StartError;
pub use oarlock_raft::Stopped;
pub use oarlock_rpc::tcp::{ClientCertificates, Credentials, Secret, TlsFiles};
pub use oarlock_shards::node::PlacementOptions;
pub use oarlock_sync::threads::LostThread;
pub use server::Server;
pub use unix_socket::UnixSocketConfig;
