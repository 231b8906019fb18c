//! Rejects the rest of a client's pipeline after an error that clients retry.
//!
//! After `CLUSTERDOWN` or `TRYAGAIN`, a client resends the command automatically, and some clients
//! resend the whole pipeline. So the commands after the failed one get the same error without being
//! executed. Otherwise they could be executed twice, and each would wait for a leader as long as
//! the first one did.
//!
//! The protocol does not mark the end of a pipeline. Commands count as part of it if they arrived
//! before the error, or follow without a pause.

use std::time::{Duration, Instant};

use oarlock_keyspace::commands::CommandError;

use super::commands::context::Mute;

/// One error rejects at most this many further bytes of commands. Most pipelines are smaller, and later
/// commands may come from other users of a shared connection.
const REJECTED_BYTES_MAX: u64 = 8 << 20;

/// A pause of more than this between two commands marks the end of the pipeline.
///
/// A retry is not mistaken for a part of the pipeline, because clients wait longer than this before
/// they retry. Nor, usually, is the next command of a client that waits for each reply, because the
/// error takes longer than this to arrive.
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// Commands that arrive this long after the error never belong to the pipeline.
const DURATION_MAX: Duration = Duration::from_millis(50);

/// A pipeline whose remaining commands are rejected. Offsets count the bytes of the connection's input.
#[derive(Debug)]
pub(super) struct RejectedPipeline {
    /// The error that each of its commands gets.
    error: CommandError,
    /// A command belongs to the pipeline if it begins before this offset.
    end: u64,
    end_max: u64,
    /// When the pipeline was first [extended](Self::extend), which is just after the error.
    failed_at: Option<Instant>,
    /// When its last bytes arrived.
    last_arrival: Option<Instant>,
}

impl RejectedPipeline {
    /// A pipeline that failed with `error` when `received` bytes had been read.
    pub(super) fn new(error: CommandError, received: u64) -> Self {
        let end_max = received + REJECTED_BYTES_MAX;
        Self { error, end: received, end_max, failed_at: None, last_arrival: None }
    }

    /// Extends the pipeline to the offset `received`, which also counts the bytes that are still in
    /// the socket's buffer.
    pub(super) fn extend(&mut self, received: u64, last_arrival: Instant, now: Instant) {
        self.end = self.end.max(received).min(self.end_max);
        self.failed_at.get_or_insert(now);
        self.last_arrival = Some(last_arrival);
    }

    /// Whether bytes that arrive at `now` continue the pipeline.
    pub(super) fn continues(&self, now: Instant) -> bool {
        let is_within =
            |limit, since: Option<Instant>| since.is_some_and(|since| now < since + limit);
        is_within(PAUSE_MAX, self.last_arrival) && is_within(DURATION_MAX, self.failed_at)
    }

    /// Whether the command that begins at `offset` belongs to the pipeline.
    pub(super) fn covers(&self, offset: u64) -> bool {
        offset < self.end
    }

    /// The error for the command that begins at `offset`, if it belongs to the pipeline. A client
    /// that has turned replies off sees no error, and so retries nothing.
    pub(super) fn error_at(&self, offset: u64, mute: Mute) -> Option<&CommandError> {
        (mute != Mute::Always && self.covers(offset)).then_some(&self.error)
    }
}

#[cfg(test)]
mod tests;
