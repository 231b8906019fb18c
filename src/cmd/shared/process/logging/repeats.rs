//! Rate-limits repeated log events.
//!
//! Events are *similar* if they come from the same source line and the same Raft group. The first `BURST` similar
//! events are written immediately, and then limiting starts. It starts earlier if a warning or error repeats the
//! previous message exactly.
//!
//! While events are limited, only the last one of each `PERIOD` is written, with a count of the suppressed ones. The
//! last event is chosen instead of the first so that the log always ends with the current state.
//!
//! Audit, debug and trace events are never limited.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use log::Level;
use oarlock_kvserver::resp::AUDIT_TARGET;

use super::line::{Event, Site};

const PERIOD: Duration = Duration::from_secs(10);

/// How many similar events are written before limiting starts. This allows one event about each peer in a cluster of
/// nine nodes, the largest common size.
const BURST: u32 = 8;

/// The rate limit's state for each source line and group whose period has not ended.
#[derive(Default)]
pub(super) struct Repeats(BTreeMap<(Site, Option<u64>), Run>);

struct Run {
    ends: Instant,
    /// How many more events may be written at once.
    allowed: u32,
    last_message: String,
    held: Option<Event>,
}

impl Repeats {
    /// Returns `event` if it is to be written now. Otherwise holds it until its period ends.
    pub(super) fn admit(&mut self, mut event: Event, now: Instant) -> Option<Event> {
        if event.level > Level::Info || event.topic == AUDIT_TARGET {
            return Some(event);
        }

        let new_run =
            || Run { ends: now + PERIOD, allowed: BURST, last_message: String::new(), held: None };
        let run = self.0.entry((event.site, event.group)).or_insert_with(new_run);
        let is_same_problem = event.level < Level::Info && event.message == run.last_message;
        if run.allowed > 0 && !is_same_problem {
            run.allowed -= 1;
            run.last_message.clone_from(&event.message);
            return Some(event);
        }

        run.allowed = 0;
        event.repeats = run.held.as_ref().map_or(0, |held| held.repeats + 1);
        run.held = Some(event);
        None
    }

    /// When the next period ends.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|run| run.ends).min()
    }

    /// The held events of the periods that have ended by `now`.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Event> {
        let mut due = Vec::new();
        self.0.retain(|_, run| {
            if now < run.ends {
                return true;
            }
            let goes_on = run.held.is_some();
            due.extend(run.held.take());
            run.ends = now + PERIOD;
            goes_on
        });
        due
    }

    /// All held events.
    pub(super) fn take_all(&mut self) -> Vec<Event> {
        self.0.values_mut().filter_map(|run| run.held.take()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_warning_is_logged_once_per_period_and_the_last_one_is_never_lost() {
        let mut repeats = Repeats::default();
        let start = Instant::now();
        let problem = |text: &str| Event::new(Level::Warn, text.to_owned());
        let written = (0..100).filter_map(|_| repeats.admit(problem("full"), start));
        assert_eq!(written.count(), 1);
        assert!(repeats.admit(problem("gone"), start).is_none());
        assert!(repeats.admit(Event { group: Some(2), ..problem("full") }, start).is_some());

        assert!(repeats.take_due(start + PERIOD / 2).is_empty());
        let due = repeats.take_due(start + PERIOD);
        assert_eq!((due.len(), due[0].message.as_str(), due[0].repeats), (1, "gone", 99));

        assert!(repeats.take_due(start + 2 * PERIOD).is_empty());
        assert_eq!(repeats.deadline(), None);
        let various = (0..100).map(|client| problem(&format!("dropped {client}")));
        let written = various.filter_map(|event| repeats.admit(event, start + 2 * PERIOD));
        assert_eq!(written.count(), BURST as usize);
    }
}
