//! Runs a peer's real threads under a scheduler that explores their interleavings
//! (`oarlock_sync::model`). Each test is a small scene with a few threads, played under thousands
//! of schedules.
//!
//! The scenes check that:
//! - No thread waits for ever, or relies on a deadline to wake it.
//! - Every caller is answered exactly once.
//! - No reply is sent before its state is on disk.
//! - Committed entries are applied in order, once.
//! - `kill` returns only when the peer is gone.

mod alone;
mod cluster;
mod disk;
mod follower;
mod snapshots;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use oarlock_rpc_core::codec::Wire;
use oarlock_sync::model;
use serde::{Deserialize, Serialize};

use crate::{EntryId, Options, ReplicatedOptions, RestoreError, StateMachine};

/// How many schedules of each scene are tried, unless the environment says otherwise.
const SCHEDULES: usize = 2000;

/// The longest time that a thread may wait in these tests. It is longer than the delay of group
/// commit, and shorter than any timeout. So a longer wait means that a wake-up was lost.
const PROMPTLY: Duration = Duration::from_millis(40);

/// A command, which appends a number to the list.
#[derive(Serialize, Deserialize)]
struct Append(u64);

impl Wire for Append {}

/// A list of the applied commands, in order, which the scene can look at.
#[derive(Clone, Default)]
struct List(Arc<Mutex<Vec<(EntryId, u64)>>>);

impl List {
    fn items(&self) -> Vec<(EntryId, u64)> {
        self.0.lock().expect("no thread panics with it").clone()
    }
}

impl StateMachine for List {
    type Command = Append;
    type Output = usize;

    fn apply(&mut self, id: EntryId, Append(item): Append) -> usize {
        let mut list = self.0.lock().expect("no thread panics with it");
        assert!(list.last().is_none_or(|(before, _)| *before < id), "{id} behind {list:?}");
        list.push((id, item));
        list.len()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.items().iter().flat_map(|(_, item)| item.to_le_bytes()).collect()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// A timeout that never comes.
const NEVER: Duration = Duration::from_secs(100_000);

/// The default options, and the same random timeouts in every execution.
fn options() -> ReplicatedOptions {
    ReplicatedOptions {
        raft: Options { seed: 1, ..Options::default() },
        snapshot_log_bytes: None,
        snapshot_log_bytes_max: 0,
        timeout: NEVER,
    }
}

/// Checks that no thread relies on a timeout to wake up during some part of a test. The check is
/// skipped under schedules that make timeouts expire early.
struct Prompt {
    begun: Duration,
}

impl Prompt {
    fn begin() -> Self {
        Self { begun: model::elapsed() }
    }

    #[track_caller]
    fn end(self) {
        let took = model::elapsed().saturating_sub(self.begun);
        assert!(took <= PROMPTLY || model::deadlines_come_early(), "only after {took:?}");
    }
}

/// Counts how often each caller is answered.
#[derive(Clone, Default)]
struct Told(Arc<Mutex<Vec<u32>>>);

impl Told {
    /// Registers a caller, and returns the function that answers it.
    fn expect(&self) -> impl FnOnce() + Send + 'static {
        let notified = Arc::clone(&self.0);
        let mut counts = notified.lock().expect("no thread panics with it");
        counts.push(0);
        let caller = counts.len() - 1;
        drop(counts);
        move || notified.lock().expect("no thread panics with it")[caller] += 1
    }

    /// Asserts that every caller was answered exactly once.
    #[track_caller]
    fn check(&self) {
        let counts = self.0.lock().expect("no thread panics with it");
        assert!(counts.iter().all(|count| *count == 1), "told how often: {counts:?}");
    }
}
