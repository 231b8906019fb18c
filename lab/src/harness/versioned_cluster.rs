//! One server with versioned puts, and the clerks and locks that use it.

use std::assert_matches;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use super::platform::{EndId, Origin, Platform};
use super::report::{Counters, Report};
use super::servers::{Peer, Servers};
use super::versioned_history::{CallKind, VersionedCall, VersionedHistory};
use crate::raw_mutex::RawMutex;
use crate::record::FIRST_CLERK;
use crate::rt::Instant;
use crate::versioned::PutError;

/// The server, the clerk and the lock under test, on their platform.
#[expect(clippy::type_complexity, reason = "each is named once")]
pub struct Versioned {
    /// The network and the storage.
    pub platform: Arc<dyn Platform>,
    /// Starts the server, and returns once it answers calls.
    pub start: Box<dyn Fn(&Origin<'_>) -> Arc<dyn Peer> + Send + Sync>,
    /// Makes a clerk with this end.
    pub make_clerk: Box<dyn Fn(EndId) -> Box<dyn VersionedClerk> + Send + Sync>,
    /// Makes a contender for the named lock, with a clerk of its own.
    pub make_lock: Box<dyn Fn(EndId, &str) -> Box<dyn Contender> + Send + Sync>,
}

/// A clerk, as [`LabVersionedClerk`](crate::LabVersionedClerk) describes it.
pub trait VersionedClerk: Send {
    /// The value and the version of `key`, if it exists.
    fn get(&mut self, key: &str) -> Option<(String, u64)>;

    /// Sets the value of `key`, if it has `version`.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError>;
}

/// A contender for a lock, as [`LabLock`](crate::LabLock) describes it.
pub trait Contender: Send {
    /// Waits for the lock, and takes it.
    fn acquire(&mut self);

    /// Releases the lock.
    fn release(&mut self);
}

/// The server of one test. Ends with [`VersionedCluster::end`].
pub struct VersionedCluster {
    versioned: Versioned,
    began: Instant,
    ends_made: AtomicUsize,
    operations: AtomicU64,
    history: RawMutex<VersionedHistory>,
    report: Report,
    servers: Servers<Arc<dyn Peer>>,
}

impl VersionedCluster {
    /// Starts the server.
    pub fn new(versioned: Versioned, name: &str, reliable: bool) -> Self {
        let servers = Servers::new(Arc::clone(&versioned.platform), name, 1, reliable);
        let report = servers.report(name, Counters::default());
        servers.start_with(0, &versioned.start);
        Self {
            versioned,
            began: Instant::now(),
            ends_made: AtomicUsize::new(0),
            operations: AtomicU64::new(0),
            history: RawMutex::default(),
            report,
            servers,
        }
    }

    /// Ends the test. It passes if the history of the clients' calls is linearizable.
    #[track_caller]
    pub fn end(&self) {
        let verdict = self.history.lock().check();
        if let Err(reason) = verdict {
            panic!("the history is not linearizable: {reason}");
        }
        let rpcs = self.platform.traffic().0;
        let ops = self.operations.load(SeqCst);
        self.servers.end();
        self.report.kv_passed(Counters { rpcs, ops, ..Counters::default() });
    }

    /// An enabled end to the server, for a new party.
    pub fn connect_client(&self) -> EndId {
        let end = self.make_end(FIRST_CLERK + self.ends_made.fetch_add(1, SeqCst), 0);
        self.platform.enable(end, true);
        end
    }

    /// A clerk whose calls are neither counted nor recorded.
    pub fn make_clerk(&self, end: EndId) -> Box<dyn VersionedClerk> {
        (self.versioned.make_clerk)(end)
    }

    /// A clerk whose calls are counted and recorded.
    pub fn make_client(&self) -> VersionedClient<'_> {
        VersionedClient { cluster: self, clerk: self.make_clerk(self.connect_client()) }
    }

    /// A new contender for the lock `name`.
    pub fn make_lock(&self, name: &str) -> Box<dyn Contender> {
        (self.versioned.make_lock)(self.connect_client(), name)
    }
}

impl Deref for VersionedCluster {
    type Target = Servers<Arc<dyn Peer>>;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}

/// A clerk, whose calls are counted and recorded.
pub struct VersionedClient<'a> {
    cluster: &'a VersionedCluster,
    clerk: Box<dyn VersionedClerk>,
}

impl VersionedClient<'_> {
    /// The value and the version of `key`, if it exists.
    #[track_caller]
    pub fn get(&mut self, key: &str) -> Option<(String, u64)> {
        let called = self.cluster.began.elapsed();
        let found = self.clerk.get(key);
        let (value, version) = found.clone().unwrap_or_default();
        assert!(
            found.is_none() || version > 0,
            "Get({key:?}) found version 0: a missing key is `None`"
        );
        self.record(key, CallKind::Get, value, version, called);
        found
    }

    /// Sets the value of `key`, if it has `version`.
    #[track_caller]
    pub fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        let called = self.cluster.began.elapsed();
        let result = self.clerk.put(key, value, version);
        let kind = match result {
            Ok(()) => CallKind::Put,
            Err(PutError::Version | PutError::NoKey) => CallKind::RefusedPut,
            Err(PutError::Maybe) => {
                self.cluster.check_doubt(key, self.cluster.began.elapsed().saturating_sub(called));
                CallKind::MaybePut
            }
        };
        self.record(key, kind, value.to_owned(), version, called);
        result
    }

    /// Puts a key that no other client is writing. The result `Maybe` is accepted too: without a
    /// competing put, this put has taken effect even if its reply was lost.
    #[track_caller]
    pub fn put_uncontended(&mut self, key: &str, value: &str, version: u64) {
        let result = self.put(key, value, version);
        assert_matches!(
            result,
            Ok(()) | Err(PutError::Maybe),
            "Put({key:?}, {version}): {result:?}"
        );
    }

    fn record(&self, key: &str, kind: CallKind, value: String, version: u64, called: Duration) {
        let returned = self.cluster.began.elapsed();
        self.cluster.operations.fetch_add(1, SeqCst);
        self.cluster
            .history
            .lock()
            .push(key, VersionedCall { kind, value, version, called, returned });
    }
}
