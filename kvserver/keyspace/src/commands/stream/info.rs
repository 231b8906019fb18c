//! `XINFO`: describes a stream, its consumer groups and their consumers.

use super::groups::{Consumer, ConsumerGroup, no_such_group};
use super::id::StreamId;
use super::lag::StreamSummary;
use super::value::{
    Entry, STREAM, Stream, array_of, charged, charged_array, no_such_key, now_millis,
};
use super::xgroup::wrong_options;
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xinfo",
        summary: "Describes a stream and its consumer groups",
        since: "5.0.0",
        arity: AtLeast(2),
        keys: Keys::None,
        ..STREAM
    },
    DataCommand {
        name: "xinfo|stream",
        summary: "Describes a stream",
        since: "5.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: stream,
        ..STREAM
    },
    DataCommand {
        name: "xinfo|groups",
        summary: "Lists the consumer groups of a stream",
        since: "5.0.0",
        arity: Exactly(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: groups,
        ..STREAM
    },
    DataCommand {
        name: "xinfo|consumers",
        summary: "Lists the consumers of a group",
        since: "5.0.0",
        arity: Exactly(4),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: consumers,
        ..STREAM
    },
];

/// The number of items that `FULL` shows of each list, unless the client gives a count.
const FULL_COUNT_DEFAULT: usize = 10;

/// The number of stream entries in one node of Redis's radix tree. Oarlock has no such tree, so `XINFO` estimates the
/// `radix-tree-*` fields from the stream's length and this number.
const ENTRIES_PER_REDIS_NODE: usize = 100;

/// `XINFO STREAM key [FULL [COUNT count]]`
fn stream(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let stream = Stream::open(&context.data, args.take()?)?.ok_or_else(no_such_key)?;
    let is = |argument: &Bytes, name: &[u8]| argument.eq_ignore_ascii_case(name);
    let full_count = match args.rest() {
        [] => None,
        [full] if is(full, b"FULL") => Some(FULL_COUNT_DEFAULT),
        [full, option, count] if is(full, b"FULL") && is(option, b"COUNT") => {
            let count = usize::try_from(integer(count)?).unwrap_or(FULL_COUNT_DEFAULT);
            Some(if count == 0 { usize::MAX } else { count })
        }
        _ => return Err(wrong_options(&args)),
    };

    let history = stream.body.history;
    let first = stream.first_entry()?;
    let nodes = stream.len().div_ceil(ENTRIES_PER_REDIS_NODE);
    let mut fields = vec![
        ("length", Reply::integer(stream.len())),
        ("radix-tree-keys", Reply::integer(nodes)),
        ("radix-tree-nodes", Reply::integer(nodes + 1)),
        ("last-generated-id", history.last_id.into()),
        ("max-deleted-entry-id", history.max_deleted_id.into()),
        ("entries-added", Reply::integer(history.entries_added)),
        ("recorded-first-entry-id", first.map_or(StreamId::MIN, |entry| entry.id).into()),
    ];

    if let Some(count) = full_count {
        let summary = StreamSummary::of(&stream)?;
        let describe = |group| full_group(&stream, &summary, &group, count);
        fields.push(("entries", stream.reply_of(stream.entries(0..count))?));
        fields.push(("groups", array_of(stream.groups()?, describe)?));
    } else {
        let budget = &context.data.budget;
        let reply = |entry: Option<Entry<'_>>| entry.map_or(Ok(Reply::Null), |it| it.reply(budget));
        fields.push(("groups", Reply::integer(stream.groups()?.len())));
        fields.push(("first-entry", reply(first)?));
        fields.push(("last-entry", reply(stream.last_entry()?)?));
    }
    Ok(charged_map(&stream, fields)?)
}

