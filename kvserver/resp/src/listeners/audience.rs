//! Reports the effects of each applied entry to the node's listeners: blocked clients, subscribers and client-side
//! caches.
//!
//! It also tells Raft when listeners may be waiting for an entry, so that commits are announced and applied without
//! delay.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oarlock_keyspace::users::{User, Users};
use oarlock_keyspace::{Callers, Change, Keyspace, Settings};
use oarlock_raft::Index;

use crate::listeners::Listeners;
use crate::listeners::change_feed::{ChangeFeed, EntryEvents};
use crate::listeners::selection::permissions_marker;

/// The number of entries for which the state machine still counts as *watched* after its last
/// listener has left. While the state machine is watched, a follower applies committed entries
/// without delay.
///
/// This margin is for queue workers, which are not blocked while they process a job, but block
/// again right afterwards.
const WATCHED_ENTRIES: u32 = 1000;

/// One state machine's connection to the listeners. It collects the events of the entry that is being applied.
#[derive(Debug, Default)]
pub struct Audience {
    pub listeners: Arc<Listeners>,
    /// The change feed. A state machine that a program runs without Raft has none, and delivers its events directly.
    pub change_feed: Option<Arc<ChangeFeed>>,
    pub is_additional_group: bool,
    /// The events of the current entry so far, for the change feed.
    events: EntryEvents,
    /// Whether an entry that was applied since the last `take_events` has an event, such as a pub/sub
    /// message, for which clients at other nodes may be waiting.
    has_events: bool,
    watched_entries_left: u32,
    /// The version (change count) of the settings that were last reported.
    settings_changes: u64,
    /// The users of those settings.
    users: Users,
    /// Change feed markers that will be appended to the current entry's events: one for each user
    /// whose permissions have changed since the previous entry ended. See `permissions_marker`.
    markers: Vec<Change>,
}

impl Audience {
    /// Prepares `keyspace` for the next entry. The keyspace records the changed keys if any client
    /// may cache keys, and records the commands that scripts call if `MONITOR` needs them.
    ///
    /// A client that starts caching during the entry misses nothing: the entry is already
    /// committed, so the client's reads see its effects.
    pub fn begin_entry(&self, keyspace: &mut Keyspace, callers: Option<&Callers>) {
        keyspace.activity.script_calls.is_on = self.listeners.monitor_buffers.are_open()
            && self.change_feed.as_ref().is_none_or(|it| it.is_of_leader.load(Ordering::Relaxed));

        let changes = &mut keyspace.activity.changes;
        changes.is_on = self.listeners.caches.are_in_use()
            || self.change_feed.as_ref().is_some_and(|change_feed| change_feed.wants_changes());
        if changes.is_on {
            changes.tracking_ids = callers.into_iter().flat_map(Callers::tracking_ids).collect();
        }
    }

    /// Collects the events that `keyspace` has recorded since the last call, and wakes the affected blocked clients.
    pub fn report(&mut self, keyspace: &mut Keyspace) {
        self.watched_entries_left = if self.listeners.is_in_use() {
            WATCHED_ENTRIES
        } else {
            self.watched_entries_left.saturating_sub(1)
        };

        keyspace.note_room_for_leases();
        let messages = keyspace.take_messages();
        self.has_events |= keyspace.activity.has_events() || !messages.is_empty();
        self.events.messages.extend((!messages.is_empty()).then(|| messages.into()));
        self.events.positions.extend(keyspace.activity.awaitable_positions());
        self.events.has_flushed |= keyspace.activity.has_flushed();

        self.listeners.on_entry(keyspace);
        keyspace.activity.reset();
    }

    /// Handles the `settings` that the state machine has published. If they have changed, queues a change feed marker
    /// for each user with changed permissions.
    pub fn report_settings(&mut self, settings: &Settings) {
        let changes = settings.changes();
        if mem::replace(&mut self.settings_changes, changes) == changes {
            return;
        }

        let before = mem::replace(&mut self.users, settings.users().clone());
        let has_other_permissions = |user: &&Arc<User>| {
            let before = before.get(user.name().as_bytes());
            before.is_none_or(|it| !Arc::ptr_eq(it, user) && it.selectors() != user.selectors())
        };
        let affected = self.users.iter().filter(has_other_permissions);
        self.markers.extend(affected.map(|user| permissions_marker(user.name())));

        if !self.is_additional_group {
            // Have Raft tell the followers about this commit at once. Every node must soon learn of
            // a revoked permission, and may hold back pub/sub messages until it does.
            self.has_events = true;
            self.listeners.on_settings(settings);
        }
    }

