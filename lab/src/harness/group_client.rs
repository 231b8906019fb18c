//! The client that the suites of the course's 2025 edition use. It wraps a clerk, and counts and
//! records the clerk's calls. This file also has the sequences of calls that several of those
//! suites make.

use std::assert_matches;
use std::iter::Sum;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::group_cluster::GroupCluster;
use super::platform::EndId;
use super::versioned_cluster::VersionedClerk;
use super::versioned_history::{CallKind, VersionedCall};
use crate::record::FIRST_CLERK;
use crate::versioned::PutError;

/// A client in a test. Its methods panic on any error that the test does not expect.
pub(crate) struct Client<'a> {
    cluster: &'a GroupCluster,
    number: usize,
    clerk: Box<dyn VersionedClerk>,
    /// The clerk's ends, indexed by server.
    pub(crate) ends: Vec<EndId>,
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
        Self::with_ends_to(cluster, 0..cluster.n)
    }

    /// A client whose ends lead to these `servers`, which may contain duplicates.
    pub(crate) fn with_ends_to(
        cluster: &'a GroupCluster,
        servers: impl IntoIterator<Item = usize>,
    ) -> Self {
        let number = cluster.clients_made.fetch_add(1, Ordering::SeqCst);
        let ends: Vec<_> =
            servers.into_iter().map(|i| cluster.make_end(FIRST_CLERK + number, i)).collect();
        cluster.reach_all(&ends);

        let mut rotated = ends.clone();
        rotated.rotate_left(cluster.random.below(cluster.n));
        let clerk = (cluster.group.make_clerk)(&rotated);
        Self { cluster, number, clerk, ends }
    }

    /// The value and the version of `key`; the empty string and 0 if the key does not exist.
    pub(crate) fn get_versioned(&mut self, key: &str) -> (String, u64) {
        let called = self.begin_call();
        let found = self.clerk.get(key);
        assert!(!matches!(found, Some((_, 0))), "Get({key:?}) found a key of version 0");
        let (value, version) = found.unwrap_or_default();

        self.record(key, CallKind::Get, &value, version, called);
        (value, version)
    }

    pub(crate) fn put_versioned(
        &mut self,
        key: &str,
        value: &str,
        version: u64,
    ) -> Result<(), PutError> {
        let called = self.begin_call();
        let result = self.clerk.put(key, value, version);

        let kind = match &result {
            Ok(()) => CallKind::Put,
            Err(PutError::Maybe) => CallKind::MaybePut,
            Err(PutError::Version | PutError::NoKey) => CallKind::RefusedPut,
        };
        if kind == CallKind::MaybePut && !self.cluster.group.may_doubt_refusals {
            self.cluster.check_doubt(key, self.cluster.began.elapsed().saturating_sub(called));
        }
        self.record(key, kind, value, version, called);
        result
    }

    #[track_caller]
    pub(crate) fn check_versioned(&mut self, key: &str, value: &str, version: u64) {
        let found = self.get_versioned(key);
        let expected = (value.to_owned(), version);
        assert!(found == expected, "Get({key:?}) returned {found:?}, not {expected:?}");
    }

    /// Puts a key that no other client is writing. The result `Maybe` is accepted too: without a
    /// competing put, this put has taken effect even if its reply was lost.
    #[track_caller]
    pub(crate) fn put_uncontended(&mut self, key: &str, value: &str, version: u64) {
        let result = self.put_versioned(key, value, version);
        assert_matches!(
            result,
            Ok(()) | Err(PutError::Maybe),
            "Put({key:?}, {version}): {result:?}"
        );
    }

    /// Puts `key` at `version`. As long as the put is not certain to have taken effect, tries again
    /// with the next higher version. Returns the key's new version.
    pub(crate) fn put_until_certain(&mut self, key: &str, value: &str, mut version: u64) -> u64 {
        while self.put_versioned(key, value, version).is_err() {
            version += 1;
        }
        version + 1
    }

    /// Competes with other clients for `keys` until `done` is set. In each round the client calls
    /// `pause`, picks a random key, and puts it at the version that it last read. It then reads the
    /// key to learn the current version.
    pub(crate) fn race(
        &mut self,
        keys: &[String],
        done: &AtomicBool,
        pause: impl Fn(),
    ) -> PutCounts {
        let mut counts = PutCounts::default();
        let mut versions = vec![0; keys.len()];
        while !done.load(Ordering::SeqCst) {
            pause();
            let chosen = self.cluster.random.below(keys.len());
            let key = &keys[chosen];
            let version = versions[chosen];

            let value = format!("client {} at {version}", self.number);
            match self.put_versioned(key, &value, version) {
                Ok(()) => counts.certain += 1,
                Err(PutError::Maybe) => counts.unknown += 1,
                Err(error) => assert_eq!(error, PutError::Version, "a put that lost the race"),
            }

            (_, versions[chosen]) = self.get_versioned(key);
        }
        counts
    }

    /// Checks that the versions of `keys` add up to the number of puts that took effect.
    #[track_caller]
    pub(crate) fn check_puts(&mut self, keys: &[String], counts: PutCounts) {
        let sum: u64 = keys.iter().map(|key| self.get_versioned(key).1).sum();
        let PutCounts { certain, unknown } = counts;
        if sum < certain {
            self.cluster.check_history();
        }
        assert!(
            (certain..=certain + unknown).contains(&sum),
            "the versions add up to {sum} after {certain} puts that took effect, and {unknown} \
             that may have: no put may be lost, and the result of a retried put that finds \
             another version is `Maybe`"
        );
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
