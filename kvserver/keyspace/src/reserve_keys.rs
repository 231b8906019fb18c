//! The setting `reserve-keys`: the patterns of the keys that any client may still write when the store is full. Such
//! writes use the *reserve*, which is extra space above the store's size limit.
//!
//! A job queue worker must keep working in order to drain a full store. But it writes its heartbeats, locks and results
//! on other connections than the one on which it takes jobs. The store can distinguish those writes from a producer's
//! only by their keys. The default patterns therefore name the keys of common job queue libraries.

use std::sync::LazyLock;

use crate::glob::Pattern;

/// The maximum total length of all patterns.
const TEXT_BYTES_MAX: usize = 4096;

/// A longer key matches no pattern. This bounds the work of matching, which is not charged to the command's budget.
const KEY_BYTES_MAX: usize = 1024;

/// The bookkeeping keys of Celery, RQ, Sidekiq, `BullMQ`, Dramatiq and huey, in this order.
///
/// This text is part of the feature level, and must not change for a released one.
const DEFAULT_TEXT: &str = "*_kombu.* *unacked *unacked_index *unacked_mutex *celery-task-meta-* \
    *celery-taskset-meta-* *.reply.celery.pidbox* \
    rq:* !rq:deferred:* !rq:queue:* !rq:rl:* !rq:scheduled:* rq:*:intermediate:first_seen:* \
    processes retry dead stat:failed* stat:processed* j|* *:work *:workers \
    *:*:[0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f] \
    *:stalled *:stalled-check bull:*:lock bull:*:meta \
    *:__heartbeats__ \
    huey.results.* huey.errors.* huey.schedule.*";

/// The value of the setting until it is set.
pub(crate) static DEFAULT: LazyLock<ReserveKeys> = LazyLock::new(|| ReserveKeys::of(DEFAULT_TEXT));

/// Glob patterns as in `KEYS`, separated by white space. A pattern that begins with `!` excludes keys, and the last
/// pattern that matches a key decides.
#[derive(Debug)]
pub(crate) struct ReserveKeys {
    text: String,
    /// Each pattern, and whether it excludes keys.
    patterns: Vec<(Pattern, bool)>,
}

impl ReserveKeys {
    /// Parses the setting's value. The error describes the valid values.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = str::from_utf8(bytes).ok().filter(|text| text.len() <= TEXT_BYTES_MAX);
        text.map(Self::of).ok_or_else(|| {
            format!("argument must be patterns of keys, in at most {TEXT_BYTES_MAX} bytes of UTF-8")
        })
    }

    fn of(text: &str) -> Self {
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        let pattern_of = |word: &&str| {
            let excepted = word.strip_prefix('!');
            (Pattern::new(excepted.unwrap_or(word).as_bytes()), excepted.is_some())
        };
        Self { text: words.join(" "), patterns: words.iter().map(pattern_of).collect() }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        let last_match = || self.patterns.iter().rfind(|(pattern, _)| pattern.matches(key));
        key.len() <= KEY_BYTES_MAX && last_match().is_some_and(|(_, is_exception)| !is_exception)
    }
}

impl PartialEq for ReserveKeys {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for ReserveKeys {}
