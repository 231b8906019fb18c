//! The time by which an import judges expiry.
//!
//! It is the cluster's. By a wrong clock of this machine, the import would leave out keys that are alive,
//! or give them too early an expiry.

use std::time::{Duration, Instant, SystemTime};

use oarlock_cli::resp::Reply;
use oarlock_keyspace::rdb_file::KeyRecord;

/// A Unix time, which runs on by this machine's monotonic clock.
#[derive(Clone, Copy)]
pub(super) struct UnixClock {
    unix: Duration,
    read_at: Instant,
}

impl UnixClock {
    /// The clock that shows the `reply` to `TIME` now; `None` if the reply is no time.
    pub(super) fn of_reply(reply: &Reply) -> Option<Self> {
        let number = |item: &Reply| str::from_utf8(item.bytes()?).ok()?.parse().ok();
        let [seconds, micros] = reply.items() else { return None };
        let unix = Duration::from_secs(number(seconds)?) + Duration::from_micros(number(micros)?);
        Some(Self { unix, read_at: Instant::now() })
    }

    pub(super) fn of_this_machine() -> Self {
        let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self { unix, read_at: Instant::now() }
    }

    pub(super) fn millis(self) -> u64 {
        (self.unix + self.read_at.elapsed()).as_millis() as u64
    }

    pub(super) fn has_expired(self, record: &KeyRecord) -> bool {
        record.expiry_millis.is_some_and(|millis| millis <= self.millis())
    }
}
