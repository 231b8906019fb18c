//! Gives a cluster several groups, and asks where their leaders are.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use oarlock_rpc::{End as _, codec};
use oarlock_shards::node::{GROUPS_CALL, GroupChange, GroupsCall, GroupsReply, Report};
use oarlock_shards::{Error, SLOTS};

use super::nodes::Nodes;
use super::system::System;

/// How long slots may take to move, and leaders to spread.
const SETTLED_WITHIN: Duration = Duration::from_secs(120);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Starts `size` nodes whose slots are divided among `count` groups. Each group has `replicas`
/// replicas; with `None`, it has a replica on every node.
pub(crate) fn start(size: usize, count: u16, replicas: Option<u8>, dir: &Path) -> Nodes {
    let nodes = Nodes::start(System::Oarlock, size, dir);
    if let Some(replicas) = replicas {
        nodes.operate(&["group", "replicas", &replicas.to_string()]);
    }

    let groups = Groups::fetch(&nodes);
    if count > 1 {
        // Add all groups in one change, so that each slot migrates only once. `oarlock group`
        // cannot do that, so make the RPC directly.
        let settled = groups.report().settled;
        let add = GroupsCall(Some((settled, GroupChange::Add(count - 1))));
        groups.call(&add).expect("the groups are added");
    }
    groups.wait_until_even(size, count.into());
    nodes
}

/// A connection to the first node.
pub(crate) struct Groups(TcpEnd);

impl Groups {
    pub(crate) fn fetch(nodes: &Nodes) -> Self {
        Self(TcpEnd::connect(EndOptions::client(nodes.addr(0))).expect("the address is valid"))
    }

    /// The state of the groups. Waits for an election if need be.
    pub(crate) fn report(&self) -> Report {
        let deadline = Instant::now() + SETTLED_WITHIN;
        loop {
            match self.call(&GroupsCall(None)) {
                Err(Error::NotExecuted) if Instant::now() < deadline => thread::sleep(POLL_EVERY),
                report => return report.expect("the first group has a leader"),
            }
        }
    }

    fn call(&self, call: &GroupsCall) -> Result<Report, Error> {
        let request = codec::encode(call).expect("the request can be encoded");
        let reply = self.0.call(GROUPS_CALL, request).wait().expect("the node answers");
        let GroupsReply(report) = codec::decode(&reply).expect("the reply can be decoded");
        report
    }

    /// For each slot, the index of the node that leads its group.
    pub(crate) fn leaders_of_slots(&self) -> Vec<usize> {
        let mut leaders = vec![0; SLOTS.into()];
        for group in self.report().groups {
            for slot in group.slots.into_iter().flatten() {
                let leader = group.leader.expect("every group has a leader");
                leaders[usize::from(slot)] = leader.0 as usize - 1;
            }
        }
        leaders
    }

    /// Waits until all `count` groups own their slots, and the groups' leaders are spread evenly
    /// over the `size` nodes.
    fn wait_until_even(&self, size: usize, count: usize) {
        let deadline = Instant::now() + SETTLED_WITHIN;
        loop {
            let report = self.report();
            let with_slots = report.groups.iter().filter(|group| !group.slots.is_empty());
            let leaders: Vec<_> = with_slots.filter_map(|group| group.leader).collect();
            let led_by = |node| leaders.iter().filter(|leader| *leader == node).count();
            let is_even = leaders.iter().all(|node| led_by(node) <= count.div_ceil(size));
            if report.moving.is_none() && leaders.len() == count && is_even {
                return;
            }
            assert!(Instant::now() < deadline, "the groups do not settle: {report:?}");
            thread::sleep(POLL_EVERY);
        }
    }
}
