//! Submits commands to a replicated state machine.
//!
//! The calling thread encodes and validates the command outside the peer's lock. A single step then
//! appends the entry and registers the caller's callback with the applier. If those were two steps,
//! the entry could be applied before its callback was known. The applier runs the callback with the
//! result.
//!
//! # Where an appended command waits
//!
//! None of these waits depends on the caller or its deadline.
//!
//! | the command waits | until | see |
//! |---|---|---|
//! | for group commit | the previous sync is complete, and the expected callers have arrived (4 ms at most, unless `Options::linger` is longer) | `rules/state/group_commit.rs` |
//! | for the log's next segment file, when the current one is nearly full | that file has been filled with zeros. A background thread normally does that in advance | `storage/src/disk/segment_pool.rs` |
//! | while the log writer makes a finished snapshot the current one | that is durable. On a full disk, the log writer also deletes the obsolete files first | `writer.rs` |
//! | for space on the leader's own disk, if the disk filled up after the append and the majority needs this copy | space is free, which is checked every 250 ms, or another peer leads | `rules/state/disk_space.rs` |
//! | for a new log segment, after the disk was full | a spare segment has been created, which is retried every 500 ms. A snapshot that has borrowed the spares' space must first return it | `storage/src/disk/segment_pool.rs` |
//! | to be resent to a follower that the majority needs, after a call to it has failed | 10 ms have passed, or one heartbeat interval after consecutive failures | `rules/state/progress.rs` |
//! | for replication | a majority has synced the entry. A leader that loses its majority steps down, and the next leader commits or overwrites the entry | `rules/replication.rs` |
//! | for a follower that the majority needs, but that cannot take entries | that follower has acknowledged earlier messages, caught up from the log or a snapshot, applied half of its backlog, or freed disk space | `rules/state/progress.rs`, `rules/unsaved.rs`, `rules/state/disk_space.rs` |
//! | while a backup has frozen the commit index | the backup releases it, or the hold expires | `rules/commit_hold.rs` |
//! | for the applier's earlier work: entries, reads, and the start of a snapshot | that work is done | `rules/apply.rs` |
//! | while unsaved changes fill their share of memory or disk space | the snapshot has progressed or completed | `rules/state/unsaved.rs` |
//! | while the applier is throttled, because a restart would have too much work to repeat | a pause of at most 50 ms between batches ends | `rules/state/unsaved.rs` |
//! | for the process's permit for large work, if the state machine asks for it | another peer's applier releases the permit | `memory/mod.rs` |

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc_core::codec::{self, CodecError};
use oarlock_rpc_core::promise;
use oarlock_storage::Payload;
use oarlock_sync::stages;

use super::{Replicated, deadline_in};
use crate::error::SubmitError;
use crate::replicated::applied_state::{SubmitDone, Waiting};
use crate::replicated::state_machine::{COMMAND_ADVICE, StateMachine};
use crate::rules::Rules;
use crate::types::EntryId;

impl<M: StateMachine> Replicated<M> {
    /// Replicates `command`, and returns the output of applying it at this peer. Waits for at most
    /// the timeout in the options (5 s by default).
    ///
    /// The command may take effect even after an error. Check
    /// [`SubmitError::may_have_taken_effect`] before you submit it again.
    pub fn submit(&self, command: &M::Command) -> Result<M::Output, SubmitError> {
        self.submit_until(command, deadline_in(self.timeout))
    }

    /// Like [`submit`](Self::submit), but waits until `deadline`. After that the error is
    /// [`SubmitError::Unknown`].
    pub fn submit_until(
        &self,
        command: &M::Command,
        deadline: Instant,
    ) -> Result<M::Output, SubmitError> {
        let (promise, answer) = promise();
        let done: SubmitDone<M> = Box::new(|answer| promise.keep(answer));
        let id = self.start([(self.encode(command)?, done)].into_iter());
        match answer.wait_until(deadline) {
            Ok(Some(answer)) => answer,
            Ok(None) => Err(SubmitError::Stopped { stopped: self.why_stopped(), id }),
            Err(_) => Err(SubmitError::Unknown { id }),
        }
    }

    /// Like [`submit`](Self::submit), but returns at once. `done` is called exactly once, normally
    /// on the applier thread, and possibly before this call returns. It must not block, and a panic
    /// in it stops this peer.
    ///
    /// There is no timeout. If the leader is partitioned from the other peers, `done` is not called until the partition
    /// ends.
    ///
    /// If the command is refused, `done` runs on the calling thread before this call returns. So do
    /// not retry from within `done`: the retry would be refused at once too, recursively.
    pub fn submit_with(
        &self,
        command: &M::Command,
        done: impl FnOnce(Result<M::Output, SubmitError>) + Send + 'static,
    ) {
        self.submit_encoded_with(codec::encode(command), done);
    }

