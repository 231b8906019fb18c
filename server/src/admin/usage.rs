//! Tells `oarlock group add` whether clients use the cluster in ways that several groups do not support.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oarlock_kvserver::resp::{FrontEnd, Store};
use oarlock_raft::Raft;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, Method, Service, UnknownMethod};
use serde::{Deserialize, Serialize};

use super::service::ask_all;
use oarlock_shards::admin::messages::Ask;

/// Asks a node for the [`Usage`] at all nodes that reply.
pub const CLUSTER_USAGE: Method = Method::urgent("Usage.Cluster");

/// Asks a node for the [`Usage`] by its own clients and gateways.
const NODE_USAGE: Method = Method::urgent("Usage.Node");

/// The signs that clients take the cluster for a standalone server.
#[derive(Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The commands that were sent with keys in several slots in the last hour. `exec` stands for a transaction.
    pub cross_slot_commands: BTreeSet<String>,
    /// The setting `cluster-enabled`.
    pub is_cluster_enabled: bool,
}

impl Wire for Usage {}

/// Serves the methods named `Usage.…`.
pub(crate) struct UsageService {
    pub(crate) front: Arc<FrontEnd>,
    pub(crate) store: Arc<dyn Store>,
    /// The replica of the first group, which every node has.
    pub(crate) raft: Raft,
}

impl Service for UsageService {
    fn handle(&self, method: &str, _args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        let mut usage = Usage {
            cross_slot_commands: self.front.recent_cross_slot_commands(),
            is_cluster_enabled: self.store.settings().is_cluster_enabled(),
        };
        if method == NODE_USAGE.name {
            reply.complete(codec::encode(&usage).ok());
        } else if method == CLUSTER_USAGE.name {
            ask_all(&self.raft.ends(), NODE_USAGE, &Ask, move |others: BTreeMap<u64, Usage>| {
                let commands = others.into_values().flat_map(|it| it.cross_slot_commands);
                usage.cross_slot_commands.extend(commands);
                reply.complete(codec::encode(&usage).ok());
            });
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }
}
