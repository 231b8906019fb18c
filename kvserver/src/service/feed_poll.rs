//! The call with which a [feed reader](super::feed_reader) polls a replica's change feed, and the code that serves it.

use std::sync::Arc;
use std::time::Instant;

use oarlock_front_end::listeners::change_feed::{FeedBatch, Selection};
use oarlock_front_end::mistake::NodeMistake;
use oarlock_raft::{EntryId, Index};
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_rpc::{Completion, Method};
use serde::{Deserialize, Serialize};

use crate::service::node::{Node, Route};

/// The method that takes a `FeedPoll`, and replies with a [`FeedBatch`].
pub const KV_FEED_POLL: Method = Method::urgent("Kv.News");

/// A request for the events in a replica's change feed after the log index `after`. If `after` is `None`, it asks only
/// for the index at which the feed currently ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct FeedPoll {
    pub(super) after: Option<Index>,
    /// If set, the replica replies as soon as it has applied this entry. Otherwise the call is a long poll that waits
    /// for events.
    pub(super) through: Option<EntryId>,
    /// Whether the caller needs the names of the changed keys, because its clients use client-side caching. The flag
    /// follows the other fields, and is encoded only if it is set.
    #[serde(skip)]
    pub(super) wants_changes: bool,
}

impl Wire for FeedPoll {}

impl FeedPoll {
    fn encode(self) -> Vec<u8> {
        if self.wants_changes && NodeMistake::EncodesQuestionAsState.is_made() {
            return codec::encode_as::<Self>(&(self, true)).expect("a poll is a few numbers");
        }
        let encoded =
            if self.wants_changes { codec::encode(&(self, true)) } else { codec::encode(&self) };
        encoded.expect("a poll is a few numbers")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        match codec::decode::<(Self, bool)>(bytes) {
            Ok((poll, wants_changes)) => Ok(Self { wants_changes, ..poll }),
            Err(_) => codec::decode(bytes),
        }
    }

    /// Serves a poll from another node with the local replica `node`.
    pub(crate) fn serve(self, node: &Node, reply: Completion) {
        self.ask_if_healthy(node, None, move |batch| match batch.map(|it| it.encode()) {
            Some(Ok(bytes)) => reply.reply(bytes),
            Some(Err(error)) => {
                log::error!(target: "CLNT", "cannot encode a batch of change feed events: {error}");
            }
            None => {}
        });
    }

    /// Polls the replica behind `route`. `done` gets `None` if the call fails, or if that replica may be missing
    /// events.
    pub(super) fn ask(self, route: &Route, done: impl FnOnce(Option<FeedBatch>) + Send + 'static) {
        match route {
            Route::Here(node) => self.ask_if_healthy(node, None, done),
            Route::Peer(end) => {
                let decode = |bytes: Vec<u8>| {
                    let batch = FeedBatch::decode(&bytes);
                    batch
                        .map_err(|error| log::warn!(target: "CLNT", "cannot decode a batch of change feed events from another node: {error}"))
                        .ok()
                };
                let on_reply = Completion::new(move |it| done(it.and_then(decode)));
                end.start(KV_FEED_POLL, self.encode(), on_reply);
            }
            Route::Nowhere => done(None),
        }
    }

    /// Reads the change feed of `node` if that replica is healthy, and otherwise passes `None` to `done`. A healthy
    /// replica is in contact with a leader and is not in quarantine. It must also be caught up (`Freshness::Current`),
    /// or be an established leader.
    ///
    /// An established leader qualifies even if it is slow to apply its entries. It acknowledges a write only after
    /// applying it, so its feed contains every acknowledged write.
    pub(super) fn ask_if_healthy(
        self,
        node: &Node,
        selection: Option<Arc<Selection>>,
        done: impl FnOnce(Option<FeedBatch>) + Send + 'static,
    ) {
        let replicated = &node.replicated;
        let has_all_events =
            node.freshness.get().is_current() || replicated.raft().is_established_leader();
        if has_all_events && replicated.raft().hears_leader() && !replicated.is_quarantined() {
            self.read(node, selection, done);
        } else {
            done(None);
        }
    }

    /// Returns the events synchronously if `node` has already applied the entry `through`, and is not in quarantine.
    /// Otherwise returns `None`, and the caller must use the asynchronous path.
    pub(super) fn read_applied(self, node: &Node) -> Option<FeedBatch> {
        let is_applied = self.through?.index <= node.change_feed.read(None).through;
        if !is_applied || node.replicated.is_quarantined() {
            return None;
        }
        if self.wants_changes {
            node.change_feed.ask_for_changes(self.after, Instant::now());
        }
        Some(node.change_feed.read(self.after))
    }

    /// Reads the change feed of `node` without checking its health. If that replica stops, `done` may be dropped.
    pub(super) fn read(
        self,
        node: &Node,
        selection: Option<Arc<Selection>>,
        done: impl FnOnce(Option<FeedBatch>) + Send + 'static,
    ) {
        let change_feed = &node.change_feed;
        let lacks_changes =
            self.wants_changes && !change_feed.ask_for_changes(self.after, Instant::now());
        match self.through {
            None if lacks_changes => done(Some(change_feed.read(self.after))),
            None => change_feed.follow(self.after, selection, Box::new(|it| done(Some(it)))),
            Some(entry) => {
                let change_feed = Arc::clone(change_feed);
                node.replicated.read_from_with(entry, move |machine| {
                    done(machine.ok().map(|_| change_feed.read(self.after)));
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poll_for_changed_keys_keeps_its_encoding_while_a_snapshot_is_restored() {
        let poll = FeedPoll { after: Some(7), through: None, wants_changes: true };
        let bytes = codec::of_state(|| poll.encode());
        assert_eq!(bytes, [1, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert!(FeedPoll::decode(&bytes).unwrap().wants_changes);
    }
}
