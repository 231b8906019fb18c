//! One standalone group of `oarlock-shards`, with a single server, as the subject of lab 2 of 2025.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::KvOptions;
use oarlock_lab::PutError;
use oarlock_lab::harness::{Contender, Origin, Peer, Versioned, VersionedClerk};
use oarlock_raft::{Cluster, PeerId, ReplicatedOptions};
use oarlock_rpc::Service;
use oarlock_shards::{Clerk, Error, Group, GroupId, GroupServer, Lock};

use super::bench::{Bench, Boot, PATIENCE};

/// The log is kept short, because one test measures the heap.
const SNAPSHOT_LOG_BYTES: u64 = 100_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Oarlock's server, clerks and locks, on a new [`Bench`].
pub(crate) fn versioned() -> Versioned {
    let bench = Bench::new();
    let deadline = Instant::now() + PATIENCE;
    let for_clerks = Arc::clone(&bench);
    let make_clerk =
        move |end| OarlockClerk { clerk: Clerk::standalone(for_clerks.ends(&[end])), deadline };
    let for_locks = make_clerk.clone();
    Versioned {
        platform: Arc::clone(&bench) as _,
        start: Box::new(move |origin| Arc::new(start(&bench, origin))),
        make_clerk: Box::new(move |end| Box::new(make_clerk(end))),
        make_lock: Box::new(move |end, name| {
            Box::new(OarlockLock {
                lock: Lock::new(name.as_bytes()),
                client: for_locks(end),
                fence: 0,
            })
        }),
    }
}

/// Starts the server, and waits until it leads.
fn start(bench: &Bench, origin: &Origin<'_>) -> OarlockServer {
    let server = bench.boot(origin, |Boot { ends, persister, seed, .. }| {
        let KvOptions { mut raft, snapshot_log_bytes, snapshot_log_bytes_max, .. } =
            KvOptions::lab(Some(SNAPSHOT_LOG_BYTES));
        raft.seed = seed;
        // Lingering saves messages to followers, and a single server has none.
        raft.linger = Duration::ZERO;
        let options = ReplicatedOptions {
            raft,
            snapshot_log_bytes,
            snapshot_log_bytes_max,
            timeout: PATIENCE,
        };

        let members = Cluster::of(PeerId(0), (0..).map(PeerId).zip(ends).collect());
        let server = GroupServer::open(
            PeerId(0),
            members,
            persister,
            Group::standalone(GroupId(0)),
            options,
        )
        .unwrap_or_else(|error| panic!("S0 does not start: {error}"));
        let services = Arc::new(server.services()) as Arc<dyn Service>;
        (server, services)
    });
    while !server.replicated().raft().get_state().1 {
        thread::sleep(POLL_INTERVAL);
    }
    OarlockServer(server)
}

struct OarlockServer(GroupServer);

impl Peer for OarlockServer {
    fn kill(&self) {
        self.0.kill();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.replicated().status())
    }
}

struct OarlockClerk {
    clerk: Clerk,
    deadline: Instant,
}

impl VersionedClerk for OarlockClerk {
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        let found = self.clerk.get_versioned(key.as_bytes(), self.deadline);
        let (value, version) = found.unwrap_or_else(|error| panic!("Get({key:?}): {error}"))?;
        Some((String::from_utf8(value).expect("the suites write only text"), version))
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        let put =
            self.clerk.put_versioned(key.as_bytes(), value.as_bytes(), version, self.deadline);
        put.map_err(|error| match error {
            Error::NoKey => PutError::NoKey,
            Error::WrongVersion => PutError::Version,
            Error::UnknownResult if Instant::now() < self.deadline => PutError::Maybe,
            error => panic!("Put({key:?}, {version}): {error}"),
        })
    }
}

struct OarlockLock {
    lock: Lock,
    client: OarlockClerk,
    /// The fencing number of the last acquisition.
    fence: u64,
}

impl Contender for OarlockLock {
    fn acquire(&mut self) {
        let fence = self.lock.acquire(&mut self.client.clerk, self.client.deadline).unwrap();
        // Each acquisition and each release raises the version of the lock's key by one.
        assert!(
            fence > self.fence && fence % 2 == 1,
            "the fencing number {fence} after {}",
            self.fence
        );
        self.fence = fence;
    }

    fn release(&mut self) {
        self.lock.release(&mut self.client.clerk, self.client.deadline).unwrap();
    }
}