/// Describes a group for `XINFO STREAM … FULL`. Each list of pending entries is limited to `count` items.
fn full_group(
    stream: &Stream<'_>,
    summary: &StreamSummary,
    group: &ConsumerGroup<'_>,
    count: usize,
) -> Result<Reply, OpError> {
    let all = stream.all_pending(group, None)?;
    let pending_count = all.len();
    let pending = array_of(all.take(count), |pending| {
        let items = [
            pending.id.into(),
            Reply::bulk(stream.owner_of(group, pending)?),
            Reply::integer(pending.delivered_millis),
            Reply::integer(pending.delivery_count),
        ];
        charged_array(stream.chunks.budget(), items)
    })?;
    let describe = |consumer| full_consumer(stream, group, &consumer, count);

    let mut fields = vec![("name", Reply::bulk(group.name))];
    fields.extend(progress(summary, group));
    fields.push(("pel-count", Reply::integer(pending_count)));
    fields.push(("pending", pending));
    fields.push(("consumers", array_of(stream.consumers(group)?, describe)?));
    charged_map(stream, fields)
}

fn full_consumer(
    stream: &Stream<'_>,
    group: &ConsumerGroup<'_>,
    consumer: &Consumer<'_>,
    count: usize,
) -> Result<Reply, OpError> {
    let owned = stream.all_pending(group, Some(consumer))?;
    let pending_count = owned.len();
    let pending = array_of(owned.take(count), |pending| {
        let items = [
            pending.id.into(),
            Reply::integer(pending.delivered_millis),
            Reply::integer(pending.delivery_count),
        ];
        charged_array(stream.chunks.budget(), items)
    })?;

    let fields = [
        ("name", Reply::bulk(consumer.name)),
        ("seen-time", Reply::integer(consumer.seen_millis)),
        ("active-time", consumer.active_millis.map_or(Reply::Integer(-1), Reply::integer)),
        ("pel-count", Reply::integer(pending_count)),
        ("pending", pending),
    ];
    charged_map(stream, fields)
}

/// `XINFO GROUPS key`
fn groups(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let stream = Stream::open(&context.data, args.take()?)?.ok_or_else(no_such_key)?;
    let summary = StreamSummary::of(&stream)?;

    let describe = |group: ConsumerGroup<'_>| {
        let sizes = [
            ("name", Reply::bulk(group.name)),
            ("consumers", Reply::integer(stream.consumers(&group)?.len())),
            ("pending", Reply::integer(stream.all_pending(&group, None)?.len())),
        ];
        charged_map(&stream, sizes.into_iter().chain(progress(&summary, &group)))
    };
    Ok(array_of(stream.groups()?, describe)?)
}

/// `XINFO CONSUMERS key group`
fn consumers(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let [key, name] = [args.take()?, args.take()?];
    let stream = Stream::open(&context.data, key)?.ok_or_else(no_such_key)?;
    let group = stream.group(name)?.ok_or_else(|| no_such_group(key, name))?;

    let since = |millis: u64| Reply::integer(now_millis(&context.data).saturating_sub(millis));
    let describe = |consumer: Consumer<'_>| {
        let fields = [
            ("name", Reply::bulk(consumer.name)),
            ("pending", Reply::integer(stream.all_pending(&group, Some(&consumer))?.len())),
            ("idle", since(consumer.seen_millis)),
            ("inactive", consumer.active_millis.map_or(Reply::Integer(-1), since)),
        ];
        charged_map(&stream, fields)
    };
    Ok(array_of(stream.consumers(&group)?, describe)?)
}

/// The fields that say how far a group has read.
fn progress(summary: &StreamSummary, group: &ConsumerGroup<'_>) -> [(&'static str, Reply); 3] {
    [
        ("last-delivered-id", group.last_id.into()),
        ("entries-read", group.entries_read.map_or(Reply::Null, Reply::integer)),
        ("lag", summary.lag(group).map_or(Reply::Null, Reply::Integer)),
    ]
}

/// A map whose names and values are [`charged`].
fn charged_map(
    stream: &Stream<'_>,
    fields: impl IntoIterator<Item = (&'static str, Reply)>,
) -> Result<Reply, OpError> {
    let budget = stream.chunks.budget();
    let mut pairs = Vec::new();
    for (name, value) in fields {
        pairs.push((charged(budget, Reply::bulk(name))?, charged(budget, value)?));
    }
    Ok(Reply::Map(pairs))
}
