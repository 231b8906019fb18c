//! The counters and messages that a successful attempt reports to the coordinator.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The maximum number of counters per task. It is limited because they are sent in one message, and
/// stored in the log.
const COUNTERS_MAX: usize = 500;

/// The names of a counter and its group are cut to this many characters.
const NAME_CHARS_MAX: usize = 100;

/// An attempt stops collecting messages once it has this many bytes of them.
const MESSAGE_BYTES_MAX: usize = 128 << 10;

/// Named sums, each in a named group, like the counters of Hadoop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The sums, by group and name.
    sums: BTreeMap<(String, String), i64>,
    has_dropped: bool,
}

impl Counters {
    /// Adds `amount` to a counter. If there are 500 counters already, a new one is dropped.
    pub fn add(&mut self, group: &str, name: &str, amount: i64) {
        let shorten = |name: &str| name.chars().take(NAME_CHARS_MAX).collect();
        let key = (shorten(group), shorten(name));
        if self.sums.len() >= COUNTERS_MAX && !self.sums.contains_key(&key) {
            self.has_dropped = true;
            return;
        }
        let sum = self.sums.entry(key).or_default();
        *sum = sum.saturating_add(amount);
    }

    /// Adds all counters of `other`.
    pub fn add_all(&mut self, other: &Self) {
        self.has_dropped |= other.has_dropped;
        for (group, name, amount) in other.iter() {
            self.add(group, name, amount);
        }
    }

    /// The group, name and sum of each counter, sorted by group and name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, i64)> {
        self.sums.iter().map(|((group, name), sum)| (group.as_str(), name.as_str(), *sum))
    }

    /// Whether amounts were dropped because there were too many counters. Any sum may then be
    /// incomplete.
    pub fn has_dropped(&self) -> bool {
        self.has_dropped
    }
}

/// The counters and messages of one attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TaskSummary {
    /// This attempt's counters. They are added to the job's counters only if this is the attempt that finishes its
    /// task.
    pub counters: Counters,
    /// The number of records that a map task has made.
    pub(super) records: u64,
    pub(super) messages: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl TaskSummary {
    /// Adds a message for the user, which the coordinator logs.
    pub fn say(&mut self, message: String) {
        if self.messages.iter().map(String::len).sum::<usize>() < MESSAGE_BYTES_MAX {
            self.messages.push(message);
        }
    }

    /// Adds a warning, which the coordinator logs once however many tasks have it.
    pub fn warn(&mut self, warning: &str) {
        if !self.warnings.iter().any(|known| known == warning) {
            self.warnings.push(warning.to_owned());
        }
    }
}
