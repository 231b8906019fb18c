//! What a connection keeps for the rule against late writes, which `serving::late_writes` applies.

use std::time::Instant;

#[derive(Default)]
pub(in crate::resp) struct Lateness {
    /// When a command was last parsed or executed. `None` while the connection waits for its client to send or read.
    pub(in crate::resp) waits_since: Option<Instant>,
    /// Whether commands have waited too long, and the client has not been seen connected since.
    pub(in crate::resp) is_late: bool,
    /// Present if the socket was full while the connection was late, until the drain has ended.
    pub(in crate::resp) drain: Option<Drain>,
    /// Whether the client counts as gone, because a write was refused or the input has ended during a drain.
    pub(in crate::resp) is_gone: bool,
    /// The end of the last pause of the process after which this socket was examined.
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

/// The reading by which the node finds out whether the client of a full socket has left.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::resp) struct Drain {
    /// Whether it goes on while the clients' memory is scarce.
    pub(in crate::resp) ignores_scarcity: bool,
    /// The time and the number of unparsed bytes at which it ends. `None` until a write begins it.
    pub(in crate::resp) limits: Option<(Instant, usize)>,
}
