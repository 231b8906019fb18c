//! Keeps the invalidations of client-side caching in order with replies.
//!
//! A node learns of writes asynchronously, so an invalidation could arrive after a reply that depends on the same
//! write. A *fence* prevents that: the client waits until its node has received all writes that were acknowledged
//! before the fence began. [`FencePoint`] lists where fences are needed.

use std::mem;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use oarlock_keyspace::commands::Scope;
use oarlock_keyspace::{Op, key_slot, keys_of, scope_of};

use super::pending::ParsedCommand;
use crate::error::CaughtUp;
use crate::listeners::caches::Demand;
use crate::mistake::NodeMistake;
use crate::resp::commands::context::{ClientState, Command};
use crate::resp::parse::Parser;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::announcer::PEER_TIMEOUT;

/// Where a fence stands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FencePoint {
    /// Before a read whose keys will be tracked. Otherwise, earlier writes that the read already
    /// sees could arrive later, and needlessly invalidate the value.
    BeforeRead,
    /// Before a command such as `PING`, whose reply proves that the cache is current.
    BeforeCheck,
    /// After a write to a key that a client of this node caches, and before the write's reply. The
    /// invalidations are then sent no later than the reply. This matters because a program may
    /// write on one connection, and then read from the cache of another.
    AfterWrite,
    /// The same, for the executed part of a pipeline whose other commands the store has postponed. The client's own
    /// invalidations still wait for the whole pipeline, because they could overtake the reply to one of its reads.
    BetweenRequests,
}

impl FencePoint {
    pub(super) fn wait_max(self) -> Duration {
        match self {
            Self::BeforeRead => PEER_TIMEOUT / 4,
            Self::BeforeCheck | Self::AfterWrite | Self::BetweenRequests => PEER_TIMEOUT,
        }
    }
}

/// The fences of one client. Commands that arrive together share a fence.
#[derive(Default)]
pub(super) struct Fences {
    /// Whether the node has caught up for the latest fence, once that is known.
    outcome: Arc<OnceLock<bool>>,
    /// The reads that end at this offset in the input, or before it, have had their fence.
    reads_up_to: u64,
    /// The same for the other commands.
    checks_up_to: u64,
    /// Set if the replies to the request in flight must wait for a fence. It lists the hash slots
    /// that the request writes. An empty list means that it may write any slot.
    written_slots: Option<Vec<u16>>,
    /// Makes the node collect changed keys from the start of the fence before `CLIENT TRACKING`
    /// until that command has been executed.
    pub(super) demand: Option<Demand>,
}

impl Fences {
    /// The fence that `command`, which was parsed last, must wait for.
    pub(super) fn needed_before(
        &self,
        command: &Command,
        state: &ClientState,
        parser: &Parser,
    ) -> Option<FencePoint> {
        let end = parser.next_begins();
        let is_check = match &state.tracking {
            Some(tracking) if tracking.tracks_keys_of(command) => {
                return (end > self.reads_up_to).then_some(FencePoint::BeforeRead);
            }
            Some(_) => matches!(command.name, "client|tracking" | "ping" | "info"),
            None => command.name == "client|tracking" && !state.client.is_at_sentinel(),
        };
        (is_check && end > self.checks_up_to).then_some(FencePoint::BeforeCheck)
    }

    /// Begins that fence.
    pub(super) fn begin_before(
        &mut self,
        command: &ParsedCommand,
        point: FencePoint,
        front: &FrontEnd,
        state: &ClientState,
        parser: &Parser,
    ) {
        self.reads_up_to = parser.fed();
        if point == FencePoint::BeforeCheck {
            self.checks_up_to = parser.fed();
            self.demand = front.listeners.as_ref().map(|it| it.caches.demand());
        }
        let keys = command.row.keys_in(&command.arguments);
        let slots: Vec<u16> = keys.map(|key| key_slot(key)).collect();
        self.begin(&slots, front, state);
    }

