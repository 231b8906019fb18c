//! The per-connection state that `serving::late_writes` uses to avoid executing a delayed write
//! after its client has disconnected.

use std::time::Instant;

#[derive(Default)]
pub(in crate::resp) struct Lateness {
    /// When a command was last parsed or a request was partly executed, or since when a new connection's first input
    /// may have waited. `None` while the connection waits for its client to send or read.
    pub(in crate::resp) waits_since: Option<Instant>,
    /// Whether commands have waited for longer than `LATE_AFTER` (2 s), and the node has not
    /// verified since then that the client is still connected. It is also cleared once no delayed
    /// command remains.
    pub(in crate::resp) is_late: bool,
    /// Set if the socket's receive buffer was full while the commands were late. A disconnection
    /// could then be hidden behind the unread input, so the socket must be drained first.
    pub(in crate::resp) drain: Option<Drain>,
    /// Whether the client is considered disconnected: one of its late writes has been refused, or
    /// its input has ended while a write waited for a drain.
    pub(in crate::resp) is_gone: bool,
    /// The end of the most recent process pause after which this socket has been examined.
    pub(in crate::resp) examined_after: Option<Instant>,
}

impl Lateness {
    pub(in crate::resp) fn drains_until(&self) -> Option<Instant> {
        Some(self.drain?.limits?.0)
    }

    pub(in crate::resp) fn is_draining(&self) -> bool {
        self.drains_until().is_some()
    }
}

/// A *drain* reads the input out of a full socket, to find out whether its client has disconnected.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::resp) struct Drain {
    /// Whether the drain continues even while client memory is scarce.
    pub(in crate::resp) ignores_scarcity: bool,
    /// The time and the number of unparsed bytes at which the drain ends. `None` while the drain is
    /// pending: until a write arrives, or the connection has executed all its input.
    pub(in crate::resp) limits: Option<(Instant, usize)>,
}
