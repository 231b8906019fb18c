//! Scenes of the key-value service.

use std::sync::Arc;

use super::stage::{SETTLE_TIME, WAIT_MAX, leader_of, make_leader, require, wait_until};
use crate::harness::{KvClient, KvCluster, KvSetup, Stores};
use crate::kv::{LabKvClerk, LabKvServer};
use crate::net::{Leg, Request, deliver_again};
use crate::record::FIRST_CLERK;
use crate::rt::{self, sleep};
use crate::simulated::{Simulated, stores_on};
use crate::suites::kv_scenario::{check_appends, token};
use crate::trace;

const SERVERS: usize = 3;
/// The text of an append that is repeated.
const ONCE: &str = "once";

/// The key-value service under test, together with the simulated platform. Scenes use the platform
/// to control messages, clocks and threads.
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
/// Finds a server that replies as soon as any entry is applied at the request's index, without
/// checking that the entry is that request.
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
        wait_until(SETTLE_TIME, || last_index() > before);
        cluster.connect_all();
        cluster.connect_client(&other.ends(), 0..SERVERS);
    });
    sleep(SETTLE_TIME);
    other.check("k", "ab");
    drop(other);
    cluster.end();
}

/// Random threads of all servers stall between two critical sections, while clerks append.
///
/// Finds a handler that misses its result because it begins to wait too late. Also finds a server
/// that checks for a duplicate request in one critical section, and executes the request in
/// another.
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
        simulated.stall_at_random(SERVERS, || sleep(2 * WAIT_MAX));
    });

    let expected: Vec<_> = (0..CLIENTS).map(|client| (client, APPENDS)).collect();
    check_appends(&cluster.make_client(CLIENTS, 0..SERVERS).get("k"), &expected);
    cluster.end();
}

/// A leader copies an append to its followers, and crashes before it can commit the append. The clerk
/// repeats the append at the next leader, whose log then holds it twice.
///
/// Finds a server that detects a repeated request in its handler, and not when it applies the request.
pub fn repeated_entry_3a(theatre: KvTheatre) {
    let KvTheatre { stores, simulated } = theatre;
    let name = "(3A, scene): a request is in the log twice";
    let setup = KvSetup { name, servers: SERVERS, reliable: true, maxraftstate: None };
    let cluster = KvCluster::new(stores, setup);
    let mut clerk = cluster.make_client(0, 0..SERVERS);
    clerk.put("k", "");
    sleep(SETTLE_TIME);

    let old = leader_of(&simulated, &cluster);
    let before = simulated.state(old).last_index();
    (0..SERVERS).for_each(|to| simulated.network.set_holding((old, to, Leg::Reply), true));
    rt::scope(|scope| {
        scope.spawn(|| clerk.append("k", ONCE));
        wait_until(SETTLE_TIME, || {
            (0..SERVERS).all(|it| simulated.state(it).last_index() > before)
        });
        cluster.crash1(old);
    });

    let first_attempt = simulated.network.last_request(FIRST_CLERK, old);
    let attempts =
        (0..SERVERS).filter_map(|server| simulated.network.last_request(FIRST_CLERK, server));
    let last_attempt = attempts.max_by_key(|(id, _)| *id);
    let [first, last] =
        [first_attempt, last_attempt].map(|it| it.map(|(_, request)| request.to_json()));
    let lesson = if first == last {
        "a request can be in the log twice, so detect duplicates where you apply them"
    } else {
        "the retry had different arguments, so check that it keeps the id of the original request"
    };
    require_once(
        &mut clerk,
        &format!("an append that its clerk repeated at a new leader took effect twice: {lesson}"),
    );
    drop(clerk);
    cluster.end();
}

/// A clerk repeats an append, as if the reply had been lost. Meanwhile the append has gone into a
/// snapshot, and all servers have restarted.
///
/// Finds a snapshot without the deduplication table.
pub fn repeat_after_restart_3b(theatre: KvTheatre) {
    let KvTheatre { stores, simulated } = theatre;
    let cluster = with_snapshots(stores, "(3B, scene): an append is repeated after a restart");
    let mut other = cluster.make_client(1, 0..SERVERS);
    let append = append_into_snapshot(&simulated, &cluster, &mut other);

    (0..SERVERS).for_each(|i| cluster.start_server(i));
    cluster.connect_all();
    repeat(
        &simulated,
        &append,
        &mut other,
        "a repeated append took effect again after a restart, and not before it: a snapshot must \
         also hold which requests were applied",
    );
    drop(other);
    cluster.end();
}

/// A server misses an append, gets it in its leader's snapshot, and is elected. The clerk then
/// repeats the append, as if the reply had been lost.
///
/// Finds a server that installs the keys from `ApplyMsg::Snapshot`, but not the snapshot's
/// deduplication table.
pub fn repeat_after_install_3b(theatre: KvTheatre) {
    let KvTheatre { stores, simulated } = theatre;
    let cluster = with_snapshots(stores, "(3B, scene): an append is repeated after a snapshot");
    let mut other = cluster.make_client(1, 0..SERVERS);
    other.put("k", "");
    let lagging = (leader_of(&simulated, &cluster) + 1) % SERVERS;
    cluster.disconnect(lagging);
    let append = append_into_snapshot(&simulated, &cluster, &mut other);

    make_leader(&simulated, &cluster, lagging);
    let what = format!(
        "a repeated append took effect again after S{lagging} had got its leader's snapshot, and \
         not before: a snapshot must hold which requests were applied, and `ApplyMsg::Snapshot` \
         must also replace that record"
    );
    repeat(&simulated, &append, &mut other, &what);
    drop(other);
    cluster.end();
}

fn with_snapshots(stores: Stores, name: &'static str) -> KvCluster {
    KvCluster::new(
        stores,
        KvSetup { name, servers: SERVERS, reliable: true, maxraftstate: Some(1000) },
    )
}

/// Clerk 0 appends [`ONCE`]. The client `other` then makes puts until a snapshot covers that
/// append. Returns the append's request, so that the caller can deliver it again.
fn append_into_snapshot(
    simulated: &Simulated,
    cluster: &KvCluster,
    other: &mut KvClient<'_>,
) -> Request {
    /// Enough for several snapshots.
    const PUTS: usize = 100;
    cluster.make_client(0, 0..SERVERS).append("k", ONCE);
    let requests = (0..SERVERS).filter_map(|to| simulated.network.last_request(FIRST_CLERK, to));
    let (_, append) = requests.max_by_key(|(id, _)| *id).expect("the clerk must call a server");

    // First check plain deduplication. Otherwise a server that has none would fail later, with a
    // misleading message about its snapshots.
    repeat(simulated, &append, other, "an append arrived twice, and took effect twice");
    (0..PUTS).for_each(|i| other.put("other", &i.to_string()));
    append
}

/// Delivers `append` to every server, and fails with `what` if it takes effect again.
fn repeat(simulated: &Simulated, append: &Request, reader: &mut KvClient<'_>, what: &str) {
    reader.check("k", ONCE);
    trace!("TEST", "the append arrives again, at every server");
    (0..SERVERS).for_each(|to| deliver_again(&simulated.network, append.redirected(to)));
    sleep(SETTLE_TIME);
    require_once(reader, what);
}

/// Checks that the value is [`ONCE`]. The failure message is `what` only if the value shows that
/// the append was applied again.
fn require_once(reader: &mut KvClient<'_>, what: &str) {
    let found = reader.get("k");
    require(found.matches(ONCE).count() <= 1, "section 8", &[], what.to_owned());
    assert!(found == ONCE, "Get(\"k\") returned {found:?}, not {ONCE:?}");
}
