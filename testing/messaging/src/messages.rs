//! Records published messages, and checks that all subscribers see the same order and that no
//! connected subscriber misses a message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::Outcome;

/// All messages that were sent, numbered from 0.
#[derive(Debug, Default)]
pub struct Messages(Vec<Publication>);

#[derive(Clone, Copy, Debug)]
struct Publication {
    sent_at: Duration,
    outcome: Outcome<Duration>,
    /// Whether any subscriber has received the message.
    is_delivered: bool,
}

impl Publication {
    fn is_known_to_be_committed(&self) -> bool {
        self.is_delivered || matches!(self.outcome, Outcome::Acknowledged(_))
    }

    fn was_acknowledged_before(&self, time: Duration) -> bool {
        matches!(self.outcome, Outcome::Acknowledged(at) if at < time)
    }
}

/// What one connection has received since its `SUBSCRIBE`.
#[derive(Debug)]
pub struct Subscription {
    /// When `SUBSCRIBE` was sent. No message that was acknowledged earlier may arrive.
    pub requested_at: Duration,
    /// When the node confirmed the subscription. Every message that is published later must arrive.
    pub confirmed_at: Duration,
    received: BTreeSet<usize>,
}

impl Subscription {
    /// A subscription that is not confirmed yet.
    pub fn new(requested_at: Duration) -> Self {
        Self { requested_at, confirmed_at: Duration::MAX, received: BTreeSet::new() }
    }
}

impl Messages {
    /// Records a message that is about to be published, and returns its number.
    pub fn record_sent(&mut self, sent_at: Duration) -> usize {
        self.0.push(Publication { sent_at, outcome: Outcome::Unknown, is_delivered: false });
        self.0.len() - 1
    }

    /// Records the reply to the `PUBLISH` of message `number`, with the time of an acknowledgement.
    pub fn record_outcome(&mut self, number: usize, outcome: Outcome<Duration>) {
        self.0[number].outcome = outcome;
    }

    /// Records that some subscriber has received message `number`.
    pub fn record_lease(&mut self, number: usize) {
        self.0[number].is_delivered = true;
    }

    /// Adds message `number` to `subscription`. The message must have been published, must not predate
    /// the subscription, and must arrive only once.
    pub fn check_received(
        &self,
        subscription: &mut Subscription,
        number: usize,
    ) -> Result<(), String> {
        let Some(message) = self.0.get(number).filter(|it| it.outcome != Outcome::Refused) else {
            return Err(format!("INVENTED: message {number} was refused or never published"));
        };
        let requested_at = subscription.requested_at;
        if message.was_acknowledged_before(requested_at) {
            return Err(format!(
                "OLD: message {number} predates the subscription of {requested_at:?}: {message:?}"
            ));
        }
        if !subscription.received.insert(number) {
            return Err(format!(
                "TWICE: a subscriber received message {number} again: {message:?}"
            ));
        }
        Ok(())
    }

