//! The slow-command slots of one node.
//!
//! A slow-command slot is a permit to run a slow command. Slow commands delay each other once they outnumber the cores,
//! so the groups that a node leads share a few slots. A slot only affects when a request runs, and never changes its
//! result.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZero;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use oarlock_keyspace::keys_of;
use parking_lot::Mutex;

use super::line::{ClaimState, Line, Ticket, Wake};
use crate::service::request::{Action, ServiceRequest};

/// A node has one slow-command slot for this many cores. The remaining cores are left for short commands, Raft and
/// client connections.
const CORES_PER_SLOT: usize = 2;

/// The fingerprint that identifies a retried request hashes the length of each argument, and at most this many bytes
/// from its beginning.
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
    /// Puts `request` in the line for the slot that `group` uses. The claim keeps the reference `counted` until its
    /// command has ended. The reference count tells the leader that it has slow commands pending.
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

    /// Called periodically. Grants the slot that `group` uses to an additional group, if all current holders have had
    /// it for longer than their exclusive period.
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

/// A request's place in the line for a slow-command slot. Once it is granted, it represents the slot itself, and
/// dropping it releases the slot. Hold no lock when dropping it, because that may run the callbacks of waiting
/// requests.
pub(super) struct SlotClaim {
    slot: Arc<Slot>,
    ticket: Ticket,
    /// Whether a limit has ended the command.
    is_wasted: bool,
    /// A clone of `WorkloadWatch::claims`. While it exists, the leader reports that it is working, so the senders'
    /// requests do not time out.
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

    /// Records that the command has ended, and whether a limit has aborted it. The leader keeps reporting that it is
    /// working until the caller drops the returned reference.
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

/// Hashes the content of `request`, so that a retry can find the place of its earlier attempt in the line. The request
/// id cannot be used: a read has none, and a write gets a new one if its front end resends it. A collision is harmless,
/// because the two requests can only swap their places in the line.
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
