//! A clerk whose calls are counted and recorded, and the patterns of calls that the suites of 2025
//! share.

use std::iter::Sum;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oarlock_lab::harness::{CallKind, VersionedCall};
use oarlock_shards::{Clerk, Error};

use super::cluster::GroupCluster;
use crate::harness::client_ends::ClientEnds;

static NEXT_CLIENT_NUMBER: AtomicUsize = AtomicUsize::new(0);

/// A client in a test. Its methods panic on any error that the test does not expect.
pub(crate) struct Client<'a> {
    cluster: &'a GroupCluster,
    pub(crate) number: usize,
    /// Calls that a test makes directly on the clerk are not recorded.
    pub(crate) clerk: Clerk,
    pub(crate) ends: Arc<ClientEnds>,
}

/// How many versioned puts certainly took effect, and how many have an unknown result.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PutCounts {
    certain: u64,
    unknown: u64,
}

impl Sum for PutCounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, counts| Self {
            certain: sum.certain + counts.certain,
            unknown: sum.unknown + counts.unknown,
        })
    }
}

impl<'a> Client<'a> {
    pub(crate) fn new(cluster: &'a GroupCluster) -> Self {
        let ends = cluster.new_client_ends();
        let clerk = Clerk::standalone(cluster.ends_to_all(&ends));
        let number = NEXT_CLIENT_NUMBER.fetch_add(1, Ordering::SeqCst);
        Self { cluster, number, clerk, ends }
    }

    /// The value and the version of `key`; the empty string and 0 if the key does not exist.
    pub(crate) fn get_versioned(&mut self, key: &str) -> (String, u64) {
        let called = self.begin_call();
        let found = self
            .clerk
            .get_versioned(key.as_bytes(), self.cluster.deadline())
            .unwrap_or_else(|error| panic!("Get({key:?}): {error}"));
        assert!(!matches!(found, Some((_, 0))), "Get({key:?}) found a key of version 0");
        let (value, version) = found.unwrap_or_default();

        let value = into_text(value);
        self.record(key, CallKind::Get, &value, version, called);
        (value, version)
    }

    pub(crate) fn put_versioned(
        &mut self,
        key: &str,
        value: &str,
        version: u64,
    ) -> Result<(), Error> {
        let deadline = self.cluster.deadline();
        let called = self.begin_call();
        let result = self.clerk.put_versioned(key.as_bytes(), value.as_bytes(), version, deadline);

        let kind = match &result {
            Ok(()) => CallKind::Put,
            Err(Error::UnknownResult) if Instant::now() < deadline => CallKind::MaybePut,
            Err(Error::WrongVersion | Error::NoKey) => CallKind::RefusedPut,
            Err(error) => panic!("Put({key:?}, {version}): {error}"),
        };
        if kind == CallKind::MaybePut {
            self.cluster.check_doubt(key, self.cluster.began.elapsed().saturating_sub(called));
        }
        self.record(key, kind, value, version, called);
        result
    }

    #[track_caller]
    pub(crate) fn check_versioned(&mut self, key: &str, value: &str, version: u64) {
        assert_eq!(self.get_versioned(key), (value.to_owned(), version), "Get({key:?})");
    }

    /// A put that no other put competes with, so it has taken effect even if its reply was lost.
    #[track_caller]
    pub(crate) fn put_uncontended(&mut self, key: &str, value: &str, version: u64) {
        let result = self.put_versioned(key, value, version);
        assert!(
            matches!(result, Ok(()) | Err(Error::UnknownResult)),
            "Put({key:?}, {version}): {result:?}"
        );
    }

    /// Puts at `version`, and then at each following version, until a put certainly takes effect.
    /// Returns the key's new version.
    pub(crate) fn put_until_certain(&mut self, key: &str, value: &str, mut version: u64) -> u64 {
        while self.put_versioned(key, value, version).is_err() {
            version += 1;
        }
        version + 1
    }

    /// Competes with other clients until `done` is set. Each round puts a random one of `keys` at
    /// the version that this client read last, and reads the key again.
    pub(crate) fn race(&mut self, keys: &[String], done: &AtomicBool) -> PutCounts {
        let mut counts = PutCounts::default();
        let mut versions = vec![0; keys.len()];
        while !done.load(Ordering::SeqCst) {
            let chosen = self.cluster.random.below(keys.len());
            let key = &keys[chosen];
            let version = versions[chosen];

            let value = format!("client {} at {version}", self.number);
            match self.put_versioned(key, &value, version) {
                Ok(()) => counts.certain += 1,
                Err(Error::UnknownResult) => counts.unknown += 1,
                Err(error) => assert_eq!(error, Error::WrongVersion),
            }

            (_, versions[chosen]) = self.get_versioned(key);
        }
        counts
    }

    /// Checks that the versions of `keys` add up to the number of puts that took effect.
    #[track_caller]
    pub(crate) fn check_puts(&mut self, keys: &[String], counts: PutCounts) {
        let sum: u64 = keys.iter().map(|key| self.get_versioned(key).1).sum();
        let possible = counts.certain..=counts.certain + counts.unknown;
        assert!(possible.contains(&sum), "the versions add up to {sum} after {counts:?}");
    }

    /// Counts a call, and returns the time at which it begins.
    fn begin_call(&self) -> Duration {
        self.cluster.operations.fetch_add(1, Ordering::SeqCst);
        self.cluster.began.elapsed()
    }

    fn record(&self, key: &str, kind: CallKind, value: &str, version: u64, called: Duration) {
        let returned = self.cluster.began.elapsed();
        let call = VersionedCall { kind, value: value.to_owned(), version, called, returned };
        self.cluster.history.lock().push(key, call);
    }
}

fn into_text(value: Vec<u8>) -> String {
    String::from_utf8(value).expect("the suites write only text")
}
