//! The pub/sub subscription commands, and `PUBSUB`, which reports on the subscribers of all nodes.

use std::collections::BTreeSet;

use oarlock_keyspace::commands::KeyFlag::NotKey;
use oarlock_keyspace::commands::Keys;
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Bytes, KEY_BYTES_MAX, Op, OpError, PATTERN_BYTES_MAX};

use super::command::help;
use super::context::ClientState;
use super::context::Handler::{ClusterQuery, Subscription};
use super::prelude::*;
use crate::resp::libraries::Need;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::question::Question;
use crate::resp::server_state::subscriptions::Topic;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "subscribe",
        summary: "Subscribes to channels",
        since: "2.0.0",
        arity: AtLeast(2),
        handler: Subscription(|context, args| subscribe(context, args, Topic::Channel)),
        ..SUBSCRIPTION
    },
    Command {
        name: "psubscribe",
        summary: "Subscribes to the channels that match patterns",
        since: "2.0.0",
        arity: AtLeast(2),
        handler: Subscription(|context, args| subscribe(context, args, Topic::Pattern)),
        ..SUBSCRIPTION
    },
    Command {
        name: "ssubscribe",
        summary: "Subscribes to shard channels",
        since: "7.0.0",
        arity: AtLeast(2),
        keys: Keys::ALL,
        key_flags: &[NotKey],
        handler: Subscription(|context, args| subscribe(context, args, Topic::ShardChannel)),
        ..SUBSCRIPTION
    },
    Command {
        name: "unsubscribe",
        summary: "Ends the subscriptions to some channels, or to all",
        since: "2.0.0",
        arity: AtLeast(1),
        handler: Subscription(|context, args| unsubscribe(context, args, Topic::Channel)),
        ..SUBSCRIPTION
    },
    Command {
        name: "punsubscribe",
        summary: "Ends the subscriptions to some patterns, or to all",
        since: "2.0.0",
        arity: AtLeast(1),
        handler: Subscription(|context, args| unsubscribe(context, args, Topic::Pattern)),
        ..SUBSCRIPTION
    },
    Command {
        name: "sunsubscribe",
        summary: "Ends the subscriptions to some shard channels, or to all",
        since: "7.0.0",
        arity: AtLeast(1),
        keys: Keys::ALL,
        key_flags: &[NotKey],
        handler: Subscription(|context, args| unsubscribe(context, args, Topic::ShardChannel)),
        ..SUBSCRIPTION
    },
    Command {
        name: "pubsub",
        summary: "Commands about subscribers",
        since: "2.8.0",
        arity: AtLeast(2),
        flags: &[],
        ..PUBSUB
    },
    Command {
        name: "pubsub|help",
        summary: "Returns this text",
        since: "6.2.0",
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..PUBSUB
    },
    Command {
        name: "pubsub|channels",
        summary: "Lists the channels that have subscribers, all or by a pattern",
        since: "2.8.0",
        arity: AtLeast(2),
        handler: ClusterQuery(channels_question, channels),
        ..PUBSUB
    },
    Command {
        name: "pubsub|shardchannels",
        summary: "Lists the shard channels that have subscribers, all or by a pattern",
        since: "7.0.0",
        arity: AtLeast(2),
        handler: ClusterQuery(channels_question, channels),
        ..PUBSUB
    },
    Command {
        name: "pubsub|numsub",
        summary: "Counts the subscribers of channels",
        since: "2.8.0",
        arity: AtLeast(2),
        handler: Local(|context, args| numsub(context, args, Topic::Channel)),
        ..PUBSUB
    },
    Command {
        name: "pubsub|shardnumsub",
        summary: "Counts the subscribers of shard channels",
        since: "7.0.0",
        arity: AtLeast(2),
        handler: Local(|context, args| numsub(context, args, Topic::ShardChannel)),
        ..PUBSUB
    },
    Command {
        name: "pubsub|numpat",
        summary: "Counts the patterns that have subscribers",
        since: "2.8.0",
        arity: Exactly(2),
        handler: Local(numpat),
        ..PUBSUB
    },
];

const PUBSUB: Command =
    Command { group: Group::PubSub, flags: &[PubSub, Loading, Stale], ..DEFAULTS };

const SUBSCRIPTION: Command = Command { flags: &[PubSub, NoScript, Loading, Stale], ..PUBSUB };

/// `SUBSCRIBE name [name …]` and its like
fn subscribe(context: &mut Context<'_>, args: Args<'_>, topic: Topic) -> CommandResult {
    let longest = args.rest().iter().map(|name| name.len()).max().unwrap_or(0);
    if topic == Topic::Pattern && longest > PATTERN_BYTES_MAX {
        return Err(OpError::PatternTooLong.into());
    }
    if longest > KEY_BYTES_MAX {
        return Err(OpError::KeyTooLong.into());
    }

    let state = &mut *context.state;
    let subscriptions = context.front.subscriptions_for(&state.client);
    let admit = || subscriptions.admit_patterns(state.subscriber.as_deref(), args.rest());
    let _admission = (topic == Topic::Pattern).then(admit).transpose()?;
    if state.subscriber.is_none() {
        state.subscriber = Some(Box::new(context.front.new_subscriber(&state.client)?));
    }
    let mut out = Vec::new();
    for name in args.rest() {
        if let Some(subscriber) = &mut state.subscriber {
            subscriber.subscribe(topic, name);
        }
        confirm(state, args.command(), Some(name), topic, &mut out);
    }
    Ok(Reply::Encoded(out))
}

