//! Applies the steps of client eviction to a connection: frees its memory, and replies to its
//! commands with errors.

use std::time::Instant;

use super::eviction::Eviction;
use super::{ClientSocket, EvictionStep, Phase};

/// The number of 64 KiB pieces of an evicted client's buffered input that are scanned in one time
/// slice. The scan counts the commands, because each must get an error reply.
const COUNTED_PIECES_MAX: usize = 8;

impl ClientSocket {
    /// Takes the next eviction step to free this client's memory, and returns that step.
    pub(in crate::resp) fn evict(&mut self, now: Instant) -> EvictionStep {
        let Phase::Active(processor) = &mut self.phase else { return EvictionStep::MustClose };
        match &mut self.eviction {
            None => {
                let (parser, refused) = processor.abandon_input(&mut self.out.open);
                let mut eviction = Eviction::new(parser, refused, now);
                if self.request.retry.take().is_some() {
                    eviction.add_unanswered(processor.abandon_request());
                }
                self.eviction = Some(Box::new(eviction));
                EvictionStep::RefusedCommands
            }
            Some(eviction) if !eviction.are_replies_dropped => {
                eviction.are_replies_dropped = true;
                eviction.add_dropped(self.out.drop_unsent());
                EvictionStep::DroppedReplies
            }
            Some(_) => EvictionStep::MustClose,
        }
    }

    /// Ends the wait after an evicted client's last request, if it is over.
    pub(in crate::resp) fn end_wait_if_over(&mut self, now: Instant) {
        if let Phase::Active(processor) = &mut self.phase {
            processor.end_wait_if_over(now, &mut self.out.open);
        }
    }

    pub(in crate::resp) fn is_evicted(&self) -> bool {
        self.eviction.is_some()
    }

    /// Queues the next errors for an evicted client. Returns false if none is due.
    pub(in crate::resp) fn push_errors(&mut self, now: Instant) -> bool {
        let is_due = !self.has_replies() && !self.is_waiting_for_store();
        let eviction = self.eviction.as_mut().filter(|_| is_due);
        eviction.is_some_and(|eviction| eviction.write_errors(&mut self.out.open, now))
    }

    /// Counts the commands in a part of an evicted client's backlog. Returns true if more remains.
    pub(in crate::resp) fn count_backlog(&mut self, now: Instant) -> bool {
        let Some(eviction) = &mut self.eviction else { return false };
        for piece in std::iter::from_fn(|| self.input.backlog.pop()).take(COUNTED_PIECES_MAX) {
            eviction.feed(&piece, now);
        }
        !self.input.backlog.is_empty()
    }

    /// When to close the connection of an evicted client that has all its replies.
    pub(in crate::resp) fn eviction_ends_at(&self, now: Instant) -> Option<Instant> {
        if self.input.has_ended {
            return Some(now);
        }
        self.eviction.as_ref()?.closes_at(self.input.silent_since.unwrap_or(now))
    }
}
