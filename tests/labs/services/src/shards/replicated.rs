//! The clerks of the replicated controller and of its groups, for the suites 4A and 4B.

use std::ops::Range;
use std::sync::Arc;

use oarlock_lab::Groups;
use oarlock_lab::harness::{KvClerk, ShardAdmin, ShardClients, Shards};
use oarlock_shards::{Change, Clerk, Connect, ControllerClerk, Directory as _, GroupId};

use super::interceptor::{Party, end_to};
use super::service::{OarlockServers, Root, ShardService, joining, lab_config, leaving};

/// Oarlock's replicated controller, its groups and their clerks.
pub(crate) fn shards(service: &Arc<ShardService>) -> Shards {
    let servers = OarlockServers { service: Arc::clone(service), root: Root::Controller };
    Shards::new(Box::new(servers), Box::new(Clients(Arc::clone(service))))
}

struct Clients(Arc<ShardService>);

/// Creates a clerk of the controller, whose servers are `controllers`. The server that the clerk
/// tries first depends on `from`, the clerk's number in the network.
fn controller_clerk(from: usize, controllers: Range<usize>, connect: &Connect) -> ControllerClerk {
    let mut ends: Vec<_> = controllers.map(|server| end_to(connect, server)).collect();
    let first = from % ends.len();
    ends.rotate_left(first);
    ControllerClerk::new(ends)
}

impl ShardClients for Clients {
    fn admin(&self, from: usize, controllers: Range<usize>) -> Box<dyn ShardAdmin> {
        let connect = self.0.connect(Party::Clerk(from));
        let clerk = controller_clerk(from, controllers, &connect);
        Box::new(OarlockAdmin { service: Arc::clone(&self.0), clerk, _connect: connect })
    }

    fn clerk(&self, from: usize, controllers: Range<usize>) -> Box<dyn KvClerk> {
        let connect = self.0.connect(Party::Clerk(from));
        let clerk = Clerk::new(controller_clerk(from, controllers, &connect), connect);
        Box::new(OarlockClerk { service: Arc::clone(&self.0), clerk })
    }
}

struct OarlockAdmin {
    service: Arc<ShardService>,
    clerk: ControllerClerk,
    /// Keeps the clerk's ends in the network.
    _connect: Connect,
}

impl OarlockAdmin {
    fn change(&mut self, change: Change) {
        self.clerk.change(change, self.service.deadline).unwrap();
    }
}

impl ShardAdmin for OarlockAdmin {
    fn join(&mut self, groups: Groups) {
        self.change(joining(groups));
    }

    fn leave(&mut self, groups: &[u64]) {
        self.change(leaving(groups));
    }

    fn move_shard(&mut self, shard: usize, to: u64) {
        self.change(Change::Move { shard: shard as u16, to: GroupId(to) });
    }

    fn query(&mut self, num: Option<u64>) -> oarlock_lab::Config {
        lab_config(&self.clerk.query(num, self.service.deadline).unwrap())
    }

    fn await_moves(&mut self) {
        self.service.wait_for("the moves to end", || {
            let placement = self.clerk.placement(self.service.deadline).unwrap();
            placement.next.is_none().then_some(())
        });
    }
}

struct OarlockClerk {
    service: Arc<ShardService>,
    clerk: Clerk,
}

impl KvClerk for OarlockClerk {
    fn get(&mut self, key: &str) -> String {
        let found = self.clerk.get(self.service.tagged(key).as_bytes(), self.service.deadline);
        let found = found.unwrap_or_else(|error| panic!("Get({key:?}): {error}"));
        String::from_utf8(found.unwrap_or_default()).expect("the suites write only text")
    }

    fn put(&mut self, key: &str, value: &str) {
        self.clerk
            .put(self.service.tagged(key).as_bytes(), value.as_bytes(), self.service.deadline)
            .unwrap_or_else(|error| panic!("Put({key:?}): {error}"));
    }

    fn append(&mut self, key: &str, value: &str) {
        self.clerk
            .append(self.service.tagged(key).as_bytes(), value.as_bytes(), self.service.deadline)
            .unwrap_or_else(|error| panic!("Append({key:?}): {error}"));
    }
}
