//! The record of a round's messages, and its check: subscribers see one order, and no silent gap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use crate::record::CallResult;

/// A `PUBLISH` that may have taken effect.
#[derive(Debug)]
struct Publication {
    sent: Instant,
    answered: Option<Instant>,
}

/// What one connection received between its `SUBSCRIBE` and its end.
#[derive(Debug)]
pub(super) struct Subscription {
    /// When `SUBSCRIBE` was sent, and when it was answered.
    pub(super) sent: Instant,
    pub(super) answered: Instant,
    /// When the last `PING` was sent that got its reply. All earlier messages have come by then.
    pub(super) pinged: Instant,
    pub(super) received: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Messages {
    published: BTreeMap<String, Publication>,
    pub(super) subscriptions: Vec<Subscription>,
}

impl Messages {
    pub(super) fn note_publish<T>(
        &mut self,
        text: String,
        (sent, ended): (Instant, Instant),
        result: &CallResult<T>,
    ) {
        if !matches!(result, CallResult::Refused) {
            let answered = matches!(result, CallResult::Answered(_)).then_some(ended);
            self.published.insert(text, Publication { sent, answered });
        }
    }

    pub(super) fn received_count(&self) -> usize {
        self.subscriptions.iter().map(|subscription| subscription.received.len()).sum()
    }

    /// The first promise that is broken. While the channel's slot moves between groups, messages
    /// may swap places: then `is_ordered` must be false.
    pub(super) fn check(&self, is_ordered: bool) -> Result<(), String> {
        for subscription in &self.subscriptions {
            self.check_each_is_new(subscription)?;
            let mut complete_until = subscription.pinged;
            if is_ordered {
                complete_until = complete_until.max(self.check_order_in_time(subscription)?);
            }
            self.check_none_is_missing(subscription, complete_until)?;
        }
        if is_ordered { self.check_one_order() } else { Ok(()) }
    }

    fn check_each_is_new(&self, subscription: &Subscription) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for text in &subscription.received {
            let Some(publication) = self.published.get(text) else {
                return Err(format!("INVENTED: message {text} was refused or never published"));
            };
            if publication.answered.is_some_and(|answered| answered < subscription.sent) {
                return Err(format!("OLD: message {text} was answered before the subscription"));
            }
            if !seen.insert(text) {
                return Err(format!("TWICE: a subscriber got message {text} again"));
            }
        }
        Ok(())
    }

    /// No message may follow one that was sent after its answer. Returns when the newest was sent.
    fn check_order_in_time(&self, subscription: &Subscription) -> Result<Instant, String> {
        let mut newest = subscription.sent;
        for text in &subscription.received {
            let Publication { sent, answered } = self.published[text];
            if answered.is_some_and(|answered| answered < newest) {
                return Err(format!("ORDER: message {text} came after a later one"));
            }
            newest = newest.max(sent);
        }
        Ok(newest)
    }

    fn check_none_is_missing(
        &self,
        subscription: &Subscription,
        complete_until: Instant,
    ) -> Result<(), String> {
        let received: BTreeSet<&String> = subscription.received.iter().collect();
        for (text, Publication { sent, answered }) in &self.published {
            let is_due = *sent > subscription.answered
                && answered.is_some_and(|answered| answered < complete_until);
            if is_due && !received.contains(text) {
                return Err(format!("GAP: a subscriber missed message {text}, and was not told"));
            }
        }
        Ok(())
    }

    /// All subscribers agree on the neighbours of each message. That also covers the messages whose
    /// `PUBLISH` got no answer.
    fn check_one_order(&self) -> Result<(), String> {
        let mut next = BTreeMap::new();
        let mut previous = BTreeMap::new();
        for pair in self.subscriptions.iter().flat_map(|it| it.received.windows(2)) {
            let (first, second) = (&pair[0], &pair[1]);
            if *next.entry(first).or_insert(second) != second
                || *previous.entry(second).or_insert(first) != first
            {
                return Err(format!(
                    "ORDER: only some subscribers got {second} right after {first}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The first word of the verdict on subscribers that began at second 5, pinged at `pinged`, and
    /// received the messages that the letters of `received` name.
    fn verdict(received: &[&str], pinged: u64, is_ordered: bool) -> String {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut messages = Messages::default();
        for (text, sent, ended, result) in [
            ("o", 1, 2, CallResult::Answered(())),
            ("a", 10, 11, CallResult::Answered(())),
            ("b", 20, 22, CallResult::Answered(())),
            ("c", 21, 23, CallResult::Answered(())),
            ("u", 24, 25, CallResult::Unknown),
            ("r", 26, 27, CallResult::Refused),
            ("d", 30, 31, CallResult::Answered(())),
        ] {
            messages.note_publish(text.to_owned(), (at(sent), at(ended)), &result);
        }
        messages.subscriptions.extend(received.iter().map(|letters| Subscription {
            sent: at(5),
            answered: at(6),
            pinged: at(pinged),
            received: letters.chars().map(String::from).collect(),
        }));

        let failure = messages.check(is_ordered).err().unwrap_or_default();
        failure.split(':').next().unwrap().to_owned()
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
    fn messages_swap_places_only_while_slots_move() {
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
}
