//! The key-value labs of 2025, in which a put names the version that it expects: one server and a lock (lab 2), and
//! the same service on Raft (4B, and 4C with snapshots). The service is one standalone group of `oarlock-shards`.

use std::sync::Arc;
use std::time::Instant;

use oarlock_lab::PutError;
use oarlock_lab::harness::{
    Contender, KvPeer as _, Origin, Versioned, VersionedClerk, VersionedGroup,
};
use oarlock_shards::{Clerk, Error, Group, GroupId, Lock};

use super::group_member::GroupMember;
use oarlock_lab::run::Test;
use oarlock_lab_harness::{Testbed, WAIT_TIMEOUT, run_test, wait_for};

/// The log is kept short, because one test measures the heap.
const SNAPSHOT_LOG_BYTES: u64 = 100_000;

oarlock_lab::versioned_suite!(run_on_one_server);
oarlock_lab::kvraft_suites!(run_on_group, 4);

fn run_on_one_server(test: Test<Versioned>) {
    run_test(test, versioned);
}

fn run_on_group(test: Test<VersionedGroup>) {
    run_test(test, versioned_group);
}

/// Oarlock's server, clerks and locks, on a new [`Testbed`].
fn versioned() -> Versioned {
    let testbed = Testbed::new();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let for_clerks = Arc::clone(&testbed);
    let make_clerk =
        move |end| OarlockClerk { clerk: Clerk::standalone(for_clerks.ends(&[end])), deadline };
    let for_locks = make_clerk.clone();
    Versioned {
        platform: Arc::clone(&testbed) as _,
        start: Box::new(move |origin| Arc::new(start(&testbed, origin, deadline))),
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

/// Oarlock's replicated servers and their clerks, on a new [`Testbed`].
fn versioned_group() -> VersionedGroup {
    let testbed = Testbed::new();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let for_clerks = Arc::clone(&testbed);
    VersionedGroup {
        platform: Arc::clone(&testbed) as _,
        start: Box::new(move |origin, maxraftstate| {
            let group = Group::standalone(GroupId(0));
            Arc::new(GroupMember::start(&testbed, origin, group, maxraftstate))
        }),
        make_clerk: Box::new(move |ends| {
            Box::new(OarlockClerk { clerk: Clerk::standalone(for_clerks.ends(ends)), deadline })
        }),
        may_doubt_refusals: false,
    }
}

/// Starts the server, and waits until it leads.
fn start(testbed: &Testbed, origin: &Origin<'_>, deadline: Instant) -> GroupMember {
    let group = Group::standalone(GroupId(0));
    let server = GroupMember::start(testbed, origin, group, Some(SNAPSHOT_LOG_BYTES));
    wait_for("the server to lead", deadline, || server.leading_term());
    server
}

pub(super) struct OarlockClerk {
    pub(super) clerk: Clerk,
    pub(super) deadline: Instant,
}

impl VersionedClerk for OarlockClerk {
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        let found = self.clerk.get_versioned(key.as_bytes(), self.deadline);
        let (value, version) = found.unwrap_or_else(|error| panic!("Get({key:?}): {error}"))?;
        assert_ne!(version, 0, "Get({key:?}) found a key of version 0");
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
