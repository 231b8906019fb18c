//! A test cluster of three nodes. Their periodic tasks, the supervisor and the client updater, have no threads, so a
//! test runs their steps explicitly. A call between the nodes runs on the caller's thread, so a round of polls is
//! complete when its step returns.
#![expect(clippy::disallowed_methods, reason = "these tests wait for Raft in real time")]

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crossbeam_channel::{Receiver, bounded};
use oarlock_kvserver::{KV_STATUS, KvOptions, KvServer};
use oarlock_raft::{Cluster, PeerId};
use oarlock_rpc::{Completion, End, Method, Router, Service};
use oarlock_storage::{DiskOptions, MemoryPersister};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::config::{FIRST, GroupId};
use crate::controller::cluster::GroupChange;
use crate::node::client_updater::ClientUpdater;
use crate::node::host::{Host, PlacementOptions};
use crate::node::links::{Links, MemberService};
use crate::node::local_groups::LocalGroups;
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::node::report_collector::{ReportCollector, ReportService};
use crate::node::shard_state::GroupShardState;
use crate::node::supervisor::directories::group_dir;
use crate::node::supervisor::hosting::{Alarm, Hosting, ReplicaFactory};
use crate::node::supervisor::leading;
use crate::node::view::SharedView;
use crate::replicas::desired::PLACED_BY_CONTROLLER;

pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The group that the first change adds.
pub(super) const SECOND: GroupId = GroupId(2);

const REPORT: &str = "Census.Report";

/// How the test network treats the polls for a node's status and for its report on its replicas. All other calls are
/// delivered.
#[derive(Clone, Copy, Default)]
pub(super) enum Questions {
    #[default]
    Arrive,
    /// As between two connection attempts: only inquiries arrive.
    FindLinkPaused,
    /// The polls for the node's report on its replicas fail, as if they had been sent just before the node started.
    FailForReports,
    Fail,
    /// The polls neither succeed nor fail.
    Hang,
}

/// The simulated connection to one node.
#[derive(Default)]
pub(super) struct Wire {
    services: Mutex<Option<Arc<Router>>>,
    pub(super) questions: Mutex<Questions>,
    pub(super) hanging: Mutex<Vec<Completion>>,
    /// How many calls of further groups have taken the bulk connection.
    pub(super) bulk_calls: AtomicUsize,
}

impl Wire {
    fn carry(&self, method: Method, args: &[u8], done: Completion, is_inquiry: bool) {
        if method == Method::bulk("Member.Call") {
            self.bulk_calls.fetch_add(1, Ordering::SeqCst);
        }

        let is_question = [REPORT, KV_STATUS.name].contains(&method.name);
        let questions = *self.questions.lock();
        match questions {
            _ if !is_question => {}
            Questions::FindLinkPaused if !is_inquiry => return,
            Questions::FailForReports if method.name == REPORT => return,
            Questions::Fail => return,
            Questions::Hang => return self.hanging.lock().push(done),
            _ => {}
        }

        let services = self.services.lock().clone();
        if let Some(services) = services {
            services.handle(method.name, args, done).unwrap();
        }
    }
}

impl End for Wire {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        self.carry(method, &args, done, false);
    }

    fn start_inquiry(&self, method: Method, args: Vec<u8>, done: Completion) {
        self.carry(method, &args, done, true);
    }
}

pub(super) struct Node {
    pub(super) groups: Arc<LocalGroups>,
    pub(super) wire: Arc<Wire>,
    pub(super) hosting: Hosting,
    pub(super) alarm: Arc<Alarm>,
    pub(super) failures: Receiver<String>,
    client_updater: ClientUpdater,
    dir: PathBuf,
}

impl Node {
    fn start(me: PeerId, wires: &BTreeMap<PeerId, Arc<Wire>>, dir: PathBuf) -> Self {
        let ends = wires.iter().map(|(id, wire)| (*id, Arc::clone(wire) as Arc<dyn End>));
        let Cluster { initial, connect } = Cluster::of(me, ends.collect());
        let links = Links::new(connect);
        let cluster = Cluster { initial, connect: links.clone() };

        let view = SharedView::unwatched();
        let options = KvOptions { request_timeout: WAIT_TIMEOUT, ..KvOptions::default() };
        let role = oarlock_kvserver::sharding::GroupRole {
            shard_state: Some(GroupShardState::new(FIRST, Arc::clone(&view))),
            ..Default::default()
        };
        let persister = Box::new(MemoryPersister::new());
        let first = KvServer::open_group(me, cluster, persister, options.clone(), role).unwrap();
        let host = Host::new(PlacementOptions::default(), dir.clone());
        host.set_current();
        let groups = Arc::new(LocalGroups::new(me, host, first, view));

        let members = Arc::new(MemberService { groups: Arc::clone(&groups) });
        let reports = Arc::new(ReportService { groups: Arc::clone(&groups) });
        let services = groups.first.services().with("Member", members).with("Census", reports);
        let wire = Arc::clone(&wires[&me]);
        *wire.services.lock() = Some(Arc::new(services));

        fs::create_dir(&dir).unwrap();
        let (reasons, failures) = bounded(1);
        let alarm = Arc::new(Alarm { reasons, is_lasting: false.into() });
        let client_updater = ClientUpdater::new(Arc::clone(&groups), Arc::clone(&links));
        let disk = DiskOptions { segment_bytes: 1 << 20, ..DiskOptions::new(me.0) };
        let factory = ReplicaFactory { links, dir: dir.clone(), disk, options };
        let hosting = Hosting::new(Arc::clone(&groups), factory, Arc::clone(&alarm));
        Self { groups, wire, hosting, alarm, failures, client_updater, dir }
    }

