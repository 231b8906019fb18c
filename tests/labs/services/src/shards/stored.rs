//! The controllers that keep their state in a store, and the clerks of their groups, for the suites
//! 5A to 5C.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_lab::harness::{
    ChangeResult, ShardController, StoredShardClients, StoredShards, Switch, VersionedClerk,
};
use oarlock_lab::{Groups, PutError};
use oarlock_shards::{Clerk, Config, Connect, Directory as _, Error, StoredController};
use parking_lot::Mutex;

use super::interceptor::{Party, end_to};
use super::service::{
    OarlockServers, Root, ShardService, first_config, joining, lab_config, leaving,
};
use crate::client_ends::ClientEnds;
use crate::versioned::OarlockClerk;

/// The store's number in the network.
const STORE: usize = 0;

/// Oarlock's store, controllers, groups and clerks.
pub(crate) fn stored_shards(service: &Arc<ShardService>) -> StoredShards {
    let servers = OarlockServers { service: Arc::clone(service), root: Root::Store };
    let configs = Arc::new(Configs::default());
    configs.show(first_config());
    let clients = Clients { service: Arc::clone(service), configs };
    StoredShards::new(Box::new(servers), Box::new(clients))
}

/// Maps each configuration that the test has seen, as text in the labs' form, back to Oarlock's
/// original. The map is needed because the labs' form cannot be converted back: Oarlock can create
/// a configuration only by changing an earlier one.
#[derive(Default)]
struct Configs(Mutex<BTreeMap<String, Config>>);

impl Configs {
    fn show(&self, config: Config) -> oarlock_lab::Config {
        let shown = lab_config(&config);
        self.0.lock().insert(shown.to_text(), config);
        shown
    }

    fn original(&self, shown: &oarlock_lab::Config) -> Config {
        self.0.lock()[&shown.to_text()].clone()
    }
}

struct Clients {
    service: Arc<ShardService>,
    configs: Arc<Configs>,
}

fn stored_controller(connect: &Connect) -> StoredController {
    let store = vec![end_to(connect, STORE)];
    StoredController::new(first_config().shards(), store, Arc::clone(connect)).unwrap()
}

impl StoredShardClients for Clients {
    fn controller(&self, from: usize) -> Box<dyn ShardController> {
        let ends = ClientEnds::new(&self.service.testbed.network);
        let connect = self.service.interceptor.connect(Party::Controller(from), Arc::clone(&ends));
        Box::new(OarlockController {
            service: Arc::clone(&self.service),
            configs: Arc::clone(&self.configs),
            controller: stored_controller(&connect),
            ends,
        })
    }

    fn clerk(&self, from: usize) -> Box<dyn VersionedClerk> {
        let connect = self.service.connect(Party::Clerk(from));
        let clerk = Clerk::new(stored_controller(&connect), connect);
        let clerk = OarlockClerk { clerk, deadline: self.service.deadline };
        Box::new(TaggingClerk { service: Arc::clone(&self.service), clerk })
    }

    fn next_config(
        &self,
        config: &oarlock_lab::Config,
        groups: &Groups,
    ) -> Option<oarlock_lab::Config> {
        let leavers: Vec<u64> =
            config.groups.keys().copied().filter(|group| !groups.contains_key(group)).collect();
        let mut joiners = groups.clone();
        joiners.retain(|group, _| !config.groups.contains_key(group));

        let change = if joiners.is_empty() { leaving(&leavers) } else { joining(joiners) };
        let next = self.configs.show(self.configs.original(config).changed(&change).unwrap());
        assert_eq!((next.num, &next.groups), (config.num + 1, groups), "after {change:?}");
        Some(next)
    }

    /// The course's limit, with the group's election included.
    fn resume_time_max(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn get_time_max(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn ends_all_threads(&self) -> bool {
        true
    }
}

struct OarlockController {
    service: Arc<ShardService>,
    configs: Arc<Configs>,
    controller: StoredController,
    ends: Arc<ClientEnds>,
}

impl ShardController for OarlockController {
    fn init(&mut self, first: oarlock_lab::Config) {
        assert_eq!(self.change_to(first), ChangeResult::Made);
    }

    fn query(&mut self) -> oarlock_lab::Config {
        self.configs.show(self.controller.query(self.service.deadline).unwrap())
    }

    fn change_to(&mut self, next: oarlock_lab::Config) -> ChangeResult {
        let deadline = self.service.deadline;
        match self.controller.change_to(&self.configs.original(&next), deadline) {
            Ok(()) => ChangeResult::Made,
            Err(Error::Superseded) => ChangeResult::Superseded,
            Err(Error::UnknownResult) if Instant::now() < deadline => ChangeResult::Unknown,
            Err(error) => panic!("ChangeTo({}): {error}", next.num),
        }
    }

    fn recover(&mut self) {
        self.controller.recover(self.service.deadline).unwrap();
    }

    fn await_change(&mut self, num: u64) {
        self.service.wait_for("a change", || {
            let placement = self.controller.placement(self.service.deadline).unwrap();
            (placement.next.unwrap_or(placement.settled).num() >= num).then_some(())
        });
    }

    fn switch(&self) -> Switch {
        let ends = Arc::clone(&self.ends);
        Box::new(move |is_cut_off| if is_cut_off { ends.reach_only(&[]) } else { ends.reach_all() })
    }
}

/// A clerk that prefixes each key with a hash tag, so that the key lands in the shard that the labs
/// expect.
struct TaggingClerk {
    service: Arc<ShardService>,
    clerk: OarlockClerk,
}

impl VersionedClerk for TaggingClerk {
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        self.clerk.get(&self.service.tagged(key))
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        self.clerk.put(&self.service.tagged(key), value, version)
    }
}
