//! The slow-command slots of one node.
//!
//! Slow commands slow each other down once they outnumber the cores, so the groups that a node leads share a few slots.
//! A slot decides when a request runs, and never changes its result.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZero;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use oarlock_keyspace::keys_of;
use parking_lot::Mutex;

use super::line::{ClaimState, Line, Ticket, Wake};
use crate::service::request::{Action, ServiceRequest};

/// Slow commands get one of this many cores. The others are for short commands, Raft and clients.
const CORES_PER_SLOT: usize = 2;

/// A fingerprint covers the length of each argument, and this many of its bytes.
const FINGERPRINT_BYTES: usize = 1024;

/// The slots of one node. All its groups share them.
pub(crate) struct Slots(Vec<Arc<Slot>>);

impl Default for Slots {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        Self((0..(cores / CORES_PER_SLOT).max(1)).map(|_| Arc::default()).collect())
    }
}

impl Slots {
    /// Claims the slot of `group` for `request`. The claim holds `counted` until its command has ended.
    pub(super) fn claim(
        &self,
        group: u64,
        request: &ServiceRequest,
        counted: Arc<()>,
        wake: Wake,
    ) -> SlotClaim {
        let slot = Arc::clone(self.slot_of(group));
        let fingerprint = fingerprint(request);
        let ticket = slot.update(|line, now| line.join(group, fingerprint, wake, now));
        SlotClaim { slot, ticket, is_wasted: false, counted: Some(counted) }
    }

    /// Grants the slot of `group` once more, if its holders have held the other groups up for long enough.
    pub(super) fn tick(&self, group: u64) {
        self.slot_of(group).update(Line::grant_next);
    }

    /// A group always uses the same slot, so it runs one slow command at a time.
    fn slot_of(&self, group: u64) -> &Arc<Slot> {
        &self.0[group as usize % self.0.len()]
    }
}

/// No other lock is taken under this one.
#[derive(Default)]
struct Slot(Mutex<Line>);

impl Slot {
    /// Applies `change`, and wakes the queues whose claims it has decided.
    fn update<R>(&self, change: impl FnOnce(&mut Line, Instant) -> R) -> R {
        let mut line = self.0.lock();
        let result = change(&mut line, Instant::now());
        let wakes = line.take_wakes();
        drop(line);
        for wake in wakes {
            wake();
        }
        result
    }
}

/// A request's claim to a slot, and once it is granted, the slot itself. Drop it under no lock.
pub(super) struct SlotClaim {
    slot: Arc<Slot>,
    ticket: Ticket,
    /// Whether a limit has ended the command.
    is_wasted: bool,
    /// Makes the leader report that it is working, so that the sender's deadline stands still.
    counted: Option<Arc<()>>,
}

impl SlotClaim {
    pub(super) fn state(&self) -> ClaimState {
        self.slot.0.lock().state(self.ticket)
    }

    /// Gives the claim up, but keeps its place for a retry of the request.
    pub(super) fn keep_place(self) {
        self.slot.update(|line, now| line.keep_place(self.ticket, now));
    }

    /// Records the end of the command. The leader counts as working until the result is dropped.
    pub(super) fn finish(&mut self, is_wasted: bool) -> Option<Arc<()>> {
        self.is_wasted = is_wasted;
        self.counted.take()
    }
}

impl Drop for SlotClaim {
    fn drop(&mut self) {
        self.slot.update(|line, now| line.leave(self.ticket, self.is_wasted, now));
    }
}

/// Recognizes a retry by its content. A request id would not do: a read has none, and a write that has gone back to
/// its front end gets a new one. Two requests with the same fingerprint can only swap their places in the line.
fn fingerprint(request: &ServiceRequest) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut add = |bytes: &[u8]| {
        (bytes.len(), &bytes[..bytes.len().min(FINGERPRINT_BYTES)]).hash(&mut hasher);
    };
    if let Action::CallShard { command, .. } = &request.action {
        add(command);
    }
    for op in request.ops() {
        match op.words() {
            Some(words) => words.iter().for_each(|word| add(word)),
            None => keys_of(op).into_iter().for_each(&mut add),
        }
    }
    hasher.finish()
}
