//! The user and address of each client that changes users, settings or members at this node, or flushes a database.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Instant;

use parking_lot::Mutex;

/// The target of these lines in the node's log. A logger should leave none of them out.
#[doc(hidden)]
pub const AUDIT_TARGET: &str = "AUDIT";

/// The console shows this many.
const RECENT_MAX: usize = 20;

#[derive(Debug, Default)]
pub(in crate::resp) struct Audit(Mutex<VecDeque<(Instant, String)>>);

impl Audit {
    /// Logs that `user` at `address` has performed `action`.
    pub(in crate::resp) fn record(&self, user: &str, address: impl Display, action: impl Display) {
        let sentence = format!("user {} at {address} {action}", user.escape_debug());
        log::info!(target: AUDIT_TARGET, "{sentence}");

        let mut recent = self.0.lock();
        recent.push_front((Instant::now(), sentence));
        recent.truncate(RECENT_MAX);
    }

    pub(in crate::resp) fn recent(&self) -> Vec<(Instant, String)> {
        self.0.lock().clone().into()
    }
}
