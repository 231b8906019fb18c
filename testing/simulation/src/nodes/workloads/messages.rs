//! Publishes numbered messages at any node, and subscribes at every node.

use std::thread;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};
use oarlock_messaging::{MessageOrder, Outcome, Subscription};
use parking_lot::Mutex;

use super::subscriber::{Heard, listen, ping, subscribe};
use super::unnoticed::must_hide;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, TAGS};
use crate::nodes::plan::is_gateway;
use crate::nodes::world::{Phase, World, name_of, note};

/// The channel of `PUBLISH`. The hash tags are those of `SPUBLISH`.
const NEWS: &str = "news";

/// A subscriber has a message, or is disconnected, this long after the reply to its `PUBLISH`.
const DELAY_MAX: Duration = secs(6);

/// Longer than any fault, and the retransmissions after it.
const PONG_MAX: Duration = secs(40);

struct Messages {
    world: &'static World,
    sent: Mutex<oarlock_messaging::Messages>,
    /// The numbers of the messages on [`NEWS`], as each connection has got them.
    orders: Mutex<Vec<Vec<usize>>>,
}

/// What one connection has received.
struct Subscriber {
    node: Host,
    /// It lasts from the first of the connection's commands, and is confirmed with the last one.
    subscription: Subscription,
    news: Vec<usize>,
}

pub(super) fn run(world: &'static World) {
    let messages = &Messages { world, sent: Mutex::default(), orders: Mutex::default() };
    thread::scope(|scope| {
        for &node in &world.plan.fronts {
            scope.spawn(|| messages.publish());
            scope.spawn(move || messages.subscribe_again_and_again(node, false));
            scope.spawn(move || messages.subscribe_again_and_again(node, true));
        }
    });

    // Around a move, messages come from two groups, which have no common order.
    if !world.plan.changes_groups {
        messages.check_orders();
    }
}

impl Messages {
    fn publish(&self) {
        let mut clients = Clients::new(self.world);
        while self.world.has_faults() {
            let number = self.sent.lock().record_sent(elapsed());
            let outcome = clients.any().ask(&match self.world.below(3) {
                0 => format!("PUBLISH {NEWS} {number}"),
                _ => format!("SPUBLISH {} {number}", self.world.pick(&TAGS)),
            });

            if !outcome.is_done() {
                note(format_args!("message {number}: {outcome:?}"));
            }
            let mut sent = self.sent.lock();
            if outcome.is_done() {
                sent.record_outcome(number, Outcome::Acknowledged(elapsed()));
            } else if !outcome.may_be_done() {
                sent.record_outcome(number, Outcome::Refused);
            }
            drop(sent);
            self.world.pause(millis(1)..millis(150));
        }
    }

    fn subscribe_again_and_again(&self, node: Host, is_brief: bool) {
        let subscribe_once = || {
            let mut client = Client::new(self.world, node);
            if let Some(subscriber) = self.subscribe(&mut client) {
                self.follow(&mut client, subscriber, is_brief);
            }
        };
        thread::scope(|scope| {
            while self.world.is_before(Phase::Healed) {
                // New subscribers keep coming while a node that lags holds the earlier ones up.
                if is_brief {
                    scope.spawn(subscribe_once);
                } else {
                    subscribe_once();
                }
                self.world.pause(millis(100)..millis(500));
            }
        });
    }

    fn subscribe(&self, client: &mut Client) -> Option<Subscriber> {
        let subscription = Subscription::new(elapsed());
        let mut subscriber = Subscriber { node: client.node, subscription, news: Vec::new() };
        for (command, channels) in [("SSUBSCRIBE", &TAGS[..]), ("SUBSCRIBE", &[NEWS])] {
            for heard in subscribe(client, command, channels)? {
                if let Heard::Message { channel, text } = heard {
                    self.take(&mut subscriber, &channel, &text);
                }
            }
        }
        subscriber.subscription.confirmed_at = elapsed();
        Some(subscriber)
    }

    /// Listens until the connection ends, or until a last `PING` is answered. That is sent in the healed cluster,
    /// or at once if the subscription `is_brief`.
    fn follow(&self, client: &mut Client, mut subscriber: Subscriber, is_brief: bool) {
        let node = subscriber.node;
        let since = subscriber.subscription.confirmed_at;
        // A subscriber that never pings gives its node no reason to catch up.
        let pings = self.world.permille(300);
        let mut pinged_at = None;
        let mut is_last_ping = false;

        loop {
            match listen(client, millis(500)) {
                Heard::Message { channel, text } => self.take(&mut subscriber, &channel, &text),
                Heard::Pong => {
                    self.check_gaps(&subscriber, pinged_at.take().expect("a PING was sent"));
                    if is_last_ping {
                        break;
                    }
                }
                Heard::Nothing => {}
                Heard::End => {
                    self.world.count(Counter::SubscribersDisconnected);
                    break;
                }
            }

            // A node whose machine has vanished cannot disconnect its subscribers. Those of a gateway wait through an outage.
            let now = elapsed();
            let due = now.saturating_sub(DELAY_MAX);
            let may_wait = is_gateway(node) && !must_hide(self.world, node, due..now);
            if !self.world.is_delayed(node, since..now) && !may_wait {
                self.check_gaps(&subscriber, due);
            }
            if let Some(at) = pinged_at.filter(|&at| now > at + PONG_MAX) {
                let has_vanished =
                    self.world.faults_during(at..now).into_iter().any(|it| it.ends(node));
                self.world.require(Invariant::SubscribersMissNothing, has_vanished, || {
                    format!("{} has not answered the PING of {at:?}", name_of(node))
                });
                break;
            }

            let is_over = is_brief || !self.world.is_before(Phase::Healed);
            if pinged_at.is_none()
                && (is_over || (pings && self.world.permille(50)))
                && ping(client)
            {
                pinged_at = Some(now);
                is_last_ping = is_over;
            }
        }
        self.orders.lock().push(subscriber.news);
    }

    fn take(&self, subscriber: &mut Subscriber, channel: &str, text: &str) {
        let number: usize = text.parse().expect("only numbers are published");
        let result = self.sent.lock().check_received(&mut subscriber.subscription, number);
        self.world.require(Invariant::SubscribersSeeOneOrder, result.is_ok(), || {
            format!("on {channel} at {}: {}", name_of(subscriber.node), result.unwrap_err())
        });
        subscriber.news.extend((channel == NEWS).then_some(number));
        self.world.count(Counter::MessagesHeard);
    }

    /// The subscriber must have each of its messages that was acknowledged before `time`.
    fn check_gaps(&self, subscriber: &Subscriber, time: Duration) {
        let result = self.sent.lock().check_no_gap(&subscriber.subscription, time);
        self.world.require(Invariant::SubscribersMissNothing, result.is_ok(), || {
            format!("at {}: {}", name_of(subscriber.node), result.unwrap_err())
        });
    }

    fn check_orders(&self) {
        let mut order = MessageOrder::default();
        for numbers in self.orders.lock().iter() {
            let result = order.check(numbers);
            self.world
                .require(Invariant::SubscribersSeeOneOrder, result.is_ok(), || result.unwrap_err());
        }
    }
}
