//! Finds the longest queues for the console. It runs only when the page requests it, and does a limited amount of work
//! each time.
//!
//! The work is done in *passes*, which the code calls looks. Requests that arrive within `LOOK_INTERVAL_MIN` of a pass
//! share its result. A pass first measures the longest known queues again. It then advances two incremental scans in
//! each of this node's groups: a fast scan that skips most keys and finds only long queues, and a full scan that visits
//! all keys.
//!
//! A scan advances in short steps, which run between two log entries on the thread that applies the group's log (the
//! applier). It reads this node's local state, without contacting a leader.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Keyspace, Queue, QueueSearch};
use oarlock_kvserver::{KvMachine, KvServer};
use oarlock_raft::EntryId;
use parking_lot::Mutex;
use serde::Serialize;

const QUEUES_MAX: usize = 10;

/// The amount of work in one step of a scan, measured in keys. A step blocks the thread that applies the log, and at
/// this size takes less than a millisecond.
const STEP_KEYS: usize = 1000;

/// A pass takes up to this many steps in total, or up to two per group if that is more.
const LOOK_STEPS: usize = 64;
const LOOK_TIME_MAX: Duration = Duration::from_millis(500);

/// Passes start at least this far apart, however many browsers request them.
const LOOK_INTERVAL_MIN: Duration = Duration::from_millis(900);

/// If no pass has run for this long, the scans discard their results and start over.
const FORGET_AFTER: Duration = Duration::from_secs(30);

/// How much of the keyspace the scans have covered. The variants are ordered from least to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Coverage {
    /// Any queue may be missing.
    #[default]
    Sample,
    /// Only queues of a few KiB may be missing.
    LongQueues,
    AllKeys,
}

/// The longest queues, the longest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Longest {
    pub(super) queues: Vec<Queue>,
    pub(super) coverage: Coverage,
}

#[derive(Default)]
pub(super) struct QueueFinder {
    /// Held during a pass. It is only taken with `try_lock`: a concurrent request gets `latest` instead of waiting.
    searches: Mutex<Searches>,
    latest: Mutex<Longest>,
}

#[derive(Default)]
struct Searches {
    by_group: BTreeMap<u64, GroupSearch>,
    looked_at: Option<Instant>,
    /// The number of passes so far. Each pass starts with a different group, so that every group is scanned even if
    /// passes run out of time.
    looks: usize,
}

struct GroupSearch {
    /// Each scan, with the coverage that is reached when it completes.
    searches: [(QueueSearch, Coverage); 2],
    found: Longest,
}

impl QueueFinder {
    /// Runs a pass over the replicas in `members`, unless one is running or ran recently. Returns the latest result.
    pub(super) fn longest(&self, mut members: Vec<(u64, KvServer)>) -> Longest {
        if let Some(mut searches) = self.searches.try_lock()
            && searches.looked_at.is_none_or(|at| at.elapsed() >= LOOK_INTERVAL_MIN)
        {
            let longest = searches.look(&mut members);
            *self.latest.lock() = longest;
        }
        self.latest.lock().clone()
    }
}

impl Searches {
    fn look(&mut self, members: &mut [(u64, KvServer)]) -> Longest {
        let now = Instant::now();
        let is_recent = self.looked_at.replace(now).is_some_and(|at| now - at < FORGET_AFTER);
        self.by_group.retain(|group, _| is_recent && members.iter().any(|(it, _)| it == group));
        self.looks += 1;

        let group_count = members.len().max(1);
        let steps_each = (LOOK_STEPS / 2 / group_count).max(1);
        members.rotate_left(self.looks % group_count);
        for (group, server) in members {
            let search = self.by_group.entry(*group).or_insert_with(GroupSearch::new);
            search.look(server, steps_each, now + LOOK_TIME_MAX);
        }

        let found = || self.by_group.values().map(|search| &search.found);
        let mut queues = found().flat_map(|it| it.queues.clone()).collect();
        keep_longest(&mut queues);
        Longest { queues, coverage: found().map(|it| it.coverage).min().unwrap_or_default() }
    }
}

impl GroupSearch {
    fn new() -> Self {
        let searches = [
            (QueueSearch::of_long(), Coverage::LongQueues),
            (QueueSearch::of_all(), Coverage::AllKeys),
        ];
        Self { searches, found: Longest::default() }
    }

    /// Advances each scan by up to `steps_each` steps. A completed scan starts over in the next pass.
    fn look(&mut self, server: &KvServer, steps_each: usize, deadline: Instant) -> Option<()> {
        let known = self.found.queues.clone();
        self.found.queues = on_applier(server, deadline, move |keyspace| {
            known.iter().filter_map(|queue| Queue::at(keyspace, queue.db, &queue.key)).collect()
        })?;

        for (nth, (search, coverage)) in self.searches.iter_mut().enumerate() {
            for _ in 0..steps_each {
                let mut advanced = *search;
                let step =
                    move |keyspace: &Keyspace| (advanced.advance(keyspace, STEP_KEYS), advanced);
                let (queues, advanced) = on_applier(server, deadline, step)?;
                *search = advanced;
                self.found.queues.extend(queues);
                keep_longest(&mut self.found.queues);

                if search.is_done() {
                    self.found.coverage = self.found.coverage.max(*coverage);
                    *search = Self::new().searches[nth].0;
                    break;
                }
            }
        }
        Some(())
    }
}

/// Runs `read` on the local state of `server`, however stale that is. Returns `None` if `deadline` passes first.
fn on_applier<T: Send + 'static>(
    server: &KvServer,
    deadline: Instant,
    read: impl FnOnce(&Keyspace) -> T + Send + 'static,
) -> Option<T> {
    if Instant::now() >= deadline {
        return None;
    }
    let read = |machine: &KvMachine| read(machine.keyspace());
    server.replicated().read_from_until(EntryId::default(), read, deadline).ok()
}

/// Keeps the longest queues, without duplicates. A queue may be found twice: by both scans, or in two groups while its
/// slot migrates.
fn keep_longest(queues: &mut Vec<Queue>) {
    queues.sort_by(|left, right| (left.db, &left.key).cmp(&(right.db, &right.key)));
    queues.dedup_by(|left, right| left.db == right.db && left.key == right.key);
    queues.sort_by_key(|queue| Reverse(queue.len));
    queues.truncate(QUEUES_MAX);
}
