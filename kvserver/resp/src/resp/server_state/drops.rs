//! Counts and logs the client connections that end abnormally.
//!
//! A client that reconnects in a loop must not fill the disk. So the log lines are rate-limited by
//! a token bucket for each reason. Beyond that limit, a drop is still counted, but logged only at
//! the level `debug`.

use std::fmt::Display;
use std::time::{Duration, Instant};

use log::Level;
use parking_lot::Mutex;

/// This many drops of one reason are logged in a row.
const BURST_LINES: u32 = 100;

/// After those, one more line is allowed each time this has passed.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// Why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum DropReason {
    /// The clients' memory was used up, and this client held the most.
    Memory,
    /// The client did not read its replies in time.
    Timeout,
    /// The client sent something that is not a valid command.
    Protocol,
    /// Another client ran `CLIENT KILL`, deleted the user, or revoked its permissions.
    Killed,
    /// The node has as many clients as it allows.
    Maxclients,
    /// The client did not authenticate in time, or before another one needed its place.
    Unauthenticated,
    /// The node stopped before the client had all its replies.
    Shutdown,
    /// The connection broke, or the client closed it, while a command or a reply was under way.
    Lost,
    /// The client is a subscriber, and would have missed messages.
    Gap,
    /// A system call of this node failed.
    Error,
    /// The TLS handshake failed, or only one side uses TLS.
    Tls,
}

impl DropReason {
    /// All reasons, in the order of their declaration.
    pub(in crate::resp) const ALL: [Self; 11] = [
        Self::Memory,
        Self::Timeout,
        Self::Protocol,
        Self::Killed,
        Self::Maxclients,
        Self::Unauthenticated,
        Self::Shutdown,
        Self::Lost,
        Self::Gap,
        Self::Error,
        Self::Tls,
    ];

    /// The field of `INFO` that counts this reason.
    pub(in crate::resp) fn field(self) -> String {
        format!("dropped_clients_{self:?}").to_lowercase()
    }

    fn level(self) -> Level {
        match self {
            Self::Killed | Self::Lost => Level::Info,
            Self::Error => Level::Error,
            _ => Level::Warn,
        }
    }
}

/// The dropped connections of one front end.
#[derive(Debug, Default)]
pub(in crate::resp) struct Drops {
    /// Indexed by [`DropReason`].
    tallies: Mutex<[Tally; DropReason::ALL.len()]>,
}

/// The drops of one reason.
#[derive(Debug, Default)]
struct Tally {
    count: u64,
    /// The drops since the last line.
    unlogged: u64,
    /// When the token bucket for log lines will be full again.
    refilled_at: Option<Instant>,
}

impl Tally {
    /// Counts a drop. If it may be logged, returns how many drops before it were not.
    fn add(&mut self, now: Instant) -> Option<u64> {
        self.count += 1;
        let refilled_at = self.refilled_at.map_or(now, |at| at.max(now)) + LINE_INTERVAL;
        if refilled_at > now + LINE_INTERVAL * BURST_LINES {
            self.unlogged += 1;
            return None;
        }
        self.refilled_at = Some(refilled_at);
        Some(std::mem::take(&mut self.unlogged))
    }
}

impl Drops {
    /// Records that the client at `addr` is dropped. `why` is a clause for the log.
    pub(in crate::resp) fn record(&self, reason: DropReason, addr: &str, why: impl Display) {
        let unlogged = self.tallies.lock()[reason as usize].add(Instant::now());
        let level = if unlogged.is_some() { reason.level() } else { Level::Debug };
        let others = match unlogged {
            Some(count @ 1..) => format!(" ({count} more like it were not logged)"),
            _ => String::new(),
        };
        log::log!(target: "CLNT", level, "dropped the client {addr}: {why}{others}");
    }

    /// The number of drops for `reason`.
    pub(in crate::resp) fn count(&self, reason: DropReason) -> u64 {
        self.tallies.lock()[reason as usize].count
    }

    /// Sets all counts to zero.
    pub(super) fn reset(&self) {
        self.tallies.lock().iter_mut().for_each(|tally| tally.count = 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_drops_is_counted_in_full_and_logged_once_a_second() {
        let start = Instant::now();
        let mut tally = Tally::default();
        let lines = (0..1000).filter_map(|_| tally.add(start)).count();
        assert_eq!((lines, tally.count), (100, 1000));

        assert_eq!(tally.add(start + LINE_INTERVAL), Some(900));
        assert_eq!(tally.add(start + LINE_INTERVAL), None);
    }
}
