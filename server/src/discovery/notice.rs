//! Logs a lasting condition once, and again now and then.

use std::time::{Duration, Instant};

/// A condition is logged only after it has lasted this long. Most conditions are resolved sooner.
const DELAY: Duration = Duration::from_secs(1);
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The present condition, and when to log it next.
pub(super) struct Notice<T = String>(Option<(T, Instant)>);

impl<T> Default for Notice<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: PartialEq> Notice<T> {
    /// Records the condition found in one round, or `None` if there is no problem. Returns the condition if it should
    /// be logged now.
    pub(super) fn due(&mut self, condition: Option<T>) -> Option<&T> {
        let now = Instant::now();
        if self.0.as_ref().map(|(known, _)| known) != condition.as_ref() {
            self.0 = condition.map(|condition| (condition, now + DELAY));
        }
        let (known, due) = self.0.as_mut().filter(|(_, due)| now >= *due)?;
        *due = now + REPEAT_AFTER;
        Some(known)
    }
}

impl Notice {
    /// Like [`due`](Self::due), and logs the condition.
    pub(super) fn set(&mut self, condition: Option<String>) {
        if let Some(condition) = self.due(condition) {
            log::warn!("{condition}");
        }
    }
}