/// `UNSUBSCRIBE [name …]` and its like
fn unsubscribe(context: &mut Context<'_>, args: Args<'_>, topic: Topic) -> CommandResult {
    let state = &mut *context.state;
    let names = match (args.rest(), &state.subscriber) {
        ([], Some(subscriber)) => subscriber.names(topic).iter().cloned().collect(),
        (names, _) => names.to_vec(),
    };

    let mut out = Vec::new();
    for name in &names {
        if let Some(subscriber) = &mut state.subscriber {
            subscriber.unsubscribe(topic, name);
        }
        confirm(state, args.command(), Some(name), topic, &mut out);
    }
    if names.is_empty() {
        confirm(state, args.command(), None, topic, &mut out);
    }
    state.subscriber.take_if(|subscriber| subscriber.is_empty());
    Ok(Reply::Encoded(out))
}

/// Tells the client and the client list that `command` has taken effect for `name`.
fn confirm(
    state: &ClientState,
    command: &str,
    name: Option<&Bytes>,
    topic: Topic,
    out: &mut Vec<u8>,
) {
    let count_of = |topic| state.subscriber.as_ref().map_or(0, |it| it.names(topic).len());
    let counts = [Topic::Channel, Topic::Pattern, Topic::ShardChannel].map(count_of);
    state.client.update(|details| details.subscriptions = counts);

    let [channels, patterns, shard_channels] = counts;
    let count = if topic == Topic::ShardChannel { shard_channels } else { channels + patterns };
    let mut writer = Writer { out, protocol: state.protocol };
    writer.push(3);
    writer.bulk(command.as_bytes());
    writer.reply(&name.cloned().into());
    writer.reply(&Reply::integer(count));
}

/// `PUBSUB CHANNELS | SHARDCHANNELS [pattern]`
fn channels(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let names = BTreeSet::from_iter(context.ask_all(channels_question, args)?.items);
    Ok(Reply::Array(names.into_iter().map(Reply::bulk).collect()))
}

fn channels_question(_: &FrontEnd, _: &Client, args: Args<'_>) -> CommandResult<Question> {
    let is_sharded = args.command() == "pubsub|shardchannels";
    match args.rest() {
        [pattern] if pattern.len() > PATTERN_BYTES_MAX => Err(OpError::PatternTooLong.into()),
        [] | [_] => Ok(Question::Channels { is_sharded, pattern: args.rest().first().cloned() }),
        _ => Err(CommandError::WrongArity(args.command())),
    }
}

/// `PUBSUB NUMSUB | SHARDNUMSUB [channel …]`
fn numsub(context: &mut Context<'_>, args: Args<'_>, topic: Topic) -> CommandResult {
    // A cluster client asks every node and adds up the counts, so it gets only this node's own
    // subscribers. Only the leader includes the subscribers of gateways, so that they are counted
    // once.
    let front = context.front;
    let leads =
        adds_up_counts(context).then(|| front.store.status()).map(|it| it.leader == Some(it.id));
    let with_count = |name: &Bytes| {
        let count = match leads {
            Some(leads) => front.subscriptions.own_subscribers(topic, name, leads),
            None => front.subscriptions.subscribers(topic, name),
        };
        [Reply::bulk(name.clone()), Reply::integer(count)]
    };
    Ok(Reply::Array(args.rest().iter().flat_map(with_count).collect()))
}

/// `PUBSUB NUMPAT`
fn numpat(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let subscriptions = &context.front.subscriptions;
    if adds_up_counts(context) {
        return Ok(Reply::integer(subscriptions.name_count(Topic::Pattern)));
    }
    let mut patterns = subscriptions.tallies.patterns();
    patterns.extend(subscriptions.names(Topic::Pattern));
    Ok(Reply::integer(patterns.len()))
}

/// Whether the client expects the counts of one node, as in Redis Cluster.
fn adds_up_counts(Context { front, state, .. }: &Context<'_>) -> bool {
    let may_add_up = state.client.needs(Need::CountsOfOneNode);
    (may_add_up || state.has_sent_readonly) && front.store.settings().is_cluster_enabled()
}

/// The channel of `op`, if its `command` on data publishes a message.
pub(in crate::resp) fn channel_of<'a>(command: &Command, op: &'a Op) -> Option<&'a Bytes> {
    match op {
        Op::Command { words, .. } if command.group == Group::PubSub => words.get(1),
        _ => None,
    }
}

/// Counts the subscribers that receive a message on `channel`. That number is the reply to a
/// publishing `command`, and the store does not know it. `work` is the remaining CPU budget for
/// pattern matching, and is reduced by this call.
pub(in crate::resp) fn receivers(
    front: &FrontEnd,
    command: &Command,
    channel: &[u8],
    work: &mut usize,
) -> u32 {
    let is_sharded = command.keys != Keys::None;
    front.subscriptions.receivers(channel, is_sharded, work).try_into().unwrap_or(u32::MAX)
}
