//! A key-value store of several Raft groups, whose shards move between groups while clients work.
//!
//! Each key hashes to one of 16,384 *slots*, as in Redis Cluster. A *shard* is a range of slots,
//! and a [`Config`] assigns each shard to a *group*. The *controller* stores the configurations.
//! When the configuration changes, the controller's *migrator* copies keys from their old group to
//! their new one. A [`Clerk`] sends each request to the owner of its key, where it takes effect
//! exactly once.
//!
//! The crate can be used in two ways:
//!
//! - As in the labs, each group runs on servers of its own. The example below shows this.
//! - [`node`] places the groups on the nodes of a cluster, behind the Redis front end. The program
//!   `oarlock` does that.
//!
//! Both variants use the same group state machine, the same logic for changing configurations, and the same migrator.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::{Duration, Instant};
//!
//! use oarlock_raft::{Cluster, PeerId, ReplicatedOptions};
//! use oarlock_shards::{
//!     Change, Clerk, Connect, Controller, ControllerClerk, ControllerServer, Group, GroupId,
//!     GroupServer,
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
//! // `network` and `end_to` are simulated here; a real program uses `TcpServer` and `TcpEnd`.
//! let mut admin = ControllerClerk::new(vec![end_to("controller")]);
//! let directory = ControllerClerk::new(vec![end_to("controller")]);
//! let connect: Connect = Arc::new(move |_group, address| Some(end_to(address)));
//!
//! // Start a controller with 64 shards, and two groups. Each has a single member.
//! let me = PeerId(1);
//! let alone = || Cluster::of(me, [].into());
//! let disk = || Box::new(MemoryPersister::new());
//! let options = ReplicatedOptions::default;
//!
//! let state = Controller::new(64)?;
//! let controller =
//!     ControllerServer::open(me, alone(), disk(), state, options(), connect.clone())?;
//! let a = GroupServer::open(me, alone(), disk(), Group::new(GroupId(1)), options())?;
//! let b = GroupServer::open(me, alone(), disk(), Group::new(GroupId(2)), options())?;
//! network.add_server("controller", Arc::new(controller.services()));
//! network.add_server("a", Arc::new(a.services()));
//! network.add_server("b", Arc::new(b.services()));
//!
//! // Write a key to group 1.
//! let deadline = Instant::now() + Duration::from_secs(60);
//! let mut clerk = Clerk::new(directory, connect);
//! admin.change(Change::join(GroupId(1), ["a"]), deadline)?;
//! clerk.put(b"colour", b"red", deadline)?;
//!
//! // Replace group 1 by group 2. The key moves, and the clerk finds it.
//! admin.change(Change::join(GroupId(2), ["b"]), deadline)?;
//! admin.change(Change::Leave(vec![GroupId(1)]), deadline)?;
//! assert_eq!(clerk.get(b"colour", deadline)?, Some(b"red".to_vec()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! **Boundary:** `oarlock-raft` provides consensus, and `oarlock-kvserver` stores keys and values.
//! [`Controller`], [`Group`] and the types in `rules` are deterministic: they read no clock, take
//! no lock and send no message.
//!
//! Names that this documentation hides are for Oarlock's other crates, and not for users.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

#[doc(hidden)]
pub mod admin;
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
mod replicas;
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

/// The messages and the deterministic logic, which the simulation drives without threads.
#[doc(hidden)]
pub mod rules {
    pub use crate::controller::cluster::{ClusterController, ControllerState, Direction};
    pub use crate::controller::machine::{ControllerCommand, ControllerOutput};
    pub use crate::group::messages::{
        Command, Cursor, MoveProgress, Output, Release, Request, Response, Step,
    };
    pub use crate::migrator::migration::{Goal, Migration};
    pub use crate::node::stepped::{GroupView, ShardRequest};
    pub use crate::replicas::desired::{
        DesiredPlacement, Founding, PLACED_BY_CONTROLLER, PlacementStep, ProcessId, ReplicaSet,
        decode_voters, encode_voters,
    };
    pub use crate::replicas::duties::{Activity, Held, HostDuty, LeaderDuty};
    pub use crate::replicas::leaders::{is_caught_up, successor_on};
    pub use crate::replicas::observed::{
        Figures, NodeReport, ObservedPlacement, REPORT_LIFETIME, ReplicaReport,
    };
    pub use crate::replicas::plan::{Action, Plan, Wait};
    pub use crate::replicas::planner::{PlannerInput, UNREACHABLE_TIMEOUT};
    pub use crate::service::Served;
    pub use crate::sessions::{Numbering, RequestId};
}
