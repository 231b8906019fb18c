//! How a conversation collects commands on data in its pipeline, and sends them as one request.

use std::time::Duration;

use oarlock_keyspace::commands::{CommandError, Planned};
use oarlock_keyspace::reply::Writer;

use super::Conversation;
use super::in_flight::Sent;
use crate::resp::commands::context::Command;
use crate::resp::commands::pubsub;
use crate::resp::pipeline::StoreRequest;

impl Conversation {
    /// Adds a command on data to the pipeline. If it cannot join the commands there, they are sent first.
    pub(super) fn add_to_pipeline(
        &mut self,
        command: &'static Command,
        planned: Planned,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        // A command that came after a rejected pipeline must not be rejected together with it.
        let offset = self.parser.begun();
        let follows_rejected = self.rejection_at(self.pipeline_offset).is_some()
            && self.rejection_at(offset).is_none();
        let may_join = !follows_rejected && self.pipeline.has_room_for(&planned, bytes);
        let request = if may_join { None } else { self.send_pipeline(out) };

        if self.pipeline.is_empty() {
            self.pipeline_offset = offset;
            self.pipeline.set_caller(self.state.caller());
        }
        let is_muted = self.state.mute.take();
        let channel = pubsub::channel_of(command, &planned.op);
        let receivers = channel.map(|channel| self.count_receivers(command, channel));
        self.pipeline.push(command.id, planned, bytes, is_muted);
        if let Some(receivers) = receivers {
            self.pipeline.set_receivers(receivers);
        }
        request
    }

    /// Returns the request for the pipeline. A rejected pipeline is answered at once instead.
    pub(super) fn send_pipeline(&mut self, out: &mut Vec<u8>) -> Option<StoreRequest> {
        let (request, sent) = self.pipeline.take_request()?;
        if let Some(error) = self.rejection_at(self.pipeline_offset) {
            let mut writer = Writer { out, protocol: self.state.protocol };
            sent.fail(error, Duration::ZERO, &self.front.stats, &mut writer);
            return None;
        }
        Some(self.send(request, Sent::Pipeline(sent)))
    }

    /// The error for the command that begins at `offset`, if it belongs to a rejected pipeline.
    pub(super) fn rejection_at(&self, offset: u64) -> Option<&CommandError> {
        self.rejected.as_ref()?.error_at(offset, self.state.mute)
    }
}
