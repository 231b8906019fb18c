//! The part of a change feed that a node sends to a gateway, and how the node reports what it has withheld.
//!
//! A node filters the feed by the permissions that the gateway's user has when the reply is sent.
//! But a client of the gateway may have subscribed to a channel or cached a key earlier, under
//! wider permissions. The gateway cannot be relied on to notice the change itself, because its copy
//! of the ACL may never show a revocation that is soon undone. So the node must signal that it
//! withholds events, or such a client would miss them without knowing. The node keeps no state for
//! this, because the gateway may continue at another node.
//!
//! - **Caches.** The entry that changes a user's permissions has a [marker](permissions_marker) in
//!   the feed. When a reply covers a marker for the gateway's user, the gateway invalidates all
//!   cached keys. It does the same if the node has withheld a key under an ACL that is newer than
//!   the group's ACL at that entry, since the marker is then still to come. After the marker, the
//!   group refuses reads of a withheld key, so no client can cache that key again.
//! - **Subscribers.** A reply that withholds a message says so, and names the version of the ACL
//!   that the node has used. The gateway accepts the reply only while its own copy of the ACL has
//!   that version, and otherwise polls again. On accepting it, the gateway disconnects exactly
//!   those subscribers whose channels the ACL forbids, as a node does.
//!
//! Neither signal names a key or a channel.

use std::sync::{Arc, OnceLock};

use oarlock_keyspace::{Change, Message, TrackingId};
use siphasher::sip::SipHasher13;

use super::change_feed::{EntryEvents, FeedBatch};
use super::interest::Interest;

/// The tracking id that identifies permission markers. No client has this id.
const MARKER_TRACKING_ID: TrackingId = TrackingId::MAX;

/// The change feed marker for an entry that has changed the permissions of the user `name`.
///
/// The marker is encoded as a key read by a reserved tracking id. It contains only a hash of the user's name.
pub(super) fn permissions_marker(name: &str) -> Change {
    let hash = SipHasher13::new_with_keys(2, 0).hash(name.as_bytes());
    Change::Read(hash.to_le_bytes()[..].into(), MARKER_TRACKING_ID)
}

/// What the user of a gateway may learn from a change feed.
pub(crate) trait FeedPermissions {
    fn user_name(&self) -> &str;

    /// The version (change count) of the settings from which these permissions were taken.
    fn settings_changes(&self) -> u64;

    fn may_hear(&self, message: &Message) -> bool;

    /// Whether the user may track keys at all.
    fn may_track(&self) -> bool;

    fn may_read(&self, key: &[u8]) -> bool;
}

/// The events that one gateway asks for.
#[derive(Debug)]
pub struct Selection {
    /// Identifies the gateway's connection. A feed keeps at most one waiting poll for each.
    pub reader: u64,
    pub interest: Interest,
    pub wants_changes: bool,
}

impl Selection {
    /// Filters `batch` by this selection and by the `permissions`, which must be at least as new as the batch.
    pub(crate) fn apply(&self, batch: &FeedBatch, permissions: &impl FeedPermissions) -> FeedBatch {
        let own_marker = permissions_marker(permissions.user_name());
        let shows_changes = self.wants_changes && permissions.may_track();
        // If the reply omits the changed keys, it must say so through `changes_after`, which makes
        // the gateway invalidate its clients' caches. A client may have such a cache: it may have
        // started caching after the poll was sent, or before its user lost the permission to track
        // keys.
        let mut changes_after = if shows_changes { batch.changes_after } else { batch.through };
        let is_marker_pending = permissions.settings_changes() > batch.settings_changes;
        let mut withholds_messages = false;

        let mut selected = Vec::new();
        for events in &batch.events {
            let mut messages = Vec::new();
            for message in events.all_messages().filter(|it| self.interest.has_message(it)) {
                if permissions.may_hear(message) {
                    messages.push(message.clone());
                } else {
                    withholds_messages = true;
                }
            }

            let mut changes = Vec::new();
            for change in events.changes().iter().filter(|_| shows_changes) {
                let invalidates_all = match change {
                    Change::Read(_, MARKER_TRACKING_ID) => *change == own_marker,
                    Change::Written(key, _) | Change::Read(key, _)
                        if !permissions.may_read(key) =>
                    {
                        is_marker_pending
                    }
                    _ => {
                        changes.push(change.clone());
                        false
                    }
                };
                if invalidates_all {
                    changes_after = changes_after.max(events.index);
                }
            }

            let positions = events.positions.iter().copied();
            let part = EntryEvents {
                messages: (!messages.is_empty()).then(|| messages.into()).into_iter().collect(),
                positions: positions.filter(|it| self.interest.has_key(*it)).collect(),
                changes: Some(changes),
                filter_summary: OnceLock::new(),
                ..**events
            };
            if !part.is_empty() {
                selected.push(Arc::new(part));
            }
        }

        // If nothing is withheld, the version stays 0, so the gateway does not wait for its ACL to catch up.
        let mut settings_changes = 0;
        if withholds_messages {
            selected.push(Arc::new(EntryEvents::withheld_messages(batch.through)));
            settings_changes = permissions.settings_changes();
        }
        FeedBatch { events: selected, changes_after, settings_changes, ..*batch }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::listeners::change_feed::ChangeFeed;
    use crate::listeners::interest::{InterestRegistry, Mark};

    /// The user `app`, who may use the key and the channel `own`.
    struct App {
        settings_changes: u64,
        may_track: bool,
    }

    const APP: App = App { settings_changes: 5, may_track: true };

    impl FeedPermissions for App {
        fn user_name(&self) -> &'static str {
            "app"
        }

        fn settings_changes(&self) -> u64 {
            self.settings_changes
        }

        fn may_hear(&self, message: &Message) -> bool {
            self.may_read(&message.channel)
        }

        fn may_track(&self) -> bool {
            self.may_track
        }

        fn may_read(&self, key: &[u8]) -> bool {
            key == b"own"
        }
    }

