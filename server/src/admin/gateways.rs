//! Decides whether a gateway may connect to the client address. It then gets the service for gateways, and no other.

use std::collections::BTreeMap;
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

/// A gateway opens its second connection only when it needs the bulk lane, and must not be refused then.
const CONNECTIONS_PER_GATEWAY: usize = 2;

/// The id of a connection's gateway, and its service, which ends with the connection.
type Connection = (Option<u64>, Weak<dyn Service>);

pub(crate) struct GatewayGate {
    cluster_id: u64,
    front: Arc<FrontEnd>,
    groups: Arc<ShardedNode>,
    connections: Mutex<Vec<Connection>>,
}

impl GatewayGate {
    pub(crate) fn new(cluster_id: u64, front: Arc<FrontEnd>, groups: Arc<ShardedNode>) -> Self {
        Self { cluster_id, front, groups, connections: Mutex::default() }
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
        let reply_bytes_max =
            caller.gateway_details.and_then(|it| it.reply_bytes_max.try_into().ok());
        let service = self.groups.to_gateway(link, self.cluster_id, reply_bytes_max);
        if is_guest {
            return Ok(Admission::as_guest_to(service));
        }

        // A gateway of 0.4.0 has no id, so each of its connections is admitted by itself.
        let id = caller.gateway_details.map(|it| it.id);
        let mut connections = self.connections.lock();
        connections.retain(|(_, service)| service.strong_count() > 0);
        let ids = || connections.iter().map(|(id, _)| *id);
        let taken = places_of(ids());
        let needed = places_of(ids().chain([id]));
        if needed > taken && needed > connections_max - connections_max.div_ceil(TOOLS_DIVISOR) {
            return Err(Denial::new(format!(
                "this node has {taken} connections of gateways, and takes no more; raise its ulimit -n, and its \
                 ulimit -d if it has one"
            )));
        }
        connections.push((id, Arc::downgrade(&service)));
        let bytes_max = ServiceRequest::call_bytes_max(self.groups.store().size_limits());
        Ok(Admission::to(service).with_calls_of(bytes_max).with_meter(self.front.gateway_meter()))
    }
}

/// The number of connections that are open or reserved, given the gateway id of each open one.
fn places_of(ids: impl Iterator<Item = Option<u64>>) -> usize {
    let mut counts = BTreeMap::new();
    ids.for_each(|id| *counts.entry(id).or_insert(0) += 1);
    let places = |(id, count): (Option<u64>, usize)| {
        if id.is_some() { count.max(CONNECTIONS_PER_GATEWAY) } else { count }
    };
    counts.into_iter().map(places).sum()
}
