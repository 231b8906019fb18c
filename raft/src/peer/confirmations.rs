//! Withholds the results of short reads until a majority has confirmed that this peer still leads.
//! A *short read* runs on the caller's thread instead of the applier, before the leader has sent
//! the round of messages that confirms it. See "Short reads" in `rules/reads.rs`.
//!
//! The results are delivered by the thread that completes the round, usually by handling a
//! follower's reply, so the applier need not be woken. If that thread is about to sleep on a
//! condition variable, the replication thread delivers the results instead.

use crate::error::ReadError;
use crate::peer::{Confirmed, Shared, State};
use crate::types::Index;

impl Shared {
    /// Withholds `result` until a majority has confirmed this peer's leadership, and then passes it
    /// to `done`. The caller has just read `result` from a state that includes the entries up to
    /// `applied`.
    ///
    /// Returns `done` without calling it if that state lacks committed entries, or if this peer
    /// cannot serve reads.
    pub(crate) fn confirm_read<R, D>(&self, applied: Index, result: R, done: D) -> Result<(), D>
    where
        R: Send + 'static,
        D: FnOnce(Result<R, ReadError>) + Send + 'static,
    {
        let Ok(mut state) = self.running() else { return Err(done) };
        let now = oarlock_sync::now();
        let Some(confirmation) = state.rules.begin_confirmation(applied, now) else {
            return Err(done);
        };
        state.unconfirmed.push_back((confirmation, Box::new(|it| done(it.map(|()| result)))));
        self.end_step_and_send(state, now);
        Ok(())
    }
}

impl State {
    /// Whether the oldest withheld result has been confirmed, or has failed.
    pub(super) fn has_settled_reads(&self) -> bool {
        self.oldest_verdict().is_some()
    }

    /// Removes the reads that have been confirmed or have failed. The caller runs their callbacks
    /// outside the lock.
    pub(super) fn take_settled_reads(&mut self) -> Vec<(Confirmed, Result<(), ReadError>)> {
        let mut settled = Vec::new();
        while let Some(is_confirmed) = self.oldest_verdict()
            && let Some((_, done)) = self.unconfirmed.pop_front()
        {
            let lost = || ReadError::NotLeader { leader: self.rules.leader() };
            settled.push((done, is_confirmed.then_some(()).ok_or_else(lost)));
        }
        settled
    }

    fn oldest_verdict(&self) -> Option<bool> {
        self.rules.is_confirmed(self.unconfirmed.front()?.0)
    }
}
