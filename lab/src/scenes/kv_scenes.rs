//! Scenes of the key-value service.

use std::sync::Arc;

use super::stage::{MOMENT, PATIENCE, await_that, require};
use crate::harness::{KvCluster, KvSetup, Stores};
use crate::kv::{LabKvClerk, LabKvServer};
use crate::net::deliver_again;
use crate::record::FIRST_CLERK;
use crate::rt::{self, sleep};
use crate::simulated::{Simulated, stores_on};
use crate::suites::kv_scenario::{check_appends, token};
use crate::trace;

const SERVERS: usize = 3;

/// The key-value service under test, on a platform that can stage scenes.
pub struct KvTheatre {
    stores: Stores,
    simulated: Arc<Simulated>,
}

impl KvTheatre {
    /// Servers of the type `S` and clerks of the type `C`, for the run with this seed.
    pub fn of<S: LabKvServer, C: LabKvClerk>(seed: u64) -> Self {
        let simulated = Simulated::new(seed);
        Self { stores: stores_on::<S, C>(Arc::clone(&simulated)), simulated }
    }
}

/// A deposed leader accepts an append, and then applies another request at the same index.
///
/// Finds a server that answers a request as soon as its index is applied.
pub fn replaced_entry_3a(theatre: KvTheatre) {
    let KvTheatre { stores, simulated } = theatre;
    let name = "(3A, scene): a new leader replaces the entry of a request";
    let setup = KvSetup { name, servers: SERVERS, reliable: true, maxraftstate: None };
    let cluster = KvCluster::new(stores, setup);
    let mut late = cluster.make_client(0, 0..SERVERS);
    late.put("k", "a");

    let (majority, minority) = cluster.make_partition();
    cluster.partition(&majority, &minority);
    let mut other = cluster.make_client(1, majority);
    other.put("other", "x");

    let last_index = || simulated.state(minority[0]).last_index();
    let before = last_index();
    rt::scope(|scope| {
        scope.spawn(move || late.append("k", "b"));
        await_that(MOMENT, || last_index() > before);
        cluster.connect_all();
        cluster.connect_client(&other.ends(), 0..SERVERS);
    });
    sleep(MOMENT);
    other.check("k", "ab");
    drop(other);
    cluster.end();
}

/// Random threads of all servers stall between two holds of a lock, while clerks append.
///
/// Finds a handler that misses its result because it begins to wait too late, and a server that
/// looks for a repeated request in one hold of the lock and executes it in another.
pub fn stalls_at_random_3a(theatre: KvTheatre) {
    const CLIENTS: usize = 3;
    const APPENDS: usize = 30;
    let KvTheatre { stores, simulated } = theatre;
    let name = "(3A, scene): threads stall at random";
    let setup = KvSetup { name, servers: SERVERS, reliable: true, maxraftstate: None };
    let cluster = KvCluster::new(stores, setup);

    let append_all = |client| {
        let mut clerk = cluster.make_client(client, 0..SERVERS);
        (0..APPENDS).for_each(|write| clerk.append("k", &token(client, write)));
    };
    rt::scope(|scope| {
        for client in 0..CLIENTS {
            scope.spawn(move || append_all(client));
        }
        simulated.stall_at_random(SERVERS, || sleep(2 * PATIENCE));
    });

    let expected: Vec<_> = (0..CLIENTS).map(|client| (client, APPENDS)).collect();
    check_appends(&cluster.make_client(CLIENTS, 0..SERVERS).get("k"), &expected);
    cluster.end();
}

/// A clerk repeats an append, as if the reply had been lost. Meanwhile the append has gone into a
/// snapshot, and all servers have restarted.
///
/// Finds a snapshot without the record of the clerks' requests.
pub fn repeat_after_restart_3b(theatre: KvTheatre) {
    /// Enough for several snapshots.
    const PUTS: usize = 100;
    let KvTheatre { stores, simulated } = theatre;
    let name = "(3B, scene): an append is repeated after a restart";
    let setup = KvSetup { name, servers: SERVERS, reliable: true, maxraftstate: Some(1000) };
    let cluster = KvCluster::new(stores, setup);

    cluster.make_client(0, 0..SERVERS).append("k", "once");
    let requests = (0..SERVERS).filter_map(|to| simulated.network.last_request(FIRST_CLERK, to));
    let (_, append) = requests.max_by_key(|(id, _)| *id).expect("the clerk must call a server");

    let mut other = cluster.make_client(1, 0..SERVERS);
    (0..PUTS).for_each(|i| other.put("other", &i.to_string()));
    (0..SERVERS).for_each(|i| cluster.start_server(i));
    cluster.connect_all();
    other.check("k", "once");

    trace!("TEST", "the append arrives again, at every server");
    (0..SERVERS).for_each(|to| deliver_again(&simulated.network, append.redirected(to)));
    sleep(MOMENT);
    let found = other.get("k");
    let what = format!(
        "a repeated append took effect again after a restart, and the value is {found:?}: a \
         snapshot must also hold which requests were applied"
    );
    require(found == "once", "section 8", &[], what);
    drop(other);
    cluster.end();
}