    /// What a gateway with subscribers to `own` and `secret` decodes, after an entry 1 with `events`.
    fn reply(events: EntryEvents, wants_changes: bool, user: &App) -> FeedBatch {
        let registry = InterestRegistry::default();
        registry.start(|| {});
        for channel in ["own", "secret"] {
            registry.count(|| Mark::from_channel(channel.as_bytes()), 1);
        }
        let selection = Selection { reader: 1, interest: registry.get().0, wants_changes };

        let change_feed = ChangeFeed::default();
        change_feed.append(EntryEvents {
            index: 1,
            settings_changes: APP.settings_changes,
            ..events
        });
        let bytes = selection.apply(&change_feed.read(Some(0)), user).encode().unwrap();
        assert!(!bytes.array_windows().any(|it| it == b"secret"));
        FeedBatch::decode(&bytes).unwrap()
    }

    fn changed(change: Change) -> EntryEvents {
        EntryEvents { changes: Some(vec![change]), ..EntryEvents::default() }
    }

    fn written(key: &str) -> EntryEvents {
        changed(Change::Written(key.into(), None))
    }

    #[virtual_time::test]
    fn a_gateway_learns_that_changes_were_left_out() {
        assert_eq!(reply(written("own"), true, &APP).changes_after, 0);
        assert_eq!(reply(written("own"), false, &APP).changes_after, 1);
        assert_eq!(reply(written("own"), true, &App { may_track: false, ..APP }).changes_after, 1);
    }

    #[virtual_time::test]
    fn only_the_marker_of_its_own_user_invalidates_the_caches_of_a_gateway() {
        for (name, changes_after) in [("app", 1), ("other", 0)] {
            let batch = reply(changed(permissions_marker(name)), true, &APP);
            assert_eq!((batch.changes_after, batch.events.len()), (changes_after, 0), "{name}");
        }
    }

    #[virtual_time::test]
    fn a_key_that_is_withheld_by_newer_users_than_its_entry_had_invalidates_the_caches() {
        let newer = App { settings_changes: 6, ..APP };
        assert_eq!(reply(written("secret"), true, &newer).changes_after, 1);
        assert_eq!(reply(written("own"), true, &newer).changes_after, 0);
        assert_eq!(reply(written("secret"), true, &APP).changes_after, 0);
    }

    #[virtual_time::test]
    fn only_a_reply_that_withholds_a_wanted_message_names_the_version_of_the_users() {
        for (channel, is_withheld) in [("own", false), ("unwanted", false), ("secret", true)] {
            let messages = vec![[Message::new(channel.into(), "text".into())].into()];
            let batch = reply(EntryEvents { messages, ..EntryEvents::default() }, false, &APP);
            assert_eq!(batch.withholds_messages(), is_withheld, "{channel}");
            assert_eq!(batch.settings_changes, if is_withheld { 5 } else { 0 }, "{channel}");
        }
    }
}
