//! The question by which a [relay](super::relay) reads the journal of a member, and how the member answers it.

use std::sync::Arc;
use std::time::Instant;

use oarlock_front_end::listeners::journal::{NewsBatch, Selection};
use oarlock_front_end::mistake::NodeMistake;
use oarlock_raft::{EntryId, Index};
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_rpc::{Completion, Method, ReplySlot};
use serde::{Deserialize, Serialize};

use crate::service::node::{Node, Route};

/// The method that takes a `Question`, and replies with a [`NewsBatch`].
pub const KV_NEWS: Method = Method::urgent("Kv.News");

/// Asks a member for the news after an index, or else for the index at which its journal ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    pub(super) after: Option<Index>,
    /// With an entry, the member answers once it has applied that entry. Otherwise it waits for news.
    pub(super) through: Option<EntryId>,
    /// Whether clients of the asking node cache values, which they can from level 3 on. Only then is it sent.
    #[serde(skip)]
    pub(super) wants_changes: bool,
}

impl Wire for Question {}

impl Question {
    fn encode(self) -> Vec<u8> {
        if self.wants_changes && NodeMistake::EncodesQuestionAsState.is_made() {
            return codec::encode_as::<Self>(&(self, true)).expect("a question is a few numbers");
        }
        let encoded =
            if self.wants_changes { codec::encode(&(self, true)) } else { codec::encode(&self) };
        encoded.expect("a question is a few numbers")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        match codec::decode::<(Self, bool)>(bytes) {
            Ok((question, wants_changes)) => Ok(Self { wants_changes, ..question }),
            Err(_) => codec::decode(bytes),
        }
    }

    /// Lets `node` answer the question of another node.
    pub(crate) fn serve(self, node: &Node, reply: ReplySlot) {
        let level = Arc::clone(&node.level_keeper.level);
        self.ask_if_sound(node, None, move |batch| match batch.map(|it| it.encode(level.get())) {
            Some(Ok(bytes)) => reply.reply(bytes),
            Some(Err(error)) => log::error!(target: "CLNT", "news cannot be encoded: {error}"),
            None => {}
        });
    }

    /// Asks the member behind `route`. `done` gets `None` if that member fails, or may be missing news.
    pub(super) fn ask(self, route: &Route, done: impl FnOnce(Option<NewsBatch>) + Send + 'static) {
        match route {
            Route::Here(node) => self.ask_if_sound(node, None, done),
            Route::Peer(end) => {
                let decode = |bytes: Vec<u8>| {
                    let batch = NewsBatch::decode(&bytes);
                    batch
                        .map_err(|error| log::warn!(target: "CLNT", "news cannot be read: {error}"))
                        .ok()
                };
                let on_reply = Completion::new(move |it| done(it.and_then(decode)));
                end.start(KV_NEWS, self.encode(), on_reply);
            }
            Route::Nowhere => done(None),
        }
    }

    /// An established leader is never behind the writes that were answered, even if it applies its entries late.
    pub(super) fn ask_if_sound(
        self,
        node: &Node,
        selection: Option<Arc<Selection>>,
        done: impl FnOnce(Option<NewsBatch>) + Send + 'static,
    ) {
        let replicated = &node.replicated;
        let has_all_news =
            node.step.get().is_current() || replicated.raft().is_established_leader();
        if has_all_news && replicated.raft().hears_leader() && !replicated.is_quarantined() {
            self.read(node, selection, done);
        } else {
            done(None);
        }
    }

    /// The answer, if the question names an entry that `node` has applied.
    pub(super) fn read_applied(self, node: &Node) -> Option<NewsBatch> {
        let is_applied = self.through?.index <= node.journal.read(None).through;
        if !is_applied || node.replicated.is_quarantined() {
            return None;
        }
        if self.wants_changes {
            node.journal.ask_for_changes(self.after, Instant::now());
        }
        Some(node.journal.read(self.after))
    }

    /// Reads the journal of `node`. If that member stops, `done` may be dropped.
    pub(super) fn read(
        self,
        node: &Node,
        selection: Option<Arc<Selection>>,
        done: impl FnOnce(Option<NewsBatch>) + Send + 'static,
    ) {
        let journal = &node.journal;
        let lacks_changes =
            self.wants_changes && !journal.ask_for_changes(self.after, Instant::now());
        match self.through {
            None if lacks_changes => done(Some(journal.read(self.after))),
            None => journal.follow(self.after, selection, Box::new(|it| done(Some(it)))),
            Some(entry) => {
                let journal = Arc::clone(journal);
                node.replicated.read_from_with(entry, move |machine| {
                    done(machine.ok().map(|_| journal.read(self.after)));
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_for_changes_keeps_its_bytes_while_a_snapshot_is_restored() {
        let question = Question { after: Some(7), through: None, wants_changes: true };
        let bytes = codec::of_state(|| question.encode());
        assert_eq!(bytes, [1, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert!(Question::decode(&bytes).unwrap().wants_changes);
    }
}
