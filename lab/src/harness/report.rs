//! Prints the report of a test. When the test begins, it prints the name and the seed. When the
//! test has passed, it prints a line of statistics in the course's format, followed by the
//! processor time if that is known.

use std::sync::Arc;
use std::time::Duration;

use super::platform::Platform;
use crate::record::Kind;
use crate::rt::Instant;
use crate::rt::current::{record, say};

/// The counters of a cluster at one moment.
#[derive(Clone, Copy, Default)]
pub struct Counters {
    /// The number of calls on the network.
    pub rpcs: u64,
    /// The bytes of their messages.
    pub bytes: u64,
    /// The highest index that any server applied.
    pub max_index: u64,
    /// The number of calls that clerks have made.
    pub ops: u64,
}

/// A test under way.
pub struct Report {
    platform: Arc<dyn Platform>,
    began: Instant,
    cpu_at_begin: Option<Duration>,
    at_begin: Counters,
    peers: usize,
}

impl Report {
    /// Prints that the test `name` begins.
    pub(super) fn begin(
        platform: Arc<dyn Platform>,
        name: &str,
        peers: usize,
        at_begin: Counters,
    ) -> Self {
        say(&format!("Test {name} ... (OARLOCK_SEED={})", platform.seed()));
        record(Kind::Begin { title: name.to_owned(), servers: peers }, None);
        Self { began: Instant::now(), cpu_at_begin: platform.cpu_time(), platform, at_begin, peers }
    }

    /// Prints that a Raft test has passed: seconds, peers, RPCs, bytes, committed entries.
    pub fn raft_passed(&self, now: Counters) {
        let bytes = now.bytes - self.at_begin.bytes;
        let committed = now.max_index - self.at_begin.max_index;
        say(&format!("{} {bytes:7} {committed:4}{}", self.passed(now), self.cpu()));
    }

    /// Prints that a key-value test has passed: seconds, peers, RPCs, calls of clerks.
    pub fn kv_passed(&self, now: Counters) {
        say(&format!("{} {:4}{}", self.passed(now), now.ops - self.at_begin.ops, self.cpu()));
    }

    fn passed(&self, now: Counters) -> String {
        let seconds = self.began.elapsed().as_secs_f64();
        let rpcs = now.rpcs - self.at_begin.rpcs;
        format!("  ... Passed --  {seconds:4.1}  {} {rpcs:5}", self.peers)
    }

    /// The processor time since the test began, where it is known: ` (0.31 s CPU)`.
    fn cpu(&self) -> String {
        let Some((before, now)) = self.cpu_at_begin.zip(self.platform.cpu_time()) else {
            return String::new();
        };
        format!(" ({:.2} s CPU)", now.saturating_sub(before).as_secs_f64())
    }
}
