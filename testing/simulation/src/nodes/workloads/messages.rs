//! Publishes numbered messages at any node, and subscribes at every node.
//!
//! There are two such workloads, each with its own channels: one with many short messages, and one with a few large ones.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};
use oarlock_messaging::{MessageOrder, Outcome, Subscription};
use parking_lot::Mutex;

use super::subscriber::{Heard, listen, ping, subscribe};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::availability::must_hide;
use crate::nodes::client::{Client, Clients, TAGS};
use crate::nodes::excuse::Excuse;
use crate::nodes::features::Feature;
use crate::nodes::plan::is_gateway;
use crate::nodes::world::{Phase, World, name_of, note};

/// A subscriber must receive a message, or be disconnected, within this time after the reply to the
/// `PUBLISH`.
const DELAY_MAX: Duration = secs(6);

/// The timeout for the reply to a `PING`. It is longer than any fault plus the retransmissions
/// after it.
const PONG_MAX: Duration = secs(40);

/// The longest time for which a subscriber listens before it repeats its checks.
const LISTEN_MAX: Duration = millis(500);

/// Each replica keeps its newest messages up to this total size.
const KEPT_BYTES: usize = 16 << 20;

struct Messages {
    world: &'static World,
    /// The channel for `PUBLISH`. The shard channels for `SPUBLISH` have the same name, combined with a hash tag.
    channel: &'static str,
    /// What follows the number in each message.
    padding: String,
    /// The time between two messages of one publisher.
    pause: Range<Duration>,
    sent: Mutex<oarlock_messaging::Messages>,
    /// The numbers of the messages on `channel`, in the order in which each connection received
    /// them.
    orders: Mutex<Vec<Vec<usize>>>,
}

/// What one connection has received.
struct Subscriber {
    node: Host,
    /// The record of all channels of this connection, as a single subscription. It counts as requested when the first
    /// subscribe command is sent, and as confirmed when the last one is confirmed.
    subscription: Subscription,
    received: Vec<usize>,
}

pub(super) fn run_short(world: &'static World) {
    Messages::new(world, "news", 0, millis(1)..millis(150)).run();
}

pub(super) fn run_large(world: &'static World) {
    Messages::new(world, "news.large", world.plan.large_bytes, secs(4)..secs(16)).run();
}

impl Messages {
    fn new(
        world: &'static World,
        channel: &'static str,
        bytes: usize,
        pause: Range<Duration>,
    ) -> Self {
        let padding = " ".repeat(bytes);
        Self { world, channel, padding, pause, sent: Mutex::default(), orders: Mutex::default() }
    }

    fn run(&self) {
        thread::scope(|scope| {
            for &node in &self.world.plan.fronts {
                scope.spawn(|| self.publish());
                scope.spawn(move || self.subscribe_again_and_again(node, false));
                if self.padding.is_empty() {
                    scope.spawn(move || self.subscribe_again_and_again(node, true));
                }
            }
        });

        // During a slot migration, messages come from two groups, which have no common order.
        if !self.world.plan.changes_groups() {
            self.check_orders();
        }
    }

    fn publish(&self) {
        let mut clients = Clients::with_revocable_permissions(self.world);
        self.world.pause(Duration::ZERO..self.pause.end);
        while self.world.has_faults() {
            let number = self.sent.lock().record_sent(elapsed());
            let (command, tag) = match self.world.below(3) {
                0 => ("PUBLISH", ""),
                _ => ("SPUBLISH", self.world.pick(&TAGS)),
            };
            let channel = format!("{}{tag}", self.channel);
            let outcome =
                clients.any().ask_words(&[command, &channel, &format!("{number}{}", self.padding)]);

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
            self.world.pause_during_faults(self.pause.clone());
        }
    }

