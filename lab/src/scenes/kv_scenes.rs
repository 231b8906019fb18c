//! Scenes of the key-value service.

use std::sync::Arc;

use super::stage::{MOMENT, require};
use crate::harness::{KvCluster, KvSetup, Stores};
use crate::kv::{LabKvClerk, LabKvServer};
use crate::net::deliver_again;
use crate::record::FIRST_CLERK;
use crate::rt::sleep;
use crate::simulated::{Simulated, stores_on};
use crate::trace;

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

/// A clerk repeats an append, as if the reply had been lost. Meanwhile the append has gone into a
/// snapshot, and all servers have restarted.
///
/// Finds a snapshot without the record of the clerks' requests.
pub fn repeat_after_restart_3b(theatre: KvTheatre) {
    const SERVERS: usize = 3;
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
