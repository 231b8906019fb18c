//! Reads of a replicated state machine. `rules/reads.rs` explains the protocol.
//!
//! | method | peer | thread | linearizable |
//! |---|---|---|---|
//! | `read`, `read_with` | the leader | the applier | yes |
//! | `read_shortly_with` | the leader | the caller's if the applier is idle and up to date | yes |
//! | `read_from_until`, `read_from_with` | any, with an index from the leader's `ask_read_index` | the applier | yes |
//! | `read_stale` | any | the caller's | no |

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_rpc_core::{Awaited, promise};

use super::{Replicated, deadline_in};
use crate::error::ReadError;
use crate::replicated::applied_state::{ReadDone, Waiting};
use crate::replicated::state_machine::StateMachine;
use crate::rules::{Due, ReadNumber, Rules};
use crate::types::{Entry, EntryId, Index};

/// The result of a read's closure, or its panic.
type ReadResult<R> = Result<thread::Result<R>, ReadError>;

impl<M: StateMachine> Replicated<M> {
    /// Runs `f` on the state, linearizably: `f` sees every command that any peer answered before
    /// this call. Waits for at most the timeout in the options.
    ///
    /// `f` runs on the applier thread, so it should be short and must not wait for other threads.
    /// If `f` panics, this call panics.
    pub fn read<R: Send + 'static>(
        &self,
        f: impl FnOnce(&M) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        self.read_until(f, deadline_in(self.timeout))
    }

    /// Like [`read`](Self::read), but waits until `deadline`.
    pub fn read_until<R: Send + 'static>(
        &self,
        f: impl FnOnce(&M) -> R + Send + 'static,
        deadline: Instant,
    ) -> Result<R, ReadError> {
        let (promise, result) = promise();
        self.read_with(move |machine| promise.keep(machine.map(|machine| look(machine, f))));
        self.wait_for_result(result, deadline)
    }

    /// Like [`read`](Self::read), but returns at once. `done` is called exactly once: with the
    /// state on the applier thread, or with an error, possibly on the calling thread.
    ///
    /// `done` must not block. A panic in it stops this peer.
    pub fn read_with(&self, done: impl FnOnce(Result<&M, ReadError>) + Send + 'static) {
        self.begin_read(Rules::begin_read, Box::new(done));
    }

    /// Like [`read_with`](Self::read_with), for a read that takes less time than waking the
    /// applier.
    ///
    /// If the applier is idle, the calling thread runs `peek` on the state. The result goes to `done`, on any thread,
    /// once a majority has confirmed the leadership.
    ///
    /// The read falls back to running `look` on the applier thread if the applier was busy, if `peek` returns `None`,
    /// or if the state lacked committed entries. None of the closures may block or panic.
    #[doc(hidden)]
    pub fn read_shortly_with<R: Send + 'static>(
        &self,
        peek: impl FnOnce(&M) -> Option<R>,
        look: impl FnOnce(&M) -> R + Send + 'static,
        mut done: impl FnOnce(Result<R, ReadError>) + Send + 'static,
    ) {
        if let Some((applied, result)) = self.look_if_idle(peek) {
            match self.raft.shared().confirm_read(applied, result, done) {
                Ok(()) => return,
                Err(unused) => done = unused,
            }
        }
        self.read_with(move |machine| done(machine.map(look)));
    }

    /// Runs `f` on this peer's current state, without contacting any other peer. This works without
    /// a majority, but is **not linearizable**.
    ///
    /// `f` sees only committed commands, but may miss any number of the latest. After a restart it
    /// may see an older state than before.
    ///
    /// `f` runs on the calling thread, and no command is applied meanwhile. Calling this method
    /// from `f` or from a callback can deadlock. A peer that has
    /// [diverged](crate::Consistency::is_diverged) fails with [`ReadError::NotLeader`], unless it
    /// is the only voter.
    pub fn read_stale<R>(&self, f: impl FnOnce(&M) -> R) -> Result<R, ReadError> {
        if self.is_quarantined() {
            return Err(ReadError::NotLeader { leader: self.leader().1 });
        }
        #[expect(clippy::disallowed_methods, reason = "this is not the peer's lock")]
        let sink = self.sink.lock();
        let sink = sink.as_ref().ok_or_else(|| self.why_stopped())?;
        if sink.applied.is_none() || self.raft.stopped().is_some() {
            return Err(self.why_stopped().into());
        }
        Ok(f(&sink.served.machine))
    }

    /// Waits until `condition` returns a result, or until `deadline`. `condition` runs on this peer's local state, as
    /// in [`read_stale`](Self::read_stale). It is called once immediately, and again whenever the peer has applied more
    /// entries.
    #[doc(hidden)]
    pub fn wait_for_stale_state<R>(
        &self,
        mut condition: impl FnMut(&M) -> Option<R>,
        deadline: Instant,
    ) -> Result<R, ReadError> {
        let shared = self.raft.shared();
        loop {
            // Read the applied index before the state. An entry that is applied after `condition` has run then always
            // ends the wait below.
            let seen = shared.look(|rules, _| rules.last_applied());
            if let Some(result) = self.read_stale(&mut condition)? {
                return Ok(result);
            }

            let changed = shared.take(&shared.applied, |rules, now| {
                // Steady changes must not keep the caller beyond its deadline.
                let has_changed = rules.last_applied() > seen && now < deadline;
                Due::by(deadline, now, has_changed.then_some(()))
            })?;
            changed.ok_or(ReadError::TimedOut)?;
        }
    }

    /// Like [`wait_for_stale_state`](Self::wait_for_stale_state), but calls `condition` again only after a command that
    /// [may have changed](StateMachine::changed_keys) `key`, or after a snapshot from the leader.
    #[doc(hidden)]
    pub fn wait_for_stale_key<R>(
        &self,
        key: &[u8],
        mut condition: impl FnMut(&M) -> Option<R>,
        deadline: Instant,
    ) -> Result<R, ReadError> {
        let mut watch = self.key_waiters.watch(key);
        loop {
            if let Some(result) = self.read_stale(&mut condition)? {
                return Ok(result);
            }
            if !watch.wait_until(deadline) {
                return Err(ReadError::TimedOut);
            }
        }
    }

    /// Runs `f` on the state, unless another thread has locked the state machine. Returns an index up to which the
    /// state has applied all entries, and the result of `f`.
    fn look_if_idle<R>(&self, f: impl FnOnce(&M) -> Option<R>) -> Option<(Index, R)> {
        let sink = self.sink.try_lock()?;
        let sink = sink.as_ref()?;
        Some((sink.applied?, f(&sink.served.machine)?))
    }

    /// Asks this peer, which must lead, for a *read index* (dissertation 6.4). `done` gets the
    /// index once a majority has confirmed the leadership. Another peer can pass it to
    /// [`read_from_until`](Self::read_from_until) to read linearizably.
    pub fn ask_read_index(&self, done: impl FnOnce(Result<EntryId, ReadError>) + Send + 'static) {
        let shared = Arc::clone(self.raft.shared());
        self.read_with(move |state| {
            // The commit index may have advanced since the read began, and a later read index is just as safe. There is
            // no read index if this peer has lost its leadership meanwhile.
            let read_index = state.map(|_| shared.look(|rules, _| rules.read_index()));
            done(read_index.and_then(|id| id.ok_or(ReadError::NotLeader { leader: None })));
        });
    }

    /// Marks a command as *overdue* if this peer, as the leader, has not committed it within `age`.
    ///
    /// `is_awaited` gets each encoded command, and returns whether to track it. It runs under the peer's lock.
    #[doc(hidden)]
    pub fn track_overdue(&self, is_awaited: fn(&[u8]) -> bool, age: Duration) {
        // A stopped peer appends nothing.
        _ = self.raft.shared().step(|rules, _| rules.track_overdue(is_awaited, age));
    }

    /// The entries that are [overdue](Self::track_overdue). While the disks are full, there are none.
    #[doc(hidden)]
    pub fn overdue_entries(&self) -> Vec<Entry> {
        self.raft.shared().look(Rules::overdue_entries)
    }

    /// Starts a read by calling `begin` on the rules, and registers `done` with the applier under the read's sequence
    /// number. If this peer cannot serve the read, `done` gets the error at once.
    pub(crate) fn begin_read(
        &self,
        begin: impl FnOnce(&mut Rules, Instant) -> Option<ReadNumber>,
        done: ReadDone<M>,
    ) {
        let mut done = Some(done);
        let outcome = self.raft.shared().step(|rules, now| {
            let number =
                begin(rules, now).ok_or(ReadError::NotLeader { leader: rules.leader() })?;
            self.expect(Waiting::Read(number, done.take().expect("the step runs once")));
            Ok(())
        });
        let outcome = outcome.unwrap_or_else(|stopped| Err(stopped.into()));
        if let (Err(error), Some(done)) = (outcome, done) {
            done(Err(error));
        }
    }

    /// Like [`read`](Self::read), but at any peer: runs `f` once this peer has applied
    /// `read_index`. The read is linearizable if the leader was [asked](Self::ask_read_index) for
    /// the index after the read was requested.
    ///
    /// If this peer lags, for example because its disk is full or it is receiving a snapshot, the
    /// call waits for it.
    pub fn read_from_until<R: Send + 'static>(
        &self,
        read_index: EntryId,
        f: impl FnOnce(&M) -> R + Send + 'static,
        deadline: Instant,
    ) -> Result<R, ReadError> {
        let (promise, result) = promise();
        let done = move |machine: Result<&M, _>| promise.keep(machine.map(|m| look(m, f)));
        self.read_from_with(read_index, done);
        self.wait_for_result(result, deadline)
    }

    /// Like [`read_from_until`](Self::read_from_until), but returns at once and has no deadline.
    /// `done` is called as in [`read_with`](Self::read_with).
    pub fn read_from_with(
        &self,
        read_index: EntryId,
        done: impl FnOnce(Result<&M, ReadError>) + Send + 'static,
    ) {
        let begin = move |rules: &mut Rules, now| Some(rules.begin_read_at(read_index, now));
        self.begin_read(begin, Box::new(done));
    }

    fn wait_for_result<R>(
        &self,
        result: Awaited<ReadResult<R>>,
        deadline: Instant,
    ) -> Result<R, ReadError> {
        match result.wait_until(deadline) {
            Ok(Some(result)) => {
                result.map(|result| result.unwrap_or_else(|panic| resume_unwind(panic)))
            }
            Ok(None) => Err(self.why_stopped().into()),
            Err(_) => Err(ReadError::TimedOut),
        }
    }
}

/// Runs a read's closure. A read changes nothing, so its panic goes to the caller and does not stop
/// the peer.
fn look<M, R>(machine: &M, f: impl FnOnce(&M) -> R) -> thread::Result<R> {
    catch_unwind(AssertUnwindSafe(|| f(machine)))
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