    /// Finishes the entry at `index`, and appends its events to the change feed. Without a feed, delivers them
    /// directly.
    pub fn end_entry(&mut self, keyspace: &mut Keyspace, index: Index) {
        for call in keyspace.activity.script_calls.take() {
            self.listeners.monitor_buffers.show_call(call.db, &call.words);
        }

        // Append the permission markers to the entry's changed keys, except in two cases: the keys
        // were not recorded, or they were too many to list. In both cases, the feed's readers
        // invalidate all their caches anyway. They recognise the second case by a list that
        // contains only `Everything`, so a marker must not be appended to such a list.
        let mut changes = keyspace.activity.changes.take();
        let markers = mem::take(&mut self.markers);
        if let Some(changes) = &mut changes
            && (self.events.has_flushed || changes[..] != [Change::Everything])
        {
            changes.extend(markers);
        }

        let settings_changes = self.settings_changes;
        let events =
            EntryEvents { index, changes, settings_changes, ..mem::take(&mut self.events) };
        if let Some(change_feed) = &self.change_feed {
            change_feed.append(events);
        } else {
            self.listeners.caches.on_changes(events.changes());
            self.listeners.on_messages(&events.messages);
        }
    }

    /// Reports that a snapshot, which ends at `index`, has replaced the state.
    pub fn skip_to(&self, index: Index) {
        self.listeners.wake_all();
        match &self.change_feed {
            Some(change_feed) => change_feed.skip_to(index),
            None => self.listeners.on_gap("this node has skipped entries by installing a snapshot"),
        }
    }

    /// See [`StateMachine::take_events`](oarlock_raft::StateMachine::take_events).
    pub fn take_events(&mut self) -> bool {
        mem::take(&mut self.has_events)
    }

    /// See [`StateMachine::is_watched`](oarlock_raft::StateMachine::is_watched).
    pub fn is_watched(&self) -> bool {
        self.watched_entries_left > 0
    }
}

#[cfg(test)]
mod tests {
    use oarlock_keyspace::{Database, Level, Op, Protocol, execute};

    use super::*;

    #[test]
    fn no_permission_marker_is_appended_when_an_entry_changes_too_many_keys_to_list() {
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(Level::HIGHEST);
        keyspace.activity.is_on = true;
        keyspace.activity.changes.is_on = true;
        let change_feed = Arc::new(ChangeFeed::default());
        let markers = vec![permissions_marker("app")];
        let mut audience = Audience {
            change_feed: Some(Arc::clone(&change_feed)),
            markers,
            ..Audience::default()
        };

        for number in 0..5000 {
            let words = ["INCR", &format!("{number:01000}")].into_iter().map(Into::into).collect();
            let op: Op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
            execute(Database::writing(&mut keyspace, 1, None), &[op]);
        }
        audience.end_entry(&mut keyspace, 1);
        assert_eq!(change_feed.read(Some(0)).events[0].changes(), [Change::Everything]);
    }

    #[test]
    fn only_entries_that_may_wake_a_listener_are_announced_at_once() {
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(Level::HIGHEST);
        keyspace.activity.is_on = true;
        let mut audience = Audience::default();

        for (line, has_events) in [
            ("SET k v", false),
            ("RPUSH q a", true),
            ("RPUSH q b", false),
            ("RENAME q r", true),
            ("LPOP r", false),
            ("ZADD z 1 m", true),
            ("XADD s 1 f v", true),
            ("XADD s 2 f v", true),
            ("XGROUP CREATE s g 0", false),
            ("XREADGROUP GROUP g c STREAMS s >", false),
            ("XCLAIM s g d 0 1", false),
            ("XACK s g 1", false),
            ("XDEL s 1", false),
            ("XGROUP SETID s g 0", true),
            ("XGROUP DESTROY s g", true),
            ("PUBLISH c m", true),
        ] {
            let words = line.split(' ').map(Into::into).collect();
            let op: Op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
            execute(Database::writing(&mut keyspace, 1, None), &[op]);
            audience.report(&mut keyspace);
            assert_eq!(audience.take_events(), has_events, "{line}");
        }
    }
}