    /// Records whether the replies to a request with these `ops` must wait for a fence. A request
    /// that is sent again keeps the fence that was planned for it.
    pub(super) fn plan_after(&mut self, ops: &[Op], front: &FrontEnd, state: &mut ClientState) {
        let caches = front.listeners.as_ref().map(|it| &it.caches);
        let Some(caches) = caches.filter(|it| it.are_in_use()) else { return };

        let writes = || ops.iter().filter(|op| !op.is_read());
        let tracking = state.tracking.as_mut();
        let own_id = tracking.as_ref().map(|it| it.cache.id);
        let has_own_reason = tracking.is_some_and(|it| mem::take(&mut it.needs_fence));
        if self.written_slots.is_some() || writes().next().is_none() {
            return;
        }
        if own_id.is_none() && NodeMistake::FencesOnlyForOwnCache.is_made() {
            return;
        }

        let keys = writes().flat_map(keys_of);
        let flushes = || writes().any(|op| scope_of(op) == Ok(Scope::AllKeys));
        if has_own_reason || caches.would_invalidate(keys, own_id) || flushes() {
            let slot_of =
                |op| if let Ok(Scope::Slot(slot)) = scope_of(op) { Some(slot) } else { None };
            let slots: Option<Vec<u16>> = writes().map(slot_of).collect();
            self.written_slots = Some(slots.unwrap_or_default());
        }
    }

    /// Begins the fence that was planned for the request just answered. Returns false if it needs none.
    pub(super) fn begin_after_request(&mut self, front: &FrontEnd, state: &ClientState) -> bool {
        let Some(slots) = self.written_slots.take() else { return false };
        self.begin(&slots, front, state);
        true
    }

    /// Whether the replies to the request in flight must wait for a fence.
    pub(super) fn is_planned(&self) -> bool {
        self.written_slots.is_some()
    }

    /// Begins the planned fence, which also stays planned for the postponed commands.
    pub(super) fn begin_between_requests(&mut self, front: &FrontEnd, state: &ClientState) {
        let slots = self.written_slots.clone().unwrap_or_default();
        self.begin(&slots, front, state);
    }

    /// Begins a fence for the keys in `slots`, or for all keys if there is no slot.
    fn begin(&mut self, slots: &[u16], front: &FrontEnd, state: &ClientState) {
        let waker = state.waker();
        // A fence for all keys must cover every Raft group, and only this node's replica of the
        // first group knows which groups exist. If that replica lags, the fence fails at once.
        if slots.is_empty() && !front.store.is_keeping_up() {
            self.outcome = Arc::new(false.into());
            return waker.wake();
        }

        self.outcome = Arc::default();
        let outcome = Arc::clone(&self.outcome);
        let done: CaughtUp = Box::new(move |result| {
            outcome.get_or_init(|| result.is_ok());
            waker.wake();
        });
        if slots.is_empty() {
            front.store.catch_up(done);
        } else {
            front.store.catch_up_with(slots, done);
        }
    }

    /// Whether the node has caught up; `None` while it still tries.
    pub(super) fn outcome(&self) -> Option<bool> {
        self.outcome.get().copied()
    }

    /// Ends a fence. If the node has failed to catch up, the command still proceeds. Where a client
    /// could otherwise keep a stale value, all client-side caches are invalidated instead.
    pub(super) fn end(&self, point: FencePoint, front: &FrontEnd, state: &ClientState) {
        let protects_cache = match point {
            FencePoint::BeforeRead => return,
            FencePoint::BeforeCheck => state.tracking.is_some(),
            FencePoint::AfterWrite | FencePoint::BetweenRequests => true,
        };
        if let Some(listeners) = &front.listeners
            && protects_cache
            && self.outcome() != Some(true)
        {
            listeners.caches.invalidate_all();
        }
        // A tracked script may be among the postponed commands.
        if let Some(tracking) = &state.tracking
            && point != FencePoint::BetweenRequests
        {
            tracking.cache.set_awaits_reads(false);
        }
    }
}
