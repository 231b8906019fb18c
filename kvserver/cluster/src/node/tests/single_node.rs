//! A running cluster of one node, for the tests that need leaders and a router.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::after;
use oarlock_kvserver::{KvOptions, Op};
use oarlock_raft::{Cluster, PeerId};
use oarlock_storage::{DiskOptions, MemoryPersister};
use tempfile::TempDir;

use crate::controller::cluster::GroupChange;
use crate::node::host::PlacementOptions;
use crate::node::local_groups::LocalGroups;
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::node::server::ShardedNode;
use crate::replicas::desired::PLACED_BY_CONTROLLER;

/// How long a test waits for what is sure to happen.
pub(in crate::node) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(in crate::node) struct SingleNode {
    pub(in crate::node) node: ShardedNode,
    _dir: TempDir,
}

impl SingleNode {
    /// A node whose only group has a leader, and is at the highest level.
    pub(in crate::node) fn with_one_group() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::of(PeerId(1), BTreeMap::new());
        let persister = Box::new(MemoryPersister::new());
        let options = KvOptions { request_timeout: WAIT_TIMEOUT, ..KvOptions::default() };
        let disk = DiskOptions::new(1);
        let placement = PlacementOptions::default();
        let node = ShardedNode::open(cluster, persister, options, dir.path(), disk, placement);

        let node = node.unwrap();
        node.first().client().execute(vec![Op::Index]).unwrap();
        Self { node, _dir: dir }
    }

    /// A node whose second group has got its half of the slots.
    pub(in crate::node) fn with_two_groups() -> Self {
        Self::with_additional_groups(1)
    }

    /// A node that has added `count` groups, and has divided the slots among all its groups.
    pub(in crate::node) fn with_additional_groups(count: u16) -> Self {
        let single = Self::with_one_group();
        let members = vec![PLACED_BY_CONTROLLER.to_owned()];
        let add = ShardCommand::Change { settled: 1, change: GroupChange::Add(count), members };
        let output = single.groups().clients.ask_controller(&add);
        assert_matches!(output, Ok(ShardOutput::Placement(_)));

        let deadline = Instant::now() + WAIT_TIMEOUT;
        while single.node.is_moving() {
            assert!(Instant::now() < deadline, "the slots are still moving");
            after(Duration::from_millis(10)).recv().unwrap();
        }
        single
    }

    pub(in crate::node) fn groups(&self) -> &Arc<LocalGroups> {
        &self.node.groups
    }
}
