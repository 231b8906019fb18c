//! What a connection keeps for the rule against late writes, which `serving::late_writes` applies.

use std::time::Instant;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, not a state")]
pub(in crate::resp) struct Lateness {
    /// When the connection last made progress. `None` while it waits for its client to send or read.
    pub(in crate::resp) waits_since: Option<Instant>,
    /// Whether commands have waited too long, and the client has not been seen connected since.
    pub(in crate::resp) is_late: bool,
    /// Whether the socket was full when the connection became late.
    pub(in crate::resp) needs_drain: bool,
    pub(in crate::resp) drain: Option<Drain>,
    /// Whether the input has ended during a drain.
    pub(in crate::resp) is_presumed_gone: bool,
    /// Whether a write has been refused, and the client has been counted as lost.
    pub(in crate::resp) has_refused: bool,
}

/// How far the node reads on in order to see whether the client has left.
#[derive(Clone, Copy, Debug)]
pub(in crate::resp) struct Drain {
    pub(in crate::resp) until: Instant,
    pub(in crate::resp) bytes_max: usize,
}
