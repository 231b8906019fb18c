//! Scenes of the replicated state machine, and of versioned puts on it.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use super::stage::{SETTLE_TIME, WAIT_MAX, require, wait_until};
use crate::harness::{Client, GroupCluster, KvSetup, Op, RsmCluster, Rsms, VersionedGroup};
use crate::kv::LabKvServer;
use crate::net::Leg;
use crate::record::FIRST_CLERK;
use crate::rsm::{LabRsm, LabRsmClerk};
use crate::rt::{self, now, sleep};
use crate::simulated::{Counter, Simulated, rsms_on, versioned_group_on};
use crate::versioned::PutError;

const SERVERS: usize = 3;
const CALLERS: usize = 12;
const MAXRAFTSTATE: u64 = 1000;

/// The replicated state machine and the key-value service under test, together with the simulated
/// platform that scenes control. Each scene starts either the state machine or the service.
pub struct RsmTheatre {
    rsms: Rsms,
    group: VersionedGroup,
    simulated: Arc<Simulated>,
}

impl RsmTheatre {
    /// Replicas of the type `R`, servers of the type `S` and clerks of the type `C`, for the run with this seed.
    pub fn of<R: LabRsm<Counter>, S: LabKvServer, C: LabRsmClerk>(seed: u64) -> Self {
        let simulated = Simulated::new(seed);
        let rsms = rsms_on::<R>(Arc::clone(&simulated));
        Self { rsms, group: versioned_group_on::<S, C>(Arc::clone(&simulated)), simulated }
    }
}

/// Three servers whose key `k` has version 1.
fn with_one_key(group: VersionedGroup, name: &'static str) -> GroupCluster {
    let cluster = GroupCluster::new(
        group,
        KvSetup { name, servers: SERVERS, reliable: true, maxraftstate: None },
    );
    Client::new(&cluster).put_uncontended("k", "a", 0);
    sleep(SETTLE_TIME);
    cluster
}

/// Random threads of all replicas stall between two critical sections, while callers submit.
///
/// Finds a caller that misses its output, because it begins to wait too late.
pub fn stalls_at_random_6a(theatre: RsmTheatre) {
    let RsmTheatre { rsms, simulated, .. } = theatre;
    let cluster = RsmCluster::new(rsms, "(6A, scene): threads stall at random", SERVERS, None);
    let end = now() + 2 * WAIT_MAX;
    rt::scope(|scope| {
        for _ in 0..CALLERS {
            scope.spawn(|| count_until(&cluster, || now() >= end));
        }
        simulated.stall_at_random(SERVERS, || sleep(2 * WAIT_MAX));
    });
    require_count(&cluster, cluster.inc(), "each replica must apply each command once");
    cluster.end();
}

fn count_until(cluster: &RsmCluster, is_over: impl Fn() -> bool) {
    const PAUSE: Duration = Duration::from_millis(10);
    while !is_over() {
        cluster.try_submit(Op::Inc);
        sleep(PAUSE);
    }
}

/// A clerk makes puts that must be refused. All of its ends lead to the leader, so it has no reason
/// to retry.
///
/// Finds a clerk that always answers `Maybe`, and a server that creates a key at any version.
pub fn refused_puts_6b(theatre: RsmTheatre) {
    let cluster = with_one_key(theatre.group, "(6B, scene): the leader refuses puts");
    let mut client = Client::with_ends_to(&cluster, [cluster.leader(); SERVERS]);
    for (key, version, expected) in
        [("k", 0, PutError::Version), ("k", 2, PutError::Version), ("missing", 1, PutError::NoKey)]
    {
        let mut result = Ok(());
        let sent =
            theatre.simulated.network.overhear(|| result = client.put_versioned(key, "b", version));
        let is_repeated = sent.iter().filter(|request| request.from >= FIRST_CLERK).count() > 1;
        assert!(
            result == Err(expected) || (is_repeated && result == Err(PutError::Maybe)),
            "Put({key:?}, {version}) went straight to the leader, and returned {result:?}: it must be \
             `{expected:?}`, as in lab 2"
        );
    }
    client.check_versioned("k", "a", 1);
    client.check_versioned("missing", "", 0);
    drop(client);
    cluster.end();
}

