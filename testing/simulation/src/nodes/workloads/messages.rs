//! Publishes numbered messages at any node, and subscribes at every node.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};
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
    /// All that were sent, by their numbers.
    sent: Mutex<Vec<Message>>,
    /// The numbers of the messages on [`NEWS`], as each connection has got them.
    orders: Mutex<Vec<Vec<usize>>>,
}

#[derive(Clone, Copy, Debug)]
struct Message {
    sent_at: Duration,
    answered_at: Option<Duration>,
    is_refused: bool,
}

/// What one connection has got.
struct Subscription {
    node: Host,
    /// When its first command was sent, and when its last one was confirmed.
    asked_at: Duration,
    since: Duration,
    numbers: BTreeSet<usize>,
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
            let number = {
                let mut sent = self.sent.lock();
                sent.push(Message { sent_at: elapsed(), answered_at: None, is_refused: false });
                sent.len() - 1
            };
            let outcome = clients.any().ask(&match self.world.below(3) {
                0 => format!("PUBLISH {NEWS} {number}"),
                _ => format!("SPUBLISH {} {number}", self.world.pick(&TAGS)),
            });

            if !outcome.is_done() {
                note(format_args!("message {number}: {outcome:?}"));
            }
            let mut sent = self.sent.lock();
            sent[number].answered_at = outcome.is_done().then(elapsed);
            sent[number].is_refused = !outcome.may_be_done();
            drop(sent);
            self.world.pause(millis(1)..millis(150));
        }
    }

    fn subscribe_again_and_again(&self, node: Host, is_brief: bool) {
        let subscribe_once = || {
            let mut client = Client::new(self.world, node);
            if let Some(subscription) = self.subscribe(&mut client) {
                self.follow(&mut client, subscription, is_brief);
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

    fn subscribe(&self, client: &mut Client) -> Option<Subscription> {
        let mut subscription = Subscription {
            node: client.node,
            asked_at: elapsed(),
            since: Duration::MAX,
            numbers: BTreeSet::new(),
            news: Vec::new(),
        };
        for (command, channels) in [("SSUBSCRIBE", &TAGS[..]), ("SUBSCRIBE", &[NEWS])] {
            for heard in subscribe(client, command, channels)? {
                if let Heard::Message { channel, text } = heard {
                    self.take(&mut subscription, &channel, &text);
                }
            }
        }
        Some(Subscription { since: elapsed(), ..subscription })
    }

    /// Listens until the connection ends, or until a last `PING` is answered. That is sent in the healed cluster,
    /// or at once if the subscription `is_brief`.
    fn follow(&self, client: &mut Client, mut subscription: Subscription, is_brief: bool) {
        let Subscription { node, since, .. } = subscription;
        // A subscriber that never pings gives its node no reason to catch up.
        let pings = self.world.permille(300);
        let mut pinged_at = None;
        let mut is_last_ping = false;

        loop {
            match listen(client, millis(500)) {
                Heard::Message { channel, text } => self.take(&mut subscription, &channel, &text),
                Heard::Pong => {
                    self.check_gaps(&subscription, pinged_at.take().expect("a PING was sent"));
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
                self.check_gaps(&subscription, due);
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
        self.orders.lock().push(subscription.news);
    }

    fn take(&self, subscription: &mut Subscription, channel: &str, text: &str) {
        let number: usize = text.parse().expect("only numbers are published");
        let message = self.sent.lock()[number];
        let is_new = subscription.numbers.insert(number);
        self.world.require(
            Invariant::SubscribersSeeOneOrder,
            is_new && !message.is_refused,
            || {
                let how = if is_new { "although it was refused" } else { "twice" };
                format!(
                    "{} has sent {number} on {channel} {how}: {message:?}",
                    name_of(subscription.node)
                )
            },
        );
        let is_old = message.answered_at.is_some_and(|at| at < subscription.asked_at);
        self.world.require(Invariant::SubscribersSeeOneOrder, !is_old, || {
            let Subscription { node, asked_at, .. } = subscription;
            format!(
                "a subscriber of {asked_at:?} at {} has got {number}: {message:?}",
                name_of(*node)
            )
        });
        subscription.news.extend((channel == NEWS).then_some(number));
        self.world.count(Counter::MessagesHeard);
    }

    /// The subscription must have each of its messages that was answered before `time`.
    fn check_gaps(&self, subscription: &Subscription, time: Duration) {
        let sent = self.sent.lock();
        let is_due = |message: &Message| {
            message.sent_at > subscription.since && message.answered_at.is_some_and(|at| at < time)
        };
        let mut due = sent.iter().enumerate().filter(|(_, message)| is_due(message));
        let missed = due.find(|(number, _)| !subscription.numbers.contains(number));
        self.world.require(Invariant::SubscribersMissNothing, missed.is_none(), || {
            let Subscription { node, since, .. } = subscription;
            format!("the subscriber at {} since {since:?} lacks {missed:?}", name_of(*node))
        });
    }

    /// No message may be followed by two different ones, since each connection has a part of one sequence.
    fn check_orders(&self) {
        let mut successors = BTreeMap::new();
        for order in self.orders.lock().iter() {
            for pair in order.windows(2) {
                let known = *successors.entry(pair[0]).or_insert(pair[1]);
                self.world.require(Invariant::SubscribersSeeOneOrder, known == pair[1], || {
                    format!("{} is followed by {known}, and elsewhere by {}", pair[0], pair[1])
                });
            }
        }
    }
}
