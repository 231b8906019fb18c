//! Decides whether a gateway may connect to the client address. An admitted gateway can call only the gateway service,
//! and none of the methods for tools.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use oarlock_kvserver::resp::gateway::GatewayLink;
use oarlock_kvserver::resp::{FrontEnd, NotAllowed, Visitor};
use oarlock_kvserver::sharding::ServiceRequest;
use oarlock_rpc::tcp::{Admission, Caller, GatewayDetails};
use oarlock_rpc::{Denial, Service};
use oarlock_shards::node::ShardedNode;
use parking_lot::Mutex;

use super::gate::{claim_of, explain};

/// One in this many of the node's RPC connections is reserved for tools, so that gateways cannot use up all connections
/// and lock out `oarlock status`.
const TOOLS_DIVISOR: usize = 8;

/// A connection's gateway id, and its service. The service is dropped when the connection closes.
type Connection = (u64, Weak<dyn Service>);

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

    /// Decides whether to admit `caller`. `connections_max` is the node's limit for gateways and tools together.
    ///
    /// A gateway opens a second connection for bulk traffic, but only when it first has such traffic. An admitted
    /// gateway must not be refused at that point, so its second connection does not count against the limit.
    pub(crate) fn admit(
        &self,
        caller: &Caller,
        details: GatewayDetails,
        connections_max: usize,
    ) -> Result<Admission, Denial> {
        let visitor =
            Visitor::new(Arc::clone(&self.front), claim_of(caller), caller.address.to_string());
        let is_guest = match visitor.check_login() {
            Ok(()) => false,
            Err(NotAllowed::UsersUnknown) => self.front.needs_password(),
            Err(refusal) => return Err(explain(&refusal)),
        };

        let new_link = if is_guest { GatewayLink::unconfirmed } else { GatewayLink::new };
        let link = new_link(Arc::clone(&self.front), claim_of(caller), caller.address);
        let service = self.groups.to_gateway(link, self.cluster_id, details);
        if is_guest {
            return Ok(Admission::as_guest_to(service));
        }

        let id = details.id;
        let mut connections = self.connections.lock();
        connections.retain(|(_, service)| service.strong_count() > 0);
        let ids = || connections.iter().map(|(id, _)| *id);
        let taken = count_against_limit(ids());
        let needed = count_against_limit(ids().chain([id]));
        if needed > taken && needed > connections_max - connections_max.div_ceil(TOOLS_DIVISOR) {
            return Err(Denial::new(format!(
                "this node has {taken} connections of gateways, and takes no more; raise its ulimit -n, and its \
                 ulimit -d if it has one"
            )));
        }
        connections.push((id, Arc::downgrade(&service)));
        let bytes_max = ServiceRequest::call_bytes_max(self.groups.store().size_limits());
        let admission = Admission::to(service).with_calls_of(bytes_max);
        Ok(admission
            .with_meter(self.front.reply_budget().meter())
            .with_second_connection_for(Some(id)))
    }
}

/// How many of the open connections count against the limit, given the gateway id of each.
fn count_against_limit(ids: impl Iterator<Item = u64>) -> usize {
    let mut counts = BTreeMap::new();
    ids.for_each(|id| *counts.entry(id).or_insert(0) += 1);
    counts.into_values().map(|count: usize| count - usize::from(count > 1)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_counts_once_with_one_connection_and_with_two() {
        let count = |ids: &[u64]| count_against_limit(ids.iter().copied());
        assert_eq!(count(&[1, 2]), 2);
        assert_eq!(count(&[1, 2, 1, 2]), 2);
        assert_eq!(count(&[1; 3]), 2);
    }
}