    /// Checks that `subscription` has received every message that was sent after the subscription
    /// was confirmed, and acknowledged before `time`.
    pub fn check_no_gap(&self, subscription: &Subscription, time: Duration) -> Result<(), String> {
        let since = subscription.confirmed_at;
        for (number, message) in self.0.iter().enumerate() {
            let is_due = message.sent_at > since && message.was_acknowledged_before(time);
            if is_due && !subscription.received.contains(&number) {
                return Err(format!(
                    "GAP: the subscription of {since:?} has missed message {number}: {message:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that `subscription` has not skipped a message that must precede one that it has received. This holds only
    /// if one group orders all of its messages.
    pub fn check_none_skipped(&self, subscription: &Subscription) -> Result<(), String> {
        let newest = subscription.received.iter().map(|&number| self.0[number].sent_at).max();
        self.check_no_gap(subscription, newest.unwrap_or_default())
    }

    /// Counts the messages that were published since `subscription` was confirmed, and that it has not received yet. A
    /// message that may still be on its way to the leader, or may be lost, does not count.
    pub fn backlog(&self, subscription: &Subscription) -> usize {
        let is_outstanding = |(number, message): &(usize, &Publication)| {
            message.sent_at > subscription.confirmed_at
                && message.is_known_to_be_committed()
                && !subscription.received.contains(number)
        };
        self.0.iter().enumerate().filter(is_outstanding).count()
    }

    /// Runs all checks on a subscriber's connection after it has ended. `numbers` lists the messages that the
    /// connection received, in order. `pinged_at` is when it sent its last `PING` that got a reply. Every message whose
    /// `PUBLISH` was acknowledged before that time must have arrived.
    ///
    /// `order` collects the order that all subscribers must agree on. Pass `None` if the channel's slot
    /// may have moved, because the messages of two groups have no common order.
    pub fn check_connection(
        &self,
        mut subscription: Subscription,
        numbers: &[usize],
        pinged_at: Duration,
        order: Option<&mut MessageOrder>,
    ) -> Result<(), String> {
        numbers.iter().try_for_each(|&number| self.check_received(&mut subscription, number))?;
        let Some(order) = order else { return self.check_no_gap(&subscription, pinged_at) };

        // If the `PUBLISH` of message A was acknowledged before message B was sent, A must arrive first. So once B has
        // arrived, every such A must have arrived too. Find the latest send time among the received messages.
        let mut newest = subscription.requested_at;
        for &number in numbers {
            let message = self.0[number];
            if message.was_acknowledged_before(newest) {
                return Err(format!("ORDER: message {number} came after a later one"));
            }
            newest = newest.max(message.sent_at);
        }
        self.check_no_gap(&subscription, pinged_at.max(newest))?;
        order.check(numbers)
    }
}

/// The order of one channel's messages, as far as subscribers have seen it.
///
/// Each connection receives a contiguous part of the same sequence of messages. All connections must therefore agree on
/// which message directly precedes and follows each message. This check also works for messages whose `PUBLISH` got no
/// reply.
#[derive(Debug, Default)]
pub struct MessageOrder {
    next: BTreeMap<usize, usize>,
    previous: BTreeMap<usize, usize>,
}

impl MessageOrder {
    /// Adds messages that one connection received consecutively. They must agree with all earlier calls.
    pub fn check(&mut self, numbers: &[usize]) -> Result<(), String> {
        for (&first, &second) in numbers.iter().zip(numbers.iter().skip(1)) {
            let next = *self.next.entry(first).or_insert(second);
            if next != second {
                return Err(format!(
                    "ORDER: {first} is followed by {next}, and elsewhere by {second}"
                ));
            }
            let previous = *self.previous.entry(second).or_insert(first);
            if previous != first {
                return Err(format!("ORDER: {second} follows {previous}, and elsewhere {first}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks subscribers that subscribed at second 5 and sent a `PING` at second `pinged`. Each
    /// string in `received` lists one subscriber's messages, one letter per message. Returns the
    /// first word of the violation, or an empty string.
    fn verdict(received: &[&str], pinged: u64, is_ordered: bool) -> String {
        let at = Duration::from_secs;
        let mut messages = Messages::default();
        let mut numbers = BTreeMap::new();
        for (letter, sent, outcome) in [
            ('o', 1, Outcome::Acknowledged(at(2))),
            ('a', 10, Outcome::Acknowledged(at(11))),
            ('b', 20, Outcome::Acknowledged(at(22))),
            ('c', 21, Outcome::Acknowledged(at(23))),
            ('u', 24, Outcome::Unknown),
            ('r', 26, Outcome::Refused),
            ('d', 30, Outcome::Acknowledged(at(31))),
        ] {
            let number = messages.record_sent(at(sent));
            messages.record_outcome(number, outcome);
            numbers.insert(letter, number);
        }

        let mut order = is_ordered.then(MessageOrder::default);
        let result = received.iter().try_for_each(|letters| {
            let subscription = Subscription { confirmed_at: at(6), ..Subscription::new(at(5)) };
            let numbers: Vec<_> = letters.chars().map(|letter| numbers[&letter]).collect();
            messages.check_connection(subscription, &numbers, at(pinged), order.as_mut())
        });
        result.err().unwrap_or_default().split(':').next().unwrap().to_owned()
    }

    #[test]
    fn a_subscription_may_end_early_but_must_not_skip_a_message() {
        assert_eq!(verdict(&["acbud", "ac", ""], 6, true), "");
        assert_eq!(verdict(&["abd"], 6, true), "GAP");
        assert_eq!(verdict(&["abcud", "abcd"], 6, true), "ORDER");
    }

    #[test]
    fn all_earlier_messages_come_before_the_reply_to_a_ping() {
        for is_ordered in [true, false] {
            assert_eq!(verdict(&["abc"], 29, is_ordered), "");
            assert_eq!(verdict(&["abc"], 40, is_ordered), "GAP");
        }
    }

    #[test]
    fn messages_may_be_reordered_only_while_slots_move() {
        for received in [&["bacd"][..], &["abcd", "acbd"]] {
            assert_eq!(verdict(received, 40, true), "ORDER");
            assert_eq!(verdict(received, 40, false), "");
        }
    }

    #[test]
    fn no_message_is_invented_old_or_repeated() {
        assert_eq!(verdict(&["abcrd"], 40, false), "INVENTED");
        assert_eq!(verdict(&["oabcd"], 40, false), "OLD");
        assert_eq!(verdict(&["abbcd"], 40, false), "TWICE");
    }

    #[test]
    fn the_backlog_counts_only_committed_messages_that_the_subscriber_still_awaits() {
        let at = Duration::from_secs;
        let mut messages = Messages::default();
        let [earlier, _unknown, received, acknowledged, delivered_elsewhere] =
            [1, 10, 11, 12, 13].map(|second| messages.record_sent(at(second)));
        for number in [earlier, received, acknowledged] {
            messages.record_outcome(number, Outcome::Acknowledged(at(20)));
        }
        messages.record_lease(delivered_elsewhere);
        let mut subscription = Subscription { confirmed_at: at(6), ..Subscription::new(at(5)) };
        messages.check_received(&mut subscription, received).unwrap();

        assert_eq!(messages.backlog(&subscription), 2);
    }

    #[test]
    fn a_subscriber_may_lack_the_last_messages_but_not_an_earlier_one() {
        let at = Duration::from_secs;
        let mut messages = Messages::default();
        let [first, _second, third] = [10, 20, 30].map(|second| {
            let number = messages.record_sent(at(second));
            messages.record_outcome(number, Outcome::Acknowledged(at(second + 1)));
            number
        });
        let mut subscription = Subscription { confirmed_at: at(6), ..Subscription::new(at(5)) };

        messages.check_received(&mut subscription, first).unwrap();
        assert_eq!(messages.check_none_skipped(&subscription), Ok(()));
        messages.check_received(&mut subscription, third).unwrap();
        assert!(messages.check_none_skipped(&subscription).is_err());
    }

    #[test]
    fn subscribers_must_agree_on_both_neighbours_of_a_message() {
        for conflicting in [[1, 3], [3, 2]] {
            let mut order = MessageOrder::default();
            assert_eq!(order.check(&[1, 2]), Ok(()));
            assert!(order.check(&conflicting).is_err(), "{conflicting:?}");
        }
    }
}
