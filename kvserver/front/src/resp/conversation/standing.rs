//! Tells the store whether a client is a *consumer*, which may use the reserve of a full store.
//!
//! A consumer has lately taken elements. So a scheduler may push the job that it has just removed, and a worker may
//! note the job that it has just popped. The store says when a client has taken any, since a script may have done so.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, ClientFlags};

use super::Conversation;

/// A client is a consumer for this long after it has taken elements.
const CONSUMER_FOR: Duration = Duration::from_secs(60);

impl Conversation {
    /// The client's flags for its next request.
    pub(super) fn flags(&self) -> ClientFlags {
        let mut flags = ClientFlags::default();
        if self.front.store.known_level() >= ClientFlags::LEVEL {
            flags.hears_of_takes = true;
            flags.is_consumer = self.consumes_until.is_some_and(|until| Instant::now() < until);
            flags.touches_no_keys = self.state.touches_no_keys;
        }
        flags
    }

    /// Notes whether the client has taken elements, and returns its `answers` without the marks of that.
    pub(super) fn note_takes<'a>(&mut self, answers: &'a [Answer]) -> Cow<'a, [Answer]> {
        let is_marked = |answer: &Answer| matches!(answer, Answer::Taken(_));
        if !answers.iter().any(|it| is_marked(it) || matches!(it, Answer::Delivered(_))) {
            return answers.into();
        }

        self.consumes_until = Some(Instant::now() + CONSUMER_FOR);
        if !answers.iter().any(is_marked) {
            return answers.into();
        }
        let unmarked = |answer: &Answer| match answer {
            Answer::Taken(reply) => Answer::Reply(reply.clone()),
            other => other.clone(),
        };
        answers.iter().map(unmarked).collect()
    }
}