/// A leader copies a put to its followers, is deposed, and tells the clerk so. The next leader
/// commits the put. The clerk's retry is then refused although the put has taken effect, so the
/// clerk must return `Maybe`.
///
/// Finds a clerk that returns `Maybe` only after a lost message.
pub fn put_of_a_deposed_leader_6b(theatre: RsmTheatre) {
    let RsmTheatre { group, simulated, .. } = theatre;
    let cluster = with_one_key(group, "(6B, scene): the put of a deposed leader is committed");
    let old = cluster.leader();
    let hold_replies = |is_holding| {
        (0..SERVERS)
            .for_each(|to| simulated.network.set_holding((old, to, Leg::Reply), is_holding));
    };
    let mut client = Client::new(&cluster);
    client.check_versioned("k", "a", 1);

    let before = simulated.state(old).last_index();
    hold_replies(true);
    let result = rt::scope(|scope| {
        let put = scope.spawn(move || client.put_versioned("k", "b", 1));
        wait_until(SETTLE_TIME, || {
            (0..SERVERS).all(|server| simulated.state(server).last_index() > before)
        });
        cluster.relink(|from, _| Some(from != old));
        wait_until(WAIT_MAX, || {
            simulated.leader_among((0..SERVERS).filter(|&it| it != old)).is_some()
        });
        hold_replies(false);
        simulated.network.release(|_| true);
        cluster.connect_all();
        put.join()
    });

    Client::new(&cluster).check_versioned("k", "b", 2);
    let what = format!(
        "a put took effect, but returned {result:?}: a server that no longer leads may have left \
         it in the log, so the result of a retried put that finds another version is `Maybe`"
    );
    require(matches!(result, Ok(()) | Err(PutError::Maybe)), "section 8", &[old], what);
    cluster.end();
}

/// A replica misses so many commands that its leader must send a snapshot.
///
/// Finds a replica that ignores `ApplyMsg::Snapshot`.
pub fn lagging_replica_6c(theatre: RsmTheatre) {
    /// Enough for several snapshots.
    const INCS: usize = 100;
    let name = "(6C, scene): a replica catches up by a snapshot";
    let cluster = RsmCluster::new(theatre.rsms, name, SERVERS, Some(MAXRAFTSTATE));
    cluster.inc();
    let lagging = (cluster.last_leader() + 1) % SERVERS;
    cluster.disconnect(lagging);
    (0..INCS).for_each(|_| _ = cluster.inc());

    cluster.connect(lagging);
    require_count(&cluster, cluster.inc(), "replace the machine when `ApplyMsg::Snapshot` arrives");
    cluster.end();
}

/// Random threads of all replicas stall between two critical sections, and all replicas crash as
/// soon as one has a new snapshot.
///
/// Finds a replica that reads the snapshot's index in one critical section, and encodes the state
/// in a later one. That state may include commands after the index.
pub fn stalls_at_random_6c(theatre: RsmTheatre) {
    const ROUNDS_MAX: Duration = Duration::from_secs(70);
    let RsmTheatre { rsms, simulated, .. } = theatre;
    let cluster =
        RsmCluster::new(rsms, "(6C, scene): threads stall at random", SERVERS, Some(MAXRAFTSTATE));
    let read = || cluster.try_submit(Op::Null).expect("no replica has answered in 10 s");
    read();

    // Wait for a new snapshot whose index is below the commit index. Only such a snapshot can
    // wrongly include commands after its index.
    let seen = [(); SERVERS].map(|()| Cell::new(0));
    let has_new_snapshot = |server: usize| {
        let state = simulated.state(server);
        seen[server].replace(state.snapshot_index) != state.snapshot_index
            && state.snapshot_index < state.commit_index
    };
    let end = now() + ROUNDS_MAX;
    while now() < end {
        (0..SERVERS).for_each(|server| seen[server].set(simulated.state(server).snapshot_index));
        let is_over = AtomicBool::new(false);
        rt::scope(|scope| {
            for _ in 0..CALLERS {
                scope.spawn(|| count_until(&cluster, || is_over.load(SeqCst)));
            }
            // Crash at once, because the next snapshot would overwrite a wrong one.
            simulated.stall_at_random(SERVERS, || {
                wait_until(WAIT_MAX, || (0..SERVERS).any(has_new_snapshot));
                is_over.store(true, SeqCst);
                cluster.shutdown_all();
            });
            cluster.start_all();
        });
        require_count(
            &cluster,
            read(),
            "a snapshot must hold exactly the commands up to its index",
        );
    }
    cluster.end();
}

fn require_count(cluster: &RsmCluster, expected: u64, advice: &str) {
    const ROUNDS: usize = 10;
    for server in 0..SERVERS {
        // Submit a no-op in each round after the first. A new leader commits the entries of earlier
        // terms only together with an entry of its own term.
        let has_count = (0..ROUNDS).any(|round| {
            if round > 0 {
                cluster.try_submit(Op::Null);
            }
            wait_until(SETTLE_TIME, || cluster.count(server) == Some(expected))
        });
        let count = cluster.count(server).unwrap_or_default();
        require(
            has_count,
            "sections 2 and 7",
            &[server],
            format!("S{server} has counted to {count}, not {expected}: {advice}"),
        );
    }
}
