//! Runs the servers of a sharded service, for both lab 4 and lab 5, and captures their requests.

use std::sync::Arc;

use super::platform::Simulated;
use crate::harness::{Origin, Overheard, Peer, Platform, ShardServers};
use crate::net::{Request, deliver_again};
use crate::shards::GroupId;

/// The servers' code, and the platform that it runs on.
pub(super) struct Programs {
    pub(super) simulated: Arc<Simulated>,
    pub(super) start_root: fn(&Simulated, &Origin<'_>) -> Arc<dyn Peer>,
    /// Starts a server of a group, with the given `maxraftstate`.
    pub(super) start_member: fn(&Simulated, &Origin<'_>, GroupId, Option<u64>) -> Arc<dyn Peer>,
}

impl ShardServers for Programs {
    fn platform(&self) -> Arc<dyn Platform> {
        Arc::clone(&self.simulated) as _
    }

    /// The course's controller and store take no snapshots.
    fn start_root(&self, origin: &Origin<'_>, _maxraftstate: Option<u64>) -> Arc<dyn Peer> {
        (self.start_root)(&self.simulated, origin)
    }

    fn start_member(
        &self,
        origin: &Origin<'_>,
        group: GroupId,
        maxraftstate: Option<u64>,
    ) -> Arc<dyn Peer> {
        (self.start_member)(&self.simulated, origin, group, maxraftstate)
    }

    fn overhear(&self, meanwhile: Box<dyn FnOnce() + '_>) -> Vec<Overheard> {
        let repeatable = |request: Request| {
            let network = Arc::clone(&self.simulated.network);
            let Request { from, to, .. } = request;
            let deliver = move |to| deliver_again(&network, request.redirected(to));
            Overheard { from, to, deliver: Arc::new(deliver) }
        };
        self.simulated.network.overhear(meanwhile).into_iter().map(repeatable).collect()
    }
}
