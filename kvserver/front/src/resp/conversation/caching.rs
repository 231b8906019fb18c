//! How a conversation puts the invalidations of its client's cache in order with its replies.

use std::mem;
use std::task::Wake;
use std::time::Instant;

use oarlock_keyspace::commands::Arguments;
use oarlock_keyspace::commands::Scope;
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Op, keys_of, scope_of};
use oarlock_keyspace::{Protocol, key_slot};

use super::Conversation;
use super::fence::Place;
use super::node_wait::{Awaited, NodeWait};
use crate::listeners::invalidations::Invalidation;
use crate::mistake::NodeMistake;
use crate::resp::commands::context::Command;

/// A client of RESP2 gets invalidations as messages on this channel.
const CHANNEL: &[u8] = b"__redis__:invalidate";

impl Conversation {
    /// The fence that `command`, which was parsed last, must wait for. Commands that arrive together share one.
    pub(super) fn fence_before(&self, command: &Command) -> Option<Place> {
        let end = self.parser.next_begins();
        let is_check = match &self.state.tracker {
            Some(tracker) if tracker.tracks_keys_of(command) => {
                return (end > self.fences.reads_up_to).then_some(Place::BeforeRead);
            }
            Some(_) => matches!(command.name, "client|tracking" | "ping" | "info"),
            None => command.name == "client|tracking" && !self.state.client.is_at_sentinel(),
        };
        (is_check && end > self.fences.checks_up_to).then_some(Place::BeforeCheck)
    }

    pub(super) fn hold_at_fence(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
        place: Place,
        now: Instant,
    ) {
        self.fences.reads_up_to = self.parser.fed();
        if place == Place::BeforeCheck {
            self.fences.checks_up_to = self.parser.fed();
            self.fences.demand = self.front.listeners.as_ref().map(|it| it.caches.demand());
        }
        let slots: Vec<u16> = command.keys_in(&arguments).map(|key| key_slot(key)).collect();
        self.fences.begin(&self.front, &slots, self.waker());
        self.hold_until(command, arguments, Awaited::Fence(place), now + place.wait_max());
    }

    /// Notes whether a request with these `ops` needs a fence behind it. One that is sent again keeps its fence.
    pub(super) fn plan_fence(&mut self, ops: &[Op]) {
        let caches = self.front.listeners.as_ref().map(|it| &it.caches);
        let Some(caches) = caches.filter(|it| it.are_in_use()) else { return };
        let writes = || ops.iter().filter(|op| !op.is_read());

        let tracker = self.state.tracker.as_mut();
        let own_id = tracker.as_ref().map(|it| it.cache.id);
        let has_own_reason = tracker.is_some_and(|it| mem::take(&mut it.needs_fence));
        if self.fences.written_slots.is_some() || writes().next().is_none() {
            return;
        }

        if own_id.is_none() && NodeMistake::FencesOnlyForOwnCache.is_made() {
            return;
        }
        let keys = writes().flat_map(keys_of);
        let flushes = || writes().any(|op| scope_of(op) == Ok(Scope::AllKeys));
        if has_own_reason || caches.would_tell(keys, own_id) || flushes() {
            let slot_of =
                |op| if let Ok(Scope::Slot(slot)) = scope_of(op) { Some(slot) } else { None };
            let slots: Option<Vec<u16>> = writes().map(slot_of).collect();
            self.fences.written_slots = Some(slots.unwrap_or_default());
        }
    }

    /// Begins the fence after the request that has just got its replies, if it needs one.
    pub(super) fn fence_after_request(&mut self) {
        let Some(slots) = self.fences.written_slots.take() else {
            return;
        };
        self.fences.begin(&self.front, &slots, self.waker());
        let deadline = Instant::now() + Place::AfterWrite.wait_max();
        self.node_wait = Some(NodeWait { awaited: Awaited::Fence(Place::AfterWrite), deadline });
    }

