//! Decides whether a gateway may connect to the client address. It then gets the service for gateways, and no other.

use std::sync::{Arc, Weak};

use oarlock_kvserver::resp::gateway::GatewayLink;
use oarlock_kvserver::resp::{FrontEnd, NotAllowed, Visitor};
use oarlock_kvserver::sharding::ServiceRequest;
use oarlock_rpc::tcp::{Admission, Caller};
use oarlock_rpc::{Denial, Service};
use oarlock_shards::node::ShardedNode;
use parking_lot::Mutex;

use super::gate::{claim_of, explain};

/// Gateways leave this fraction of the connections to the tools, so that `oarlock status` always answers.
const TOOLS_DIVISOR: usize = 8;

pub(crate) struct GatewayGate {
    cluster_id: u64,
    front: Arc<FrontEnd>,
    groups: Arc<ShardedNode>,
    /// The service of each connection, which ends with it.
    services: Mutex<Vec<Weak<dyn Service>>>,
}

impl GatewayGate {
    pub(crate) fn new(cluster_id: u64, front: Arc<FrontEnd>, groups: Arc<ShardedNode>) -> Self {
        Self { cluster_id, front, groups, services: Mutex::default() }
    }

    /// Admits `caller`, at a node that takes `connections_max` connections of gateways and tools together.
    pub(crate) fn admit(
        &self,
        caller: &Caller,
        connections_max: usize,
    ) -> Result<Admission, Denial> {
        let visitor =
            Visitor::new(Arc::clone(&self.front), claim_of(caller), caller.address.to_string());
        let is_guest = match visitor.check_login() {
            Ok(()) => false,
            Err(NotAllowed::UsersUnknown) => self.front.needs_password(),
            Err(refusal) => return Err(explain(&refusal)),
        };

        let link = GatewayLink::new(Arc::clone(&self.front), claim_of(caller), caller.address);
        let service = self.groups.to_gateway(link, self.cluster_id);
        if is_guest {
            return Ok(Admission::as_guest_to(service));
        }

        let mut services = self.services.lock();
        services.retain(|service| service.strong_count() > 0);
        if services.len() >= connections_max - connections_max.div_ceil(TOOLS_DIVISOR) {
            return Err(Denial::new(format!(
                "this node has {} connections of gateways, and takes no more; raise its ulimit -n, and its \
                 ulimit -d if it has one",
                services.len()
            )));
        }
        services.push(Arc::downgrade(&service));
        let bytes_max = ServiceRequest::call_bytes_max(self.groups.store().size_limits());
        Ok(Admission::to(service).with_calls_of(bytes_max))
    }
}