    /// Like [`submit_with`](Self::submit_with), for a command that the caller has already encoded.
    #[doc(hidden)]
    pub fn submit_encoded_with(
        &self,
        encoded: Result<Vec<u8>, CodecError>,
        done: impl FnOnce(Result<M::Output, SubmitError>) + Send + 'static,
    ) {
        match self.check(encoded) {
            Ok(bytes) => _ = self.start([(bytes, Box::new(done) as SubmitDone<M>)].into_iter()),
            Err(error) => done(Err(error)),
        }
    }

    /// Like [`submit_encoded_with`](Self::submit_encoded_with), but skips the check that the command can be decoded.
    /// The caller must guarantee that every peer can decode it. Only a build with debug assertions still performs the
    /// check.
    #[doc(hidden)]
    pub fn submit_readable_with(
        &self,
        bytes: Vec<u8>,
        done: impl FnOnce(Result<M::Output, SubmitError>) + Send + 'static,
    ) {
        if let Err(error) = self.check_len(&bytes) {
            return done(Err(error));
        }
        debug_assert_eq!(M::check_encoded(&bytes), Ok(()));
        self.start([(bytes.into(), Box::new(done) as SubmitDone<M>)].into_iter());
    }

    /// Like [`submit_with`](Self::submit_with), for several commands, and much cheaper than
    /// submitting them one by one. The accepted commands are appended in order, with no others in
    /// between.
    ///
    /// `done` is called exactly once per command, with its position in `commands`. Appended
    /// commands are answered in order on the applier thread, refused ones on the calling thread.
    pub fn submit_all_with(
        &self,
        commands: &[M::Command],
        done: impl Fn(usize, Result<M::Output, SubmitError>) + Send + Sync + 'static,
    ) {
        let done = Arc::new(done);
        let mut encoded: Vec<(Payload, SubmitDone<M>)> = Vec::with_capacity(commands.len());
        for (nth, command) in commands.iter().enumerate() {
            match self.encode(command) {
                Ok(bytes) => {
                    let done = Arc::clone(&done);
                    encoded.push((bytes, Box::new(move |answer| done(nth, answer))));
                }
                Err(error) => done(nth, Err(error)),
            }
        }
        self.start(encoded.into_iter());
    }

    fn encode(&self, command: &M::Command) -> Result<Payload, SubmitError> {
        self.check(codec::encode(command))
    }

    /// Fails unless the `encoded` command fits into an entry, and every peer can read it.
    fn check(&self, encoded: Result<Vec<u8>, CodecError>) -> Result<Payload, SubmitError> {
        let bytes = encoded.map_err(SubmitError::Encode)?;
        self.check_len(&bytes)?;
        M::check_encoded(&bytes).map_err(|error| SubmitError::Encode(unreadable(&error)))?;
        Ok(bytes.into())
    }

    fn check_len(&self, bytes: &[u8]) -> Result<(), SubmitError> {
        let len = bytes.len();
        let limit = self.command_bytes_max;
        if len > limit { Err(SubmitError::TooLarge { len, limit }) } else { Ok(()) }
    }

    /// Appends commands and registers their callers with the applier, in one step. Returns the id
    /// of the first entry. Calls the callbacks of the refused commands.
    fn start(
        &self,
        mut commands: impl Iterator<Item = (Payload, SubmitDone<M>)>,
    ) -> Option<EntryId> {
        let expect = |id, done| self.expect(Waiting::Submit(id, done));
        let started =
            self.raft.shared().step(|rules, now| start(rules, &mut commands, expect, now));
        let (first, error) = match started {
            Ok(Ok(first)) => (Some(first), SubmitError::Busy),
            Ok(Err(refused)) => (None, refused),
            Err(stopped) => (None, SubmitError::Stopped { stopped, id: None }),
        };
        commands.for_each(|(_, done)| done(Err(error.clone())));
        first
    }
}

/// The error for a command that serde can encode but not decode. In the log, such a command would
/// stop every peer.
fn unreadable(error: &CodecError) -> CodecError {
    let (type_name, found) = match error {
        CodecError::Malformed { type_name, reason } => (*type_name, reason.clone()),
        CodecError::TooLarge { type_name, .. } | CodecError::UnknownSchema { type_name, .. } => {
            (*type_name, error.to_string())
        }
    };
    let reason = format!("no peer could read it again ({found}); {COMMAND_ADVICE}");
    CodecError::Malformed { type_name, reason }
}

/// Appends as many commands as this peer accepts, and passes each new entry's id and callback to
/// `expect`. Returns the id of the first entry. The other commands stay in `commands`.
pub(crate) fn start<D>(
    rules: &mut Rules,
    commands: &mut impl Iterator<Item = (Payload, D)>,
    mut expect: impl FnMut(EntryId, D),
    now: Instant,
) -> Result<EntryId, SubmitError> {
    if let Some(refusal) = rules.refusal() {
        return Err(refusal);
    }

    let mut id = EntryId::new(rules.log().last().index + 1, rules.current_term());
    let mut commands = commands.map(|(command, done)| {
        expect(id, done);
        id.index += 1;
        command
    });
    let first = rules.start(&mut commands, now).ok_or(SubmitError::Busy)?;
    stages::submitted(first.index, now);
    Ok(first)
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
