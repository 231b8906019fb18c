//! Holds the results of short reads until a read round has confirmed them.
//!
//! The thread whose step ends the round also passes the results on, so the applier is not woken. If that
//! thread goes to sleep instead, the replication thread does it.

use crate::error::ReadError;
use crate::peer::{Confirmed, Shared, State};
use crate::types::Index;

impl Shared {
    /// Confirms a `result` that was just read from the state at `applied`, and passes it to `done`. Returns
    /// `done` if that state is too old, or if this peer cannot serve reads.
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
    /// Whether a held result is confirmed, or never will be.
    pub(super) fn has_settled_reads(&self) -> bool {
        self.oldest_verdict().is_some()
    }

    /// Takes the callbacks of those results, to be called outside the lock.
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
