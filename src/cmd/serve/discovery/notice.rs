//! Logs a lasting condition once, and again now and then.

use std::time::{Duration, Instant};

/// Most conditions pass sooner than this, and are not logged.
const DELAY: Duration = Duration::from_secs(1);
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The present condition, and when to log it next.
#[derive(Default)]
pub(super) struct Notice(Option<(String, Instant)>);

impl Notice {
    /// Notes the condition of one round; `None` if all is well.
    pub(super) fn set(&mut self, condition: Option<String>) {
        let now = Instant::now();
        match (&mut self.0, condition) {
            (Some((known, due)), Some(condition)) if *known == condition => {
                if now >= *due {
                    log::warn!("{condition}");
                    *due = now + REPEAT_AFTER;
                }
            }
            (_, condition) => self.0 = condition.map(|condition| (condition, now + DELAY)),
        }
    }
}
