//! One server of a group of `oarlock-shards`, with the labs' options.

use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::KvOptions;
use oarlock_lab::harness::{KvPeer, Origin, Peer};
use oarlock_raft::{Cluster, PeerId, ReplicatedOptions, StateMachine as _};
use oarlock_rpc::{End, Service};
use oarlock_shards::{Group, GroupServer};

use oarlock_lab_harness::{Boot, Testbed, WAIT_TIMEOUT};

pub(crate) struct GroupMember(GroupServer);

impl GroupMember {
    /// Starts a server from its persisted state, and puts it on the network.
    pub(super) fn start(
        testbed: &Testbed,
        origin: &Origin<'_>,
        group: Group,
        maxraftstate: Option<u64>,
    ) -> Self {
        testbed.boot(origin, |Boot { ends, persister, seed, .. }| {
            let me = PeerId(origin.server as u64);
            let options = options(origin, maxraftstate, seed);
            let server = GroupServer::open(me, members(origin, ends), persister, group, options)
                .unwrap_or_else(|error| panic!("S{me} does not start: {error}"));
            let services = Arc::new(server.services()) as Arc<dyn Service>;
            (Self(server), services)
        })
    }

    /// The size in bytes that a snapshot of the group would have now, if this server leads it.
    pub(super) fn state_size(&self) -> Option<usize> {
        self.leading_term()?;
        self.0.replicated().read(|state| state.snapshot().len()).ok()
    }
}

impl KvPeer for GroupMember {
    fn leading_term(&self) -> Option<u64> {
        let (term, leads) = self.0.replicated().raft().get_state();
        leads.then_some(term)
    }
}

impl Peer for GroupMember {
    fn kill(&self) {
        self.0.kill();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.replicated().status())
    }
}

/// The members of a server's cluster. The id of each is its number in the network.
pub(super) fn members(origin: &Origin<'_>, ends: Vec<Arc<dyn End>>) -> Cluster {
    let first = (origin.server - origin.me) as u64;
    Cluster::of(PeerId(origin.server as u64), (first..).map(PeerId).zip(ends).collect())
}

pub(super) fn options(
    origin: &Origin<'_>,
    maxraftstate: Option<u64>,
    seed: u64,
) -> ReplicatedOptions {
    let KvOptions { mut raft, snapshot_log_bytes, snapshot_log_bytes_max, .. } =
        KvOptions::lab(maxraftstate);
    raft.seed = seed;
    if origin.ends.len() == 1 {
        // Lingering saves messages to followers, and a single server has none.
        raft.linger = Duration::ZERO;
    }
    ReplicatedOptions { raft, snapshot_log_bytes, snapshot_log_bytes_max, timeout: WAIT_TIMEOUT }
}
