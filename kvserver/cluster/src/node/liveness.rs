//! Checks whether nodes are up right now, before a tool tells the operator that one is down.
//!
//! A tool must never advise removing a node that is running. A missing status report does not prove that a node is
//! down, so that advice requires a call that was sent for this purpose and has failed. Such a call is an *inquiry*.
//! Unlike other calls, an inquiry does not fail merely because there is no connection at that moment
//! (`rpc/src/tcp/client/link.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_kvserver::{KV_STATUS, NodeStatus};
use oarlock_raft::PeerId;
use oarlock_rpc::{Call, codec};

use super::local_groups::LocalGroups;

/// The result of a liveness check for one node.
pub(super) enum Liveness {
    Answers(Box<NodeStatus>),
    Silent,
    /// The node was not asked, because this node has no connection to it yet. That happens just after a new member was
    /// added, for example.
    NotAsked,
}

/// Requests the status of all `nodes` in parallel, and waits for at most `timeout`.
pub(super) fn check_liveness(
    groups: &LocalGroups,
    nodes: &BTreeSet<PeerId>,
    timeout: Duration,
) -> BTreeMap<PeerId, Liveness> {
    let deadline = Instant::now() + timeout;
    let ends = groups.first.replicated().raft().ends();
    let ask = |node: &PeerId| (*node, ends.get(node).map(|end| end.inquire(KV_STATUS, Vec::new())));
    let calls: Vec<(PeerId, Option<Call>)> = nodes.iter().map(ask).collect();

    let liveness = |node, call: Option<Call>| match call {
        _ if node == groups.me => Liveness::Answers(Box::new(groups.first.status())),
        None => Liveness::NotAsked,
        Some(call) => {
            let reply = call.wait_until(deadline).ok().flatten();
            let status = reply.and_then(|bytes| codec::decode(&bytes).ok());
            status.map_or(Liveness::Silent, |status| Liveness::Answers(Box::new(status)))
        }
    };
    calls.into_iter().map(|(node, call)| (node, liveness(node, call))).collect()
}
