//! The per-connection state that `serving::late_writes` uses to avoid executing a delayed write
//! after its client has disconnected.

use std::time::Instant;

#[derive(Default)]
pub(in crate::resp) struct Lateness {
    /// When a command was last parsed or executed. `None` while the connection waits for its client to send or read.
    pub(in crate::resp) waits_since: Option<Instant>,
    /// Whether commands have waited past the lateness threshold, and the client has not been
    /// confirmed as connected since.
    pub(in crate::resp) is_late: bool,
    /// Present if the socket was full while the connection was late, until the drain has ended.
    pub(in crate::resp) drain: Option<Drain>,
    /// Whether the client counts as gone, because a write was refused or the input has ended during a drain.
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
    /// The time and the number of unparsed bytes at which the drain ends. `None` until a write
    /// command starts it.
    pub(in crate::resp) limits: Option<(Instant, usize)>,
}
