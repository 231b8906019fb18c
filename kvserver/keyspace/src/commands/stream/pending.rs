//! The commands that acknowledge and list the pending entries of a consumer group.

use std::ops::RangeInclusive;

use super::groups::{ConsumerGroup, no_such_key_or_group};
use super::id::StreamId;
use super::value::{STREAM, Stream, array_of, charged_array, now_millis};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xack",
        summary: "Acknowledges entries that a consumer group has delivered",
        since: "5.0.0",
        arity: AtLeast(4),
        flags: &[Write, Fast],
        key_flags: &[Rw, Update],
        handler: xack,
        ..STREAM
    },
    DataCommand {
        name: "xpending",
        summary: "Describes the entries that a group has delivered without acknowledgement",
        since: "5.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: xpending,
        ..STREAM
    },
];

/// `XACK key group id [id …]`
fn xack(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let opened = Stream::open_group(&context.data, args.take()?, args.take()?)?;
    let Some((mut stream, group)) = opened else { return Ok(Reply::Integer(0)) };

    let mut acknowledged = 0;
    for id in args.rest() {
        acknowledged += usize::from(stream.acknowledge(&group, StreamId::parse(id)?)?);
    }
    if acknowledged > 0 {
        context.data.save_without_waking(stream.close(), None);
    }
    Ok(Reply::integer(acknowledged))
}

/// The pending entries that `XPENDING` is to list.
struct Selection<'a> {
    idle_millis_min: u64,
    ids: RangeInclusive<StreamId>,
    count: usize,
    consumer: Option<&'a Bytes>,
}

impl<'a> Selection<'a> {
    fn parse(mut args: Args<'a>) -> CommandResult<Self> {
        if !(3..=6).contains(&args.rest().len()) {
            return Err(CommandError::Syntax);
        }
        let mut idle_millis_min = 0;
        if args.rest()[0].eq_ignore_ascii_case(b"IDLE") {
            args.take()?;
            idle_millis_min = u64::try_from(args.take_integer()?).unwrap_or(0);
        }

        let [start, end] = [args.take()?, args.take()?];
        let count = usize::try_from(args.take_integer()?).unwrap_or(0);
        let ids = StreamId::parse_start(start)?..=StreamId::parse_end(end)?;
        Ok(Self { idle_millis_min, ids, count, consumer: args.take_optional() })
    }
}

/// `XPENDING key group [[IDLE millis] start end count [consumer]]`
fn xpending(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let [key, name] = [args.take()?, args.take()?];
    let selection = (!args.rest().is_empty()).then(|| Selection::parse(args)).transpose()?;

    let opened = Stream::open_group(data, key, name)?;
    let (stream, group) = opened.ok_or_else(|| no_such_key_or_group(key, name, ""))?;
    Ok(match selection {
        Some(selection) => list(&stream, &group, selection, now_millis(data))?,
        None => summary(&stream, &group)?,
    })
}

/// The number of pending entries, their first and last id, and the number that each consumer has.
fn summary(stream: &Stream<'_>, group: &ConsumerGroup<'_>) -> Result<Reply, OpError> {
    let mut all = stream.all_pending(group, None)?;
    let count = Reply::integer(all.len());
    let Some(first) = all.next().transpose()? else {
        return Ok(Reply::Array(vec![count, Reply::Null, Reply::Null, Reply::NullArray]));
    };
    let last = all.next_back().transpose()?.unwrap_or(first);

    let mut owners = Items::default();
    for consumer in stream.consumers(group)? {
        let consumer = consumer?;
        let owned = stream.all_pending(group, Some(&consumer))?.len();
        if owned > 0 {
            let items = [Reply::bulk(consumer.name), Reply::bulk(owned.to_string())];
            owners.push(charged_array(stream.chunks.budget(), items)?);
        }
    }
    Ok(Reply::Array(vec![count, first.id.into(), last.id.into(), owners.into_array()]))
}

fn list(
    stream: &Stream<'_>,
    group: &ConsumerGroup<'_>,
    selection: Selection<'_>,
    now_millis: u64,
) -> Result<Reply, OpError> {
    let owner = selection.consumer.map(|name| stream.consumer(group, name)).transpose()?;
    if let Some(None) = owner {
        return Ok(Reply::Array(Vec::new()));
    }
    let owner = owner.flatten();

    let in_range = stream.pending_in(group, owner.as_ref(), selection.ids)?;
    let idle = in_range.filter(|pending| {
        !pending.is_ok_and(|pending| pending.idle_millis(now_millis) < selection.idle_millis_min)
    });
    array_of(idle.take(selection.count), |pending| {
        let items = [
            pending.id.into(),
            Reply::bulk(stream.owner_of(group, pending)?),
            Reply::integer(pending.idle_millis(now_millis)),
            Reply::integer(pending.delivery_count),
        ];
        charged_array(stream.chunks.budget(), items)
    })
}