    /// Whether the replies so far must not be sent yet.
    pub(in crate::resp) fn withholds_output(&self) -> bool {
        let awaited = self.node_wait.map(|wait| wait.awaited);
        matches!(awaited, Some(Awaited::Fence(Place::AfterWrite) | Awaited::Kills))
    }

    /// Ends a fence. If the node has not caught up, no command fails, but the caches are invalidated.
    pub(super) fn end_fence(&self, place: Place) {
        let tracker = self.state.tracker.as_ref();
        let protects_cache = match place {
            Place::BeforeRead => return,
            Place::BeforeCheck => tracker.is_some(),
            Place::AfterWrite => true,
        };
        if let Some(listeners) = &self.front.listeners
            && protects_cache
            && self.fences.outcome() != Some(true)
        {
            listeners.caches.invalidate_all();
        }
        if let Some(tracker) = tracker {
            tracker.cache.set_awaits_reads(false);
        }
    }

    /// Appends the invalidations for this connection, unless they must wait for replies.
    pub(super) fn write_invalidations(&mut self, out: &mut Vec<u8>) {
        if (self.state.tracker.is_none() && !self.state.client.redirected.has_any())
            || self.holds_messages()
        {
            return;
        }
        let mut writer = Writer { out, protocol: self.state.protocol };
        // A sleeping conversation advances even if its client does not read. Unlike `out`, the queues are bounded.
        let has_room = !self.state.is_backlogged || !self.is_paused();
        if has_room || self.redirects() {
            self.pass_on_own_invalidations(&mut writer);
        }
        if !has_room {
            return;
        }

        let redirected = self.state.client.redirected.take();
        if writer.protocol == Protocol::Resp3 || self.is_subscriber() {
            for invalidation in &redirected {
                write(invalidation, &mut writer);
            }
        }
    }

    /// Passes on the invalidations for another connection, which must not wait until this client reads its replies.
    pub(in crate::resp) fn redirect_invalidations(&mut self, out: &mut Vec<u8>) {
        if self.redirects() && self.state.late_reply.is_none() {
            self.write_invalidations(out);
        }
    }

    fn redirects(&self) -> bool {
        self.state.tracker.as_ref().is_some_and(|it| it.tracking.redirect.is_some())
    }

    fn pass_on_own_invalidations(&mut self, writer: &mut Writer<'_>) {
        // On another connection an invalidation would overtake the replies that wait.
        if self.withholds_output() {
            return;
        }
        let Some(tracker) =
            self.state.tracker.as_mut().filter(|it| it.cache.invalidations.has_any())
        else {
            return;
        };
        let invalidations = tracker.cache.invalidations.take();
        let takes_pushes = writer.protocol == Protocol::Resp3;

        match tracker.tracking.redirect.map(|id| self.front.clients.get(id).ok_or(id)) {
            None if takes_pushes => invalidations.iter().for_each(|it| write(it, writer)),
            None => {}
            Some(Ok(target)) => {
                for invalidation in invalidations {
                    target.redirected.push(invalidation);
                }
                target.wake();
            }
            Some(Err(id)) => {
                tracker.tracking.is_redirect_broken = true;
                self.state.client.update(|details| details.tracking = Some(tracker.tracking));
                if takes_pushes {
                    writer.push(2);
                    writer.bulk(b"tracking-redir-broken");
                    writer.integer(id.cast_signed());
                }
            }
        }
    }
}

fn write(invalidation: &Invalidation, writer: &mut Writer<'_>) {
    if writer.protocol == Protocol::Resp3 {
        writer.push(2);
        writer.bulk(b"invalidate");
    } else {
        writer.push(3);
        writer.bulk(b"message");
        writer.bulk(CHANNEL);
    }
    let Invalidation::Keys(keys) = invalidation else { return writer.null() };
    writer.array(keys.len());
    for key in &**keys {
        writer.bulk(key);
    }
}