    fn subscribe_again_and_again(&self, node: Host, is_brief: bool) {
        let subscribe_once = || {
            let mut client = Client::with_revocable_permissions(self.world, node);
            if let Some(subscriber) = self.subscribe(&mut client) {
                self.follow(&mut client, subscriber, is_brief);
            }
        };
        thread::scope(|scope| {
            while self.world.is_before(Phase::Healed) {
                // Run a short-lived subscriber on its own thread, so that new subscribers keep arriving even while a
                // lagging node delays the earlier ones.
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
        let mut subscriber = Subscriber { node: client.node, subscription, received: Vec::new() };
        let sharded = TAGS.map(|tag| format!("{}{tag}", self.channel));
        let sharded = sharded.each_ref().map(String::as_str);
        for (command, channels) in [("SSUBSCRIBE", &sharded[..]), ("SUBSCRIBE", &[self.channel])] {
            for heard in subscribe(client, command, channels)? {
                if let Heard::Message { channel, text } = heard {
                    self.take(&mut subscriber, &channel, &text);
                }
            }
        }
        subscriber.subscription.confirmed_at = elapsed();
        Some(subscriber)
    }

    /// Receives messages until the connection ends, or until a final `PING` is answered. If `is_brief` is set, that
    /// `PING` is sent immediately. Otherwise it is sent once the cluster has recovered from the faults.
    fn follow(&self, client: &mut Client, mut subscriber: Subscriber, is_brief: bool) {
        let node = subscriber.node;
        let since = subscriber.subscription.confirmed_at;
        // Most subscribers never send `PING`. A `PING` forces the node to catch up with the leader, and messages must
        // also arrive without that.
        let pings = self.world.permille(300);
        let mut pinged_at = None;
        let mut is_last_ping = false;

        loop {
            self.excuse_large_backlog(&subscriber);
            match listen(client, LISTEN_MAX) {
                Heard::Message { channel, text } => self.take(&mut subscriber, &channel, &text),
                Heard::Pong => {
                    self.check_gaps(None, &subscriber, pinged_at.take().expect("a PING was sent"));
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

            // A subscriber must receive each message in time, or else be disconnected. There are two exceptions. A node
            // that is paused or unreachable cannot disconnect its subscribers. And a gateway keeps its subscribers
            // connected and waiting during an outage of the cluster.
            let now = elapsed();
            let due = now.saturating_sub(DELAY_MAX);
            let may_wait = is_gateway(node) && !must_hide(self.world, node, due..now);
            if !self.world.is_delayed(node, since..now) && !may_wait {
                let excuse = self.world.slowdown(due..now);
                let excuse = excuse.or_else(|| self.world.unreachable_group(node, due..now));
                self.check_gaps(excuse, &subscriber, due);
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
        self.check_none_skipped(&subscriber);
        self.orders.lock().push(subscriber.received);
    }

    /// If the gateway of `subscriber` may need messages that the replicas no longer have, permits it to disconnect its
    /// subscribers until the next check. The limit applies to each group, so with several groups, the sum that is
    /// measured here is only an upper bound.
    fn excuse_large_backlog(&self, subscriber: &Subscriber) {
        if !is_gateway(subscriber.node) || !self.world.plan.has(Feature::SlowClientLinks) {
            return;
        }
        let messages = self.sent.lock().backlog(&subscriber.subscription);
        if messages * self.padding.len() > KEPT_BYTES {
            note(format_args!("{} is {messages} messages behind", name_of(subscriber.node)));
            self.world.begin_excuse(Excuse::MessageBacklog(subscriber.node)).end_in(LISTEN_MAX);
        }
    }

    fn take(&self, subscriber: &mut Subscriber, channel: &str, text: &str) {
        let number = text.strip_suffix(&self.padding).and_then(|number| number.parse().ok());
        let number: usize = number.expect("each message is a number with the padding");
        let result = self.sent.lock().check_received(&mut subscriber.subscription, number);
        if result.is_ok() {
            self.sent.lock().record_lease(number);
        }
        self.world.require(Invariant::SubscribersSeeOneOrder, result.is_ok(), || {
            format!("on {channel} at {}: {}", name_of(subscriber.node), result.unwrap_err())
        });
        subscriber.received.extend((channel == self.channel).then_some(number));
        self.world.count(Counter::MessagesHeard);
    }

    /// Checks that the subscriber has received each of its messages that was acknowledged before
    /// `time`.
    fn check_gaps(&self, excuse: Option<Excuse>, subscriber: &Subscriber, time: Duration) {
        let result = self.sent.lock().check_no_gap(&subscriber.subscription, time);
        self.world.require_unless(
            excuse,
            Invariant::SubscribersMissNothing,
            result.is_ok(),
            || format!("at {}: {}", name_of(subscriber.node), result.unwrap_err()),
        );
    }

    /// Checks a connection that has ended. Even if its disconnection is excused, it must not have skipped a message.
    fn check_none_skipped(&self, subscriber: &Subscriber) {
        if self.world.plan.groups == 1 && !self.world.plan.changes_groups() {
            let result = self.sent.lock().check_none_skipped(&subscriber.subscription);
            self.world.require(Invariant::SubscribersMissNothing, result.is_ok(), || {
                format!("at {}: {}", name_of(subscriber.node), result.unwrap_err())
            });
        }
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
