//! Starts groups and controllers for tests: three members each, over TCP and on disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::{Cluster, PeerId, ReplicatedOptions};
use oarlock_rpc::tcp::{EndOptions, Identity, Listener, ServerOptions, TcpEnd, TcpServer};
use oarlock_rpc::{End, Router};
use oarlock_shards::{Connect, Controller, ControllerServer, Group, GroupId, GroupServer, SLOTS};
use oarlock_storage::{DiskOptions, DiskPersister, Persister};

/// How long a test waits for anything before it fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

const MEMBERS: usize = 3;
/// The cluster id of the controller. Each group uses its own number as its cluster id, so this value is higher than any
/// group's number.
const CONTROLLER_CLUSTER_ID: u64 = 100;

pub(crate) fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

fn connect(options: EndOptions) -> Arc<dyn End> {
    Arc::new(TcpEnd::connect(options).unwrap())
}

/// The members of a group or of the controller. Their ids count from 1.
pub(crate) struct Members<S> {
    pub(crate) addresses: Vec<String>,
    running: Vec<(TcpServer, S)>,
}

impl<S> Members<S> {
    /// Starts the members in subdirectories of `dir`. `open` starts one, and returns its services.
    fn start(
        dir: &Path,
        cluster_id: u64,
        open: impl Fn(PeerId, Cluster, Box<dyn Persister>) -> (Router, S),
    ) -> Self {
        let listeners = [(); MEMBERS].map(|()| Listener::bind("127.0.0.1:0").unwrap());
        let addresses: Vec<_> =
            listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();

        let mut running = Vec::new();
        for (node_id, listener) in (1..).zip(listeners) {
            let me = PeerId(node_id);
            let identity = Identity { cluster_id, node_id };
            let peers = (1..)
                .zip(&addresses)
                .filter(|(id, _)| *id != node_id)
                .map(|(id, address)| (PeerId(id), connect(EndOptions::peer(address, identity, id))))
                .collect();

            let member_dir = dir.join(format!("{cluster_id}-{node_id}"));
            let disk = DiskPersister::open(&member_dir, DiskOptions::new(node_id)).unwrap();
            let (services, server) = open(me, Cluster::of(me, peers), Box::new(disk));

            let services = Arc::new(services);
            let options =
                ServerOptions::new(identity).serve_peers(services.clone()).serve_clients(services);
            running.push((TcpServer::listen(listener, options).unwrap(), server));
        }
        Self { addresses, running }
    }

    pub(crate) fn server(&self, id: PeerId) -> &S {
        let (_, server) = &self.running[id.0 as usize - 1];
        server
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &S> {
        self.running.iter().map(|(_, server)| server)
    }

    /// A new client's end to each member.
    pub(crate) fn ends(&self) -> Vec<Arc<dyn End>> {
        self.addresses.iter().map(|address| connect(EndOptions::client(address))).collect()
    }
}

/// Starts group `id`, or restarts it from `dir`. `new_group` is a constructor of [`Group`].
pub(crate) fn start_group(
    dir: &Path,
    id: u64,
    new_group: fn(GroupId) -> Group,
) -> Members<GroupServer> {
    Members::start(dir, id, |me, cluster, disk| {
        let group = new_group(GroupId(id));
        let options = ReplicatedOptions::default();
        let server = GroupServer::open(me, cluster, disk, group, options).unwrap();
        (server.services(), server)
    })
}

/// Starts a controller that has one shard for each slot.
pub(crate) fn start_controller(dir: &Path, connect: &Connect) -> Members<ControllerServer> {
    Members::start(dir, CONTROLLER_CLUSTER_ID, |me, cluster, disk| {
        let state = Controller::new(SLOTS).unwrap();
        let options = ReplicatedOptions::default();
        let server =
            ControllerServer::open(me, cluster, disk, state, options, connect.clone()).unwrap();
        (server.services(), server)
    })
}

/// A [`Connect`] that knows the members of `groups`. All its users share one end to each member.
pub(crate) fn connect_to(groups: &[Members<GroupServer>]) -> Connect {
    let mut ends = BTreeMap::new();
    for group in groups {
        ends.extend(group.addresses.iter().cloned().zip(group.ends()));
    }
    Arc::new(move |_, address| ends.get(address).cloned())
}
