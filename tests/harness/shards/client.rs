//! A clerk whose calls are counted and recorded, and the patterns of calls that the suites of 2025
//! share.

use std::iter::Sum;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_lab::harness::{CallKind, VersionedCall};
use oarlock_linearizability::{Action, Operation};
use oarlock_shards::{Clerk, Directory, Error};

use super::client_ends::ClientEnds;
use super::cluster::{RootKind, ShardCluster};

static NEXT_CLIENT_NUMBER: AtomicUsize = AtomicUsize::new(0);

/// A burst of racing clients begins this often, and lasts this long.
const BURST_EVERY_MS: u128 = 100;
const BURST_MS: u128 = 20;

/// How racing clients choose their keys and their moments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Each takes a random key, and never pauses.
    Steady,
    /// All race for one key without a pause, as in the labs, but only in short bursts. Otherwise
    /// they would keep a core busy for up to a minute. Each burst is for the next key.
    Bursts,
}

/// A client in a test. Its methods panic on any error that the test does not expect.
pub(crate) struct Client<'a> {
    cluster: &'a ShardCluster,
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
    pub(crate) fn new(cluster: &'a ShardCluster) -> Self {
        let ends = cluster.new_client_ends();
        let clerk = match cluster.root_kind {
            RootKind::Standalone => Clerk::standalone(cluster.root_ends(&ends)),
            RootKind::Controller => Clerk::new(cluster.controller_clerk(&ends), ends.connect()),
            RootKind::Store => Clerk::new(cluster.stored_controller(&ends), ends.connect()),
        };
        let number = NEXT_CLIENT_NUMBER.fetch_add(1, Ordering::SeqCst);
        Self { cluster, number, clerk, ends }
    }

    /// Makes the client look up owners in `directory`, and not at the controller.
    pub(crate) fn with_directory(self, directory: impl Directory) -> Self {
        Self { clerk: Clerk::new(directory, self.ends.connect()), ..self }
    }

    /// The value of `key`; the empty string if the key does not exist.
    pub(crate) fn get(&mut self, key: &str) -> String {
        let result = self.get_until(key, self.cluster.deadline());
        result.unwrap_or_else(|error| panic!("Get({key:?}): {error}"))
    }

    /// Like [`get`](Self::get), but returns the error if there is no answer by `deadline`.
    pub(crate) fn get_until(&mut self, key: &str, deadline: Instant) -> Result<String, Error> {
        let called = self.begin_call();
        let value = self.clerk.get(&self.cluster.tagged(key), deadline)?;

        let found = into_text(value.unwrap_or_default());
        self.record(key, Action::Get { found: found.clone() }, called);
        Ok(found)
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        let called = self.begin_call();
        self.clerk
            .put(&self.cluster.tagged(key), value.as_bytes(), self.cluster.deadline())
            .unwrap_or_else(|error| panic!("Put({key:?}): {error}"));
        self.record(key, Action::Put(value.to_owned()), called);
    }

    pub(crate) fn append(&mut self, key: &str, value: &str) {
        let called = self.begin_call();
        self.clerk
            .append(&self.cluster.tagged(key), value.as_bytes(), self.cluster.deadline())
            .unwrap_or_else(|error| panic!("Append({key:?}): {error}"));
        self.record(key, Action::Append(value.to_owned()), called);
    }

    /// The value and the version of `key`; the empty string and 0 if the key does not exist.
    pub(crate) fn get_versioned(&mut self, key: &str) -> (String, u64) {
        let called = self.begin_call();
        let found = self
            .clerk
            .get_versioned(&self.cluster.tagged(key), self.cluster.deadline())
            .unwrap_or_else(|error| panic!("Get({key:?}): {error}"));
        assert!(!matches!(found, Some((_, 0))), "Get({key:?}) found a key of version 0");
        let (value, version) = found.unwrap_or_default();

        let value = into_text(value);
        self.record_versioned(key, CallKind::Get, &value, version, called);
        (value, version)
    }

    /// Whether a get of `key` is answered within `patience`. The call is not recorded.
    pub(crate) fn is_served(&mut self, key: &str, patience: Duration) -> bool {
        self.clerk.get_versioned(&self.cluster.tagged(key), Instant::now() + patience).is_ok()
    }

    pub(crate) fn put_versioned(
        &mut self,
        key: &str,
        value: &str,
        version: u64,
    ) -> Result<(), Error> {
        let deadline = self.cluster.deadline();
        let called = self.begin_call();
        let result = self.clerk.put_versioned(
            &self.cluster.tagged(key),
            value.as_bytes(),
            version,
            deadline,
        );

        let kind = match &result {
            Ok(()) => CallKind::Put,
            Err(Error::UnknownResult) if Instant::now() < deadline => CallKind::MaybePut,
            Err(Error::WrongVersion | Error::NoKey) => CallKind::RefusedPut,
            Err(error) => panic!("Put({key:?}, {version}): {error}"),
        };
        if kind == CallKind::MaybePut && self.cluster.root_kind == RootKind::Standalone {
            self.cluster.check_doubt(key, self.cluster.began.elapsed().saturating_sub(called));
        }
        self.record_versioned(key, kind, value, version, called);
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

    /// Competes with other clients until `done` is set. Each round puts one of `keys` at the
    /// version that this client read last, and reads the key again.
    pub(crate) fn race(&mut self, keys: &[String], pace: Pace, done: &AtomicBool) -> PutCounts {
        let mut counts = PutCounts::default();
        let mut versions = vec![0; keys.len()];
        while !done.load(Ordering::SeqCst) {
            let chosen = match pace {
                Pace::Steady => self.cluster.random.below(keys.len()),
                Pace::Bursts => self.await_burst() % keys.len(),
            };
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

    /// Waits for the next burst unless one is under way, and returns the burst's number.
    fn await_burst(&self) -> usize {
        let now_ms = self.cluster.began.elapsed().as_millis();
        let (burst, into_ms) = ((now_ms / BURST_EVERY_MS) as usize, now_ms % BURST_EVERY_MS);
        if into_ms < BURST_MS {
            return burst;
        }
        thread::sleep(Duration::from_millis((BURST_EVERY_MS - into_ms) as u64));
        burst + 1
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

    fn record(&self, key: &str, action: Action, called: Duration) {
        let returned = Some(self.cluster.began.elapsed());
        let key = key.to_owned();
        let operation = Operation { client: self.number, key, action, called, returned };
        self.cluster.history.lock().push(operation);
    }

    fn record_versioned(
        &self,
        key: &str,
        kind: CallKind,
        value: &str,
        version: u64,
        called: Duration,
    ) {
        let returned = self.cluster.began.elapsed();
        let call = VersionedCall { kind, value: value.to_owned(), version, called, returned };
        self.cluster.versioned_history.lock().push(key, call);
    }
}

fn into_text(value: Vec<u8>) -> String {
    String::from_utf8(value).expect("the suites write only text")
}
