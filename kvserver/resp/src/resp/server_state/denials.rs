//! The commands and logins that this node has refused, for `ACL LOG`, the counters and the log.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime};

use oarlock_keyspace::users::Denial;
use parking_lot::Mutex;

/// As in Redis, the log keeps this many entries.
const ENTRIES_MAX: usize = 128;

/// A repetition within this time is counted in the existing entry.
const GROUPING_TIME: Duration = Duration::from_secs(60);

/// An entry keeps this many bytes of a name that a client has sent.
const NAME_BYTES_MAX: usize = 256;

/// At most one failed login is logged per interval, so that password guessing cannot flood the
/// node's log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The reason of a failed login.
pub(in crate::resp) const LOGIN: &str = "auth";

/// One kind of refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::resp) struct Refusal {
    /// `auth`, `command`, `key` or `channel`.
    pub(in crate::resp) reason: &'static str,
    pub(in crate::resp) is_in_transaction: bool,
    pub(in crate::resp) object: Vec<u8>,
    pub(in crate::resp) user: Vec<u8>,
}

impl Refusal {
    pub(in crate::resp) fn failed_login(user: &[u8]) -> Self {
        Self {
            reason: LOGIN,
            is_in_transaction: false,
            object: b"AUTH".into(),
            user: shortened(user),
        }
    }

    pub(in crate::resp) fn denied_command(
        user: &str,
        denial: &Denial,
        is_in_transaction: bool,
    ) -> Self {
        let reason = denial.denied.name();
        Self { reason, is_in_transaction, object: shortened(&denial.object), user: user.into() }
    }
}

fn shortened(name: &[u8]) -> Vec<u8> {
    name[..name.len().min(NAME_BYTES_MAX)].to_vec()
}

/// A refusal and its repetitions.
#[derive(Clone, Debug)]
pub(in crate::resp) struct Entry {
    pub(in crate::resp) refusal: Refusal,
    pub(in crate::resp) id: u64,
    pub(in crate::resp) count: u64,
    /// Describes the last client that was refused.
    pub(in crate::resp) client: String,
    pub(in crate::resp) first_at: SystemTime,
    pub(in crate::resp) last_at: SystemTime,
}

/// The last refusals of one front end.
#[derive(Debug, Default)]
pub(in crate::resp) struct Denials(Mutex<Log>);

#[derive(Debug, Default)]
struct Log {
    /// The newest is first.
    entries: VecDeque<Entry>,
    next_id: u64,
    /// By [`Refusal::reason`].
    counts: BTreeMap<&'static str, u64>,
    /// When a failed login was last written to the node's log.
    warned_at: Option<Instant>,
}

impl Denials {
    pub(in crate::resp) fn record(&self, refusal: Refusal, client: String) {
        let now = SystemTime::now();
        let is_recent =
            |entry: &Entry| now.duration_since(entry.last_at).unwrap_or_default() < GROUPING_TIME;

        self.add_to_count(refusal.reason, &client);
        let log = &mut *self.0.lock();
        let position =
            log.entries.iter().position(|entry| entry.refusal == refusal && is_recent(entry));
        let entry = if let Some(earlier) =
            position.and_then(|position| log.entries.remove(position))
        {
            Entry { count: earlier.count + 1, client, last_at: now, ..earlier }
        } else {
            log.next_id += 1;
            Entry { refusal, id: log.next_id - 1, count: 1, client, first_at: now, last_at: now }
        };
        log.entries.push_front(entry);
        log.entries.truncate(ENTRIES_MAX);
    }

    /// The warning leaves the user out, because a password is often typed in its place.
    fn add_to_count(&self, reason: &'static str, client: &str) {
        let mut log = self.0.lock();
        let count = *log.counts.entry(reason).and_modify(|count| *count += 1).or_insert(1);
        if reason != LOGIN || log.warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        log.warned_at = Some(Instant::now());
        drop(log);

        let address =
            client.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap_or_default();
        log::warn!(
            target: "CLNT",
            "{address} sent a wrong user or password; failed logins so far: {count}. ACL LOG names the users"
        );
    }

    /// How many refusals have had this `reason`.
    pub(in crate::resp) fn count(&self, reason: &str) -> u64 {
        self.0.lock().counts.get(reason).copied().unwrap_or(0)
    }

    pub(in crate::resp) fn reset_counts(&self) {
        self.0.lock().counts.clear();
    }

    /// The last `count` entries, the newest first.
    pub(in crate::resp) fn newest(&self, count: usize) -> Vec<Entry> {
        self.0.lock().entries.iter().take(count).cloned().collect()
    }

    pub(in crate::resp) fn clear(&self) {
        self.0.lock().entries.clear();
    }
}
