//! The links between hosts: whether each is cut, and how fast it is.

use std::time::Duration;

use crate::host::Host;
use crate::number_map::NumberMap;

/// The path from one host to another. The opposite direction is a link of its own.
#[derive(Clone, Copy, Default)]
pub(crate) struct Link {
    pub(crate) is_cut: bool,
    /// `None` if any number of bytes pass at once.
    pub(crate) bytes_per_second: Option<u64>,
    /// When the bytes that are queued on the link will have passed.
    busy_until: Duration,
}

impl Link {
    /// Queues `bytes` behind those that are already on the link. Returns when they will have passed.
    pub(crate) fn enqueue(&mut self, bytes: usize, now: Duration) -> Duration {
        let time = self.bytes_per_second.map_or(Duration::ZERO, |rate| {
            Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate)
        });
        self.busy_until = self.busy_until.max(now) + time;
        self.busy_until
    }
}

#[derive(Default)]
pub(crate) struct Links(NumberMap<(Host, Host), Link>);

impl Links {
    pub(crate) fn get(&self, from: Host, to: Host) -> Link {
        self.0.get(&(from, to)).copied().unwrap_or_default()
    }

    pub(crate) fn link(&mut self, from: Host, to: Host) -> &mut Link {
        self.0.entry((from, to)).or_default()
    }
}
