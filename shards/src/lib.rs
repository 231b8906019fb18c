//! A key-value store of several Raft groups, whose shards move while they are served.
//!
//! Each key has one of 16,384 *slots*, as in Redis Cluster. A *shard* is a range of slots, and a [`Config`] says which
//! *group* owns which shard. The *controller* keeps the configurations, and its *migrator* carries the data from group to
//! group. A [`Clerk`] finds the owner of a key, and each of its requests takes effect once.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::{Duration, Instant};
//! use oarlock_raft::{Cluster, PeerId, ReplicatedOptions};
//! use oarlock_shards::{
//!     Change, Clerk, Connect, Controller, ControllerClerk, ControllerServer, Group, GroupId, GroupServer,
//! };
//! use oarlock_storage::MemoryPersister;
//!
//! # let network = oarlock_labrpc::Network::new(1);
//! # let ends = std::collections::BTreeMap::from(["controller", "a", "b"].map(|name| {
//! #     let end: Arc<dyn oarlock_rpc::End> = network.make_end(name);
//! #     network.connect(name, name);
//! #     network.enable(name, true);
//! #     (name, end)
//! # }));
//! # let end_to = move |name: &str| Arc::clone(&ends[name]);
//! // `network` and `end_to` stand for `TcpServer` and `TcpEnd`. Here each cluster has one member.
//! let mut admin = ControllerClerk::new(vec![end_to("controller")]);
//! let directory = ControllerClerk::new(vec![end_to("controller")]);
//! let connect: Connect = Arc::new(move |_group, address| Some(end_to(address)));
//! let (me, options) = (PeerId(1), ReplicatedOptions::default);
//! let (alone, disk) = (|| Cluster::of(me, [].into()), || Box::new(MemoryPersister::new()));
//!
//! let shards = Controller::new(64)?;
//! let controller = ControllerServer::open(me, alone(), disk(), shards, options(), connect.clone())?;
//! let a = GroupServer::open(me, alone(), disk(), Group::new(GroupId(1)), options())?;
//! let b = GroupServer::open(me, alone(), disk(), Group::new(GroupId(2)), options())?;
//! network.add_server("controller", Arc::new(controller.services()));
//! network.add_server("a", Arc::new(a.services()));
//! network.add_server("b", Arc::new(b.services()));
//!
//! let deadline = Instant::now() + Duration::from_secs(60);
//! let mut clerk = Clerk::new(directory, connect);
//! admin.change(Change::join(GroupId(1), ["a"]), deadline)?;
//! clerk.put(b"colour", b"red", deadline)?;
//! admin.change(Change::join(GroupId(2), ["b"]), deadline)?;
//! admin.change(Change::Leave(vec![GroupId(1)]), deadline)?;
//! assert_eq!(clerk.get(b"colour", deadline)?, Some(b"red".to_vec()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`node`] puts the same rules under the Redis store, as the program `oarlock` runs it.
//!
//! **Boundary:** consensus is `oarlock-raft`'s, keys and values are `oarlock-kvserver`'s. [`Controller`], [`Group`] and
//! everything in `rules` read no clock, take no lock and send nothing.

mod clerk;
mod config;
mod controller;
mod dirty_keys;
mod error;
mod group;
mod migrator;
mod mistake;
pub mod node;
mod placement;
mod remote;
mod service;
mod sessions;
mod slots;

pub use clerk::lock::Lock;
pub use clerk::{Clerk, Directory};
pub use config::{Change, Config, GroupId};
pub use controller::clerk::ControllerClerk;
pub use controller::machine::Controller;
pub use controller::server::ControllerServer;
pub use controller::stored::StoredController;
pub use error::Error;
pub use group::machine::Group;
pub use group::server::GroupServer;
#[cfg(feature = "mistakes")]
pub use mistake::Mistake;
pub use placement::{Move, Placement};
pub use remote::Connect;
pub use slots::{SLOTS, Slots};

/// The messages, and the parts that decide without threads: for the simulation.
#[doc(hidden)]
pub mod rules {
    pub use crate::clerk::routes::Routes;
    pub use crate::controller::machine::{ControllerCommand, ControllerOutput};
    pub use crate::group::messages::{
        Command, MoveProgress, Output, Release, Request, Response, Step,
    };
    pub use crate::migrator::migration::Migration;
    pub use crate::service::Served;
    pub use crate::sessions::{Numbering, RequestId};

    // Other names for the same types.
    pub use {Migration as Lane, MoveProgress as Progress};
}
