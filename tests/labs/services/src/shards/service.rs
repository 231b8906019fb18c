//! Runs the servers of the replica groups, and those of the *root*, which stores the shard
//! configurations. Also converts keys and configurations between the labs' form and Oarlock's.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use oarlock_kvserver::key_slot;
use oarlock_lab::harness::{Origin, Overheard, Peer, Platform, ShardServers};
use oarlock_lab::{Groups, SHARDS, shard_of};
use oarlock_raft::PeerId;
use oarlock_rpc::Service;
use oarlock_shards::{Change, Config, Connect, Controller, ControllerServer, Group, GroupId};
use parking_lot::Mutex;

use super::interceptor::{Interceptor, Party};
use crate::client_ends::ClientEnds;
use crate::group_member::{GroupMember, members, options};
use oarlock_lab_harness::{Boot, Testbed, WAIT_TIMEOUT, wait_for};

/// What the servers and the clients of one test share.
pub(crate) struct ShardService {
    pub(super) testbed: Arc<Testbed>,
    /// The deadline of all calls, which is shortly before the watchdog aborts the test.
    pub(super) deadline: Instant,
    pub(crate) interceptor: Arc<Interceptor>,
    /// For each shard, a hash tag whose slot lies in that shard.
    tags: Vec<String>,
    /// All servers that each group has ever had. The reference to a server that has crashed can no
    /// longer be upgraded.
    members: Mutex<BTreeMap<u64, Vec<Weak<GroupMember>>>>,
}

impl ShardService {
    /// A service on a new [`Testbed`], of which no server runs yet.
    pub(crate) fn new() -> Arc<Self> {
        let testbed = Testbed::new();
        let config = first_config();
        let tag_in = |shard| {
            let mut tags = (0..1000).map(|number| format!("{{{number}}}"));
            tags.find(|tag| config.shard_of(key_slot(tag.as_bytes())) == shard).unwrap()
        };
        Arc::new(Self {
            deadline: Instant::now() + WAIT_TIMEOUT,
            interceptor: Interceptor::new(&testbed.network),
            tags: (0..config.shards()).map(tag_in).collect(),
            members: Mutex::default(),
            testbed,
        })
    }

    /// Polls until `poll` returns a value. `what` names that value in the failure message.
    #[track_caller]
    pub(crate) fn wait_for<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        wait_for(what, self.deadline, poll)
    }

    /// The size in bytes that a snapshot of `group` would have now, if its leader answers.
    pub(crate) fn state_size(&self, group: u64) -> Option<usize> {
        let members = self.members.lock()[&group].clone();
        members.iter().find_map(|member| member.upgrade()?.state_size())
    }

    /// Prefixes `key` with a hash tag, so that Oarlock puts the key into the same shard as the
    /// labs' own mapping does.
    pub(super) fn tagged(&self, key: &str) -> String {
        format!("{}{key}", self.tags[shard_of(key)])
    }

    /// Returns the function with which the client `party` creates its ends. The ends work until
    /// that function is dropped.
    pub(super) fn connect(&self, party: Party) -> Connect {
        self.interceptor.connect(party, ClientEnds::new(&self.testbed.network))
    }
}

/// The service that the root's servers run.
#[derive(Clone, Copy)]
pub(super) enum Root {
    /// The replicated controller of 2022.
    Controller,
    /// The store in which the controllers of 2025 keep their state.
    Store,
}

pub(super) struct OarlockServers {
    pub(super) service: Arc<ShardService>,
    pub(super) root: Root,
}

impl OarlockServers {
    fn start_controller(&self, origin: &Origin<'_>, maxraftstate: Option<u64>) -> ControllerMember {
        self.service.testbed.boot(origin, |Boot { ends, persister, seed, .. }| {
            let me = PeerId(origin.server as u64);
            let machine = Controller::new(first_config().shards()).unwrap();
            let options = options(origin, maxraftstate, seed);
            let connect = self.service.connect(Party::Controller(origin.server));
            let members = members(origin, ends);
            let server = ControllerServer::open(me, members, persister, machine, options, connect)
                .unwrap_or_else(|error| panic!("S{me} does not start: {error}"));
            let services = Arc::new(server.services()) as Arc<dyn Service>;
            (ControllerMember(server), services)
        })
    }
}

impl ShardServers for OarlockServers {
    fn platform(&self) -> Arc<dyn Platform> {
        Arc::clone(&self.service.testbed) as _
    }

    fn start_root(&self, origin: &Origin<'_>, maxraftstate: Option<u64>) -> Arc<dyn Peer> {
        match self.root {
            Root::Controller => Arc::new(self.start_controller(origin, maxraftstate)),
            Root::Store => {
                let store = Group::standalone(GroupId(0));
                Arc::new(GroupMember::start(&self.service.testbed, origin, store, maxraftstate))
            }
        }
    }

    fn start_member(
        &self,
        origin: &Origin<'_>,
        group: u64,
        maxraftstate: Option<u64>,
    ) -> Arc<dyn Peer> {
        let state = Group::new(GroupId(group));
        let member =
            Arc::new(GroupMember::start(&self.service.testbed, origin, state, maxraftstate));
        self.service.members.lock().entry(group).or_default().push(Arc::downgrade(&member));
        member
    }

    fn overhear(&self, meanwhile: Box<dyn FnOnce() + '_>) -> Vec<Overheard> {
        self.service.interceptor.overhear(meanwhile)
    }

    fn sends_steps_to_groups(&self) -> bool {
        true
    }
}

struct ControllerMember(ControllerServer);

impl Peer for ControllerMember {
    fn kill(&self) {
        self.0.kill();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.replicated().status())
    }
}

/// Configuration 0, with the labs' number of shards.
pub(super) fn first_config() -> Config {
    Config::new(SHARDS as u16).unwrap()
}

/// `config` as the suites know it.
pub(super) fn lab_config(config: &Config) -> oarlock_lab::Config {
    assert_eq!(usize::from(config.shards()), SHARDS);
    oarlock_lab::Config {
        num: config.num(),
        owners: std::array::from_fn(|shard| config.owner(shard as u16).map_or(0, |group| group.0)),
        groups: config.groups().iter().map(|(group, servers)| (group.0, servers.clone())).collect(),
    }
}

/// The change by which `groups` join.
pub(super) fn joining(groups: Groups) -> Change {
    Change::Join(groups.into_iter().map(|(group, servers)| (GroupId(group), servers)).collect())
}

/// The change by which `groups` leave.
pub(super) fn leaving(groups: &[u64]) -> Change {
    Change::Leave(groups.iter().copied().map(GroupId).collect())
}
