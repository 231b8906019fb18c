//! The pending events of a run, ordered by virtual time.

use std::collections::BTreeMap;
use std::time::Instant;

/// Events that are due at the same time leave in the order in which they were pushed.
pub struct EventQueue<E> {
    /// By due time and sequence number. Boxed, because events are large and the tree moves them.
    events: BTreeMap<(Instant, u64), Box<E>>,
    pushed: u64,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        Self { events: BTreeMap::new(), pushed: 0 }
    }
}

impl<E> EventQueue<E> {
    pub fn push(&mut self, due: Instant, event: E) {
        self.pushed += 1;
        self.events.insert((due, self.pushed), Box::new(event));
    }

    /// Removes the earliest event, unless it is due after `end`.
    pub fn pop(&mut self, end: Instant) -> Option<(Instant, E)> {
        let first = self.events.first_entry()?;
        let (due, _) = *first.key();
        (due <= end).then(|| (due, *first.remove()))
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// All pending events, so that a fault can alter messages that are in flight.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut E> {
        self.events.values_mut().map(Box::as_mut)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn events_leave_by_time_and_then_in_the_order_they_were_pushed() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut queue = EventQueue::default();
        queue.push(later, "last");
        queue.push(now, "first");
        queue.push(now, "second");

        assert_eq!(queue.pop(now), Some((now, "first")));
        assert_eq!(queue.pop(now), Some((now, "second")));
        assert_eq!(queue.pop(now), None);
        assert_eq!(queue.pop(later), Some((later, "last")));
    }
}