    /// One round of the report collector and the client updater.
    pub(super) fn update_clients(&mut self) {
        ReportCollector::new(Arc::clone(&self.groups))
            .ask_all(&self.groups.first.heartbeat().full_beat());
        self.client_updater.update_groups(&self.groups.view.get());
    }

    /// One round of the supervisor, without moves of slots.
    pub(super) fn supervise(&mut self) {
        self.hosting.report_failed_replicas();
        self.hosting.reconcile_replicas();
        leading::lead(&self.groups);
    }

    pub(super) fn dir_of(&self, group: GroupId) -> PathBuf {
        group_dir(&self.dir, group)
    }

    /// Whether the observed placement at this node has a valid report of `node`.
    pub(super) fn hears(&self, node: u64) -> bool {
        self.groups.observed.lock().report(PeerId(node), Instant::now()).is_some()
    }
}

pub(super) struct Nodes {
    all: Vec<Node>,
    _dir: TempDir,
}

impl Nodes {
    /// Starts the nodes 1 to 3, and waits until they are at level 2.
    pub(super) fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let wires: BTreeMap<_, _> = (1..=3).map(|id| (PeerId(id), Arc::default())).collect();
        let start = |id: &PeerId| Node::start(*id, &wires, dir.path().join(id.0.to_string()));
        let mut nodes = Self { all: wires.keys().map(start).collect(), _dir: dir };
        nodes.wait_until("the raise", |nodes| {
            nodes.all.iter().all(|it| it.groups.first.level() == oarlock_kvserver::Level::HIGHEST)
        });
        nodes
    }

    /// Starts the nodes, and gives [`SECOND`] this many `replicas`.
    pub(super) fn with_second_group(replicas: u8) -> Self {
        let mut nodes = Self::start();
        nodes.want_second_group(replicas);
        nodes.run_until("the group is open", |nodes| {
            let knows = |node: &Node| {
                node.groups.view.get().is_open(SECOND) && node.groups.leader(SECOND).is_some()
            };
            nodes.all.iter().all(knows)
        });
        nodes
    }

    /// Asks the controller for [`SECOND`], and waits until all nodes know that.
    pub(super) fn want_second_group(&mut self, replicas: u8) {
        let change = GroupChange::Replicas(Some(replicas));
        let members = vec![PLACED_BY_CONTROLLER.to_owned()];
        let command = ShardCommand::Change { settled: 1, change, members };
        let output = self.node(1).groups.clients.ask_controller(&command);
        assert_matches!(output, Ok(ShardOutput::Placement(_)));
        self.wait_until("all know of the group", |nodes| {
            nodes.all.iter().all(|it| it.groups.view.is_sharded())
        });
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        &mut self.all[id as usize - 1]
    }

    /// The nodes that have a directory of [`SECOND`].
    pub(super) fn holders(&self) -> BTreeSet<u64> {
        let holders = self.all.iter().filter(|node| node.dir_of(SECOND).is_dir());
        holders.map(|node| node.groups.me.0).collect()
    }

    /// Takes the steps of all client updaters and supervisors, until `holds`.
    #[track_caller]
    pub(super) fn run_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        self.wait_until(what, |nodes| {
            for node in &mut nodes.all {
                node.update_clients();
                node.supervise();
            }
            holds(nodes)
        });
    }

    /// Waits for what Raft does by itself.
    #[track_caller]
    pub(super) fn wait_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds(self) {
            assert!(Instant::now() < deadline, "{what}: not within {WAIT_TIMEOUT:?}");
            thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for Node { groups, wire, .. } in &self.all {
            groups.first.kill();
            groups.other_servers().iter().for_each(KvServer::kill);
            let services = wire.services.lock().take();
            drop(services);
        }
    }
}
