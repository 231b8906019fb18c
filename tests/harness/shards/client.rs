//! A clerk whose calls are counted and recorded, and what the suites of 2025 do with it again and again.

use std::iter::Sum;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_linearizability::{Action, Operation};
use oarlock_shards::{Clerk, Directory, Error};

use super::client_ends::Line;
use super::cluster::{Form, ShardCluster};
use super::versioned_history::{Call, Seen};

static CLIENTS_MADE: AtomicUsize = AtomicUsize::new(0);

pub(crate) struct Client<'a> {
    cluster: &'a ShardCluster,
    pub(crate) number: usize,
    /// Its own calls are not recorded.
    pub(crate) clerk: Clerk,
    pub(crate) line: Arc<Line>,
}

/// How many versioned puts surely took effect, and how many may have.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Puts {
    pub(crate) done: u64,
    pub(crate) maybe: u64,
}

impl Sum for Puts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self { done: a.done + b.done, maybe: a.maybe + b.maybe })
    }
}

impl<'a> Client<'a> {
    pub(crate) fn new(cluster: &'a ShardCluster) -> Self {
        let line = cluster.line();
        let clerk = match cluster.form {
            Form::Standalone => Clerk::standalone(cluster.root_ends(&line)),
            Form::Controller => Clerk::new(cluster.controller_clerk(&line), line.connect()),
            Form::Store => Clerk::new(cluster.controller(&line), line.connect()),
        };
        Self { cluster, number: CLIENTS_MADE.fetch_add(1, Ordering::SeqCst), clerk, line }
    }

    /// The same client, which believes `directory` instead of the controller.
    pub(crate) fn believing(self, directory: impl Directory) -> Self {
        Self { clerk: Clerk::new(directory, self.line.connect()), ..self }
    }

    /// The value of `key`; the empty string without one.
    pub(crate) fn get(&mut self, key: &str) -> String {
        let found = self.get_until(key, self.cluster.deadline());
        found.unwrap_or_else(|error| panic!("Get({key:?}): {error}"))
    }

    pub(crate) fn get_until(&mut self, key: &str, deadline: Instant) -> Result<String, Error> {
        let called = self.begin();
        let found = text(self.clerk.get(&self.cluster.tagged(key), deadline)?.unwrap_or_default());
        self.record(key, Action::Get { found: found.clone() }, called);
        Ok(found)
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        let (cluster, called) = (self.cluster, self.begin());
        let put = self.clerk.put(&cluster.tagged(key), value.as_bytes(), cluster.deadline());
        put.unwrap_or_else(|error| panic!("Put({key:?}): {error}"));
        self.record(key, Action::Put(value.to_owned()), called);
    }

    pub(crate) fn append(&mut self, key: &str, value: &str) {
        let (cluster, called) = (self.cluster, self.begin());
        let append = self.clerk.append(&cluster.tagged(key), value.as_bytes(), cluster.deadline());
        append.unwrap_or_else(|error| panic!("Append({key:?}): {error}"));
        self.record(key, Action::Append(value.to_owned()), called);
    }

    /// The value and the version of `key`; the empty string and 0 without one.
    pub(crate) fn get_versioned(&mut self, key: &str) -> (String, u64) {
        let (cluster, called) = (self.cluster, self.begin());
        let found = self.clerk.get_versioned(&cluster.tagged(key), cluster.deadline());
        let found = found.unwrap_or_else(|error| panic!("Get({key:?}): {error}"));
        let (value, version) =
            found.map(|(value, version)| (text(value), version)).unwrap_or_default();
        self.record_versioned(key, Seen::Got, (&value, version), called);
        (value, version)
    }

    pub(crate) fn put_versioned(
        &mut self,
        key: &str,
        value: &str,
        version: u64,
    ) -> Result<(), Error> {
        let (cluster, called) = (self.cluster, self.begin());
        let put = self.clerk.put_versioned(
            &cluster.tagged(key),
            value.as_bytes(),
            version,
            cluster.deadline(),
        );
        let seen = match &put {
            Ok(()) => Seen::Put,
            Err(Error::UnknownResult) if Instant::now() < cluster.deadline() => Seen::Maybe,
            Err(Error::WrongVersion | Error::NoKey) => Seen::Refused,
            Err(error) => panic!("Put({key:?}, {version}): {error}"),
        };
        self.record_versioned(key, seen, (value, version), called);
        put
    }

    #[track_caller]
    pub(crate) fn check_versioned(&mut self, key: &str, value: &str, version: u64) {
        assert_eq!(self.get_versioned(key), (value.to_owned(), version), "Get({key:?})");
    }

    /// A put with which no other competes, so that it has taken effect even if its reply was lost.
    #[track_caller]
    pub(crate) fn put_alone(&mut self, key: &str, value: &str, version: u64) {
        let put = self.put_versioned(key, value, version);
        assert!(
            matches!(put, Ok(()) | Err(Error::UnknownResult)),
            "Put({key:?}, {version}): {put:?}"
        );
    }

    /// Puts at `version`, and at each next one, until a put surely took effect. Returns the version after that.
    pub(crate) fn put_surely(&mut self, key: &str, value: &str, mut version: u64) -> u64 {
        while self.put_versioned(key, value, version).is_err() {
            version += 1;
        }
        version + 1
    }

    /// Until `done`: puts one of `keys` at the version that it read last, reads it, and pauses.
    pub(crate) fn race(&mut self, keys: &[String], pause: Duration, done: &AtomicBool) -> Puts {
        let (mut puts, mut versions) = (Puts::default(), vec![0; keys.len()]);
        while !done.load(Ordering::SeqCst) {
            let i = self.cluster.random.below(keys.len());
            let value = format!("client {} at {}", self.number, versions[i]);
            match self.put_versioned(&keys[i], &value, versions[i]) {
                Ok(()) => puts.done += 1,
                Err(Error::UnknownResult) => puts.maybe += 1,
                Err(error) => assert_eq!(error, Error::WrongVersion),
            }
            (_, versions[i]) = self.get_versioned(&keys[i]);
            thread::sleep(pause);
        }
        puts
    }

    /// Checks that the versions of `keys` add up to the puts that took effect.
    #[track_caller]
    pub(crate) fn check_puts(&mut self, keys: &[String], puts: Puts) {
        let sum: u64 = keys.iter().map(|key| self.get_versioned(key).1).sum();
        assert!(
            (puts.done..=puts.done + puts.maybe).contains(&sum),
            "{sum} versions after {puts:?}"
        );
    }

    fn begin(&self) -> Duration {
        self.cluster.operations.fetch_add(1, Ordering::SeqCst);
        self.cluster.began.elapsed()
    }

    fn record(&self, key: &str, action: Action, called: Duration) {
        let (key, returned) = (key.to_owned(), Some(self.cluster.began.elapsed()));
        self.cluster.history.lock().push(Operation {
            client: self.number,
            key,
            action,
            called,
            returned,
        });
    }

    fn record_versioned(
        &self,
        key: &str,
        seen: Seen,
        (value, version): (&str, u64),
        called: Duration,
    ) {
        let (value, returned) = (value.to_owned(), self.cluster.began.elapsed());
        self.cluster.versions.lock().push(key, Call { seen, value, version, called, returned });
    }
}

fn text(value: Vec<u8>) -> String {
    String::from_utf8(value).expect("values of the suites are text")
}
