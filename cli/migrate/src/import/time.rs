//! The clock by which an import decides whether keys have expired.
//!
//! The import uses the cluster's clock. If it used this machine's clock and that clock were wrong, the import could
//! leave out keys that are still alive, or make them expire too early.

use std::time::{Duration, Instant, SystemTime};

use oarlock_cli::resp::Reply;
use oarlock_keyspace::rdb_file::KeyRecord;

/// The tolerance for comparing expiry times. The times from two servers count as equal if they differ by at most this
/// many milliseconds.
pub(super) const EXPIRY_ERROR_MILLIS: u64 = 1000;

/// The reply to `PEXPIRETIME` for a key that does not exist.
pub(super) const NO_KEY: Reply = Reply::Integer(-2);

/// A Unix time that is read once, and then advanced by this machine's monotonic clock.
#[derive(Clone, Copy)]
pub(super) struct UnixClock {
    unix: Duration,
    read_at: Instant,
}

impl UnixClock {
    /// Creates a clock from the `reply` to `TIME`. Returns `None` if the reply is malformed.
    pub(super) fn from_reply(reply: &Reply) -> Option<Self> {
        let number = |item: &Reply| str::from_utf8(item.bytes()?).ok()?.parse().ok();
        let [seconds, micros] = reply.items() else { return None };
        let unix = Duration::from_secs(number(seconds)?) + Duration::from_micros(number(micros)?);
        Some(Self { unix, read_at: Instant::now() })
    }

    pub(super) fn from_system_time() -> Self {
        let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self { unix, read_at: Instant::now() }
    }

    pub(super) fn millis(self) -> u64 {
        (self.unix + self.read_at.elapsed()).as_millis() as u64
    }

    /// Whether two replies to `PEXPIRETIME` agree. Returns `None` if the key is missing on one side, and missing or
    /// about to expire on the other.
    pub(super) fn compare_expiries(self, replies: &[Reply; 2]) -> Option<bool> {
        let is_due = |reply: &Reply| {
            reply.count().is_some_and(|at| at <= self.millis() + EXPIRY_ERROR_MILLIS)
        };
        match replies.each_ref().map(Reply::count) {
            [Some(theirs), Some(ours)] => Some(theirs.abs_diff(ours) <= EXPIRY_ERROR_MILLIS),
            _ if replies.iter().all(|reply| *reply == NO_KEY || is_due(reply)) => None,
            _ => Some(replies[0] == replies[1]),
        }
    }

    pub(super) fn has_expired(self, record: &KeyRecord) -> bool {
        record.expiry_millis.is_some_and(|millis| millis <= self.millis())
    }
}
