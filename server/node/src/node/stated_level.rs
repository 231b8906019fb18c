//! The service that reports to the other members which feature level this node's program has declared.

use std::sync::atomic::{AtomicU32, Ordering};

use oarlock_rpc::{Completion, Method, Service, UnknownMethod};

/// Replies with the node's level, as four bytes in little-endian order.
pub(super) const STATED_LEVEL: Method = Method::urgent("Level.Stated");

/// The feature level assumed for a node that has declared none, or that does not reply.
pub(super) const LEVEL_MIN: u32 = 1;

/// The feature level that this node declares, and the service that reports it to the other members.
#[derive(Default)]
pub(super) struct StatedLevel(AtomicU32);

impl StatedLevel {
    pub(super) fn set(&self, level: u32) {
        self.0.store(level, Ordering::Release);
    }

    pub(super) fn get(&self) -> u32 {
        self.0.load(Ordering::Acquire).max(LEVEL_MIN)
    }
}

impl Service for StatedLevel {
    fn handle(&self, method: &str, _: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != STATED_LEVEL.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        reply.reply(self.get().to_le_bytes().to_vec());
        Ok(())
    }
}
