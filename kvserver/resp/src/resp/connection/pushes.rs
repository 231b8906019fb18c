//! Appends pub/sub messages and cache invalidations to a client's output buffer, up to a limit.

use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::{Bytes, Message};

use super::replies::SharedPayload;
use super::{ClientSocket, Phase};
use crate::resp::event_queue::CatchUpResult;
use crate::resp::server_state::subscriptions::BACKLOG_BYTES_MAX;

impl ClientSocket {
    pub(in crate::resp) fn is_subscriber(&self) -> bool {
        self.processor().is_some_and(|it| it.state.subscriber.is_some())
    }

    /// Passes on the invalidations that are redirected to another connection.
    pub(in crate::resp) fn redirect_invalidations(&mut self) {
        if let Phase::Active(processor) = &mut self.phase {
            processor.redirect_invalidations(&mut self.out.open);
        }
    }

    /// Whether other threads can produce output for this client, such as invalidations or `MONITOR`
    /// lines. The store's results and pub/sub messages do not count.
    pub(in crate::resp) fn takes_pushes(&self) -> bool {
        self.processor().is_some_and(|it| it.state.takes_pushes())
    }

    /// The bytes of the unsent payloads that this client shares with others.
    pub(in crate::resp) fn shared_bytes(&self) -> usize {
        self.out.shared_bytes()
    }

    /// Queues a message, whose payload may be `shared`. Returns false if the client is too far
    /// behind for it.
    pub(in crate::resp) fn push_message(
        &mut self,
        message: &Message,
        shared: Option<&Arc<SharedPayload>>,
        pattern: Option<&Bytes>,
    ) -> bool {
        let Phase::Active(processor) = &mut self.phase else { return true };
        processor.review_login();
        if !processor.state.subscribes_to(message, pattern) {
            return true;
        }
        if self.out.unsent_bytes() + processor.held_message_bytes() > BACKLOG_BYTES_MAX {
            return false;
        }

        // If the message must be held back until an earlier reply has been written, its payload is
        // copied instead of being shared.
        let shared = shared.filter(|_| !processor.holds_pushes());
        processor.push_message(message, pattern, shared.is_none(), &mut self.out.open);
        match shared {
            Some(payload) => self.out.push_shared(Arc::clone(payload)),
            None => self.out.seal(),
        }
        true
    }

    /// Begins to close the connection of a subscriber. It still gets the messages that are queued.
    pub(in crate::resp) fn close_subscriber(&mut self) {
        if let Phase::Active(processor) = &mut self.phase {
            processor.close();
            self.cut_off_input();
        }
    }

    pub(in crate::resp) fn on_caught_up(&mut self, caught_up: &CatchUpResult, now: Instant) {
        if let Phase::Active(processor) = &mut self.phase {
            processor.on_caught_up(caught_up.offset, &caught_up.result, now);
        }
    }
}
