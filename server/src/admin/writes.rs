//! Counts the writes that the clients of each node have made. `oarlock import` compares the counts with the number of
//! writes that it has sent itself, to detect that other clients are writing too.
//!
//! An import can also ask a node to close the connections that the import has abandoned, so that no delayed writes can
//! arrive on them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use oarlock_keyspace::commands::{DATA_COMMANDS, Flag};
use oarlock_kvserver::resp::FrontEnd;
use oarlock_kvserver::{KV_REQUEST, KvCall, Op};
use oarlock_raft::Raft;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, Method, Service, UnknownMethod};
use serde::{Deserialize, Serialize};

use super::service::ask_all;
use oarlock_shards::admin::messages::Ask;

/// Asks a node for the [`ClusterWrites`].
pub const CLUSTER_WRITES: Method = Method::urgent("Writes.Cluster");

/// Asks a node for its [`NodeWrites`].
const NODE_WRITES: Method = Method::urgent("Writes.Node");

/// Tells a node to close the connections with some [`ConnectionNames`]. The reply names those that are still open.
///
/// The call needs no ACL permission. It can close only the connections of an import, and the caller must know their
/// randomly generated names.
pub const CLOSE_CONNECTIONS: Method = Method::urgent("Writes.Close");

/// The name of each connection of an import begins with this.
pub const IMPORT_NAME_PREFIX: &str = "oarlock-import-connection-";

/// These commands may change keys, although their rows in the command table do not have the write flag.
const INDIRECT_WRITES: [&str; 4] = ["eval", "evalsha", "fcall", "xgroup"];

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct NodeWrites {
    /// A random number that changes when the node restarts.
    pub run_id: u64,
    pub count: u64,
}

/// The writes at each member, or `None` if the member has not answered.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterWrites(pub BTreeMap<u64, Option<NodeWrites>>);

#[derive(Debug, Serialize, Deserialize)]
pub struct ConnectionNames(pub Vec<String>);

impl Wire for ConnectionNames {}
impl Wire for NodeWrites {}
impl Wire for ClusterWrites {}

/// A name for one connection of an import.
pub fn new_import_name() -> String {
    // The keys of this hasher come from the operating system's source of random numbers.
    let number = RandomState::new().hash_one(IMPORT_NAME_PREFIX);
    format!("{IMPORT_NAME_PREFIX}{number:016x}")
}

/// Whether a command with this first word counts as a write.
pub fn is_counted(name: &[u8]) -> bool {
    DATA_COMMANDS
        .find(name)
        .is_some_and(|row| row.has(Flag::Write) || INDIRECT_WRITES.contains(&row.name))
}

/// Whether a call on the client address is a clerk's request with a write.
pub(super) fn is_clerk_write(method: &str, args: &[u8]) -> bool {
    method == KV_REQUEST.name
        && codec::decode::<KvCall>(args).is_ok_and(|call| !call.request.ops.iter().all(Op::is_read))
}

/// Serves the methods named `Writes.…`.
pub(crate) struct WriteCounter {
    front: Arc<FrontEnd>,
    /// The replica of the first group, which every node has.
    raft: Raft,
    run_id: u64,
    clerk_writes: AtomicU64,
    /// Whether the write count has ever been requested. Until then, the requests of clerks (Rust clients that use RPC
    /// instead of RESP) are not counted, which saves decoding them.
    is_wanted: AtomicBool,
}

impl WriteCounter {
    pub(crate) fn new(front: Arc<FrontEnd>, raft: Raft) -> Self {
        Self {
            front,
            raft,
            run_id: fastrand::u64(..),
            clerk_writes: 0.into(),
            is_wanted: false.into(),
        }
    }

    /// Counts a call on the client address, if it is a clerk's write.
    pub(super) fn note_call(&self, method: &str, args: &[u8]) {
        if self.is_wanted.load(Ordering::Relaxed) && is_clerk_write(method, args) {
            self.clerk_writes.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn own(&self) -> NodeWrites {
        self.is_wanted.store(true, Ordering::Relaxed);
        let is_write = |name: &str| is_counted(name.split('|').next().unwrap_or(name).as_bytes());
        let writes = self.front.call_counts().filter(|(name, _)| is_write(name));
        let command_calls: u64 = writes.map(|(_, calls)| calls).sum();
        NodeWrites {
            run_id: self.run_id,
            count: command_calls
                + self.clerk_writes.load(Ordering::Relaxed)
                + self.front.writes_of_gateways(),
        }
    }

    fn close(&self, args: &[u8]) -> Option<Vec<u8>> {
        let ConnectionNames(names) = codec::decode(args).ok()?;
        let is_wanted =
            |name: &str| name.starts_with(IMPORT_NAME_PREFIX) && names.iter().any(|it| it == name);
        codec::encode(&ConnectionNames(self.front.disconnect_named(is_wanted))).ok()
    }

    fn gather(&self, reply: Completion) {
        let peers = self.raft.ends();
        let mut members: BTreeMap<_, _> = peers.keys().map(|peer| (peer.node().0, None)).collect();
        members.insert(self.raft.status().id.node().0, Some(self.own()));
        ask_all(&peers, NODE_WRITES, &Ask, move |answers: BTreeMap<u64, NodeWrites>| {
            members.extend(answers.into_iter().map(|(node, writes)| (node, Some(writes))));
            reply.complete(codec::encode(&ClusterWrites(members)).ok());
        });
    }
}

impl Service for WriteCounter {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == CLUSTER_WRITES.name {
            self.gather(reply);
        } else if method == NODE_WRITES.name {
            reply.complete(codec::encode(&self.own()).ok());
        } else if method == CLOSE_CONNECTIONS.name {
            reply.complete(self.close(args));
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }
}
