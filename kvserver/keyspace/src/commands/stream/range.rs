//! The commands that read one stream: its length, and its entries between two ids.

use super::id::StreamId;
use super::value::{STREAM, Stream};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xlen",
        summary: "Returns the number of entries of a stream",
        since: "5.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: xlen,
        ..STREAM
    },
    DataCommand {
        name: "xrange",
        summary: "Returns the entries between two ids",
        since: "5.0.0",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: xrange,
        ..STREAM
    },
    DataCommand {
        name: "xrevrange",
        summary: "Returns the entries between two ids, the newest first",
        since: "5.0.0",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: xrevrange,
        ..STREAM
    },
];

/// `XLEN key`
fn xlen(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let stream = Stream::open(&context.data, args.take()?)?;
    Ok(Reply::integer(stream.map_or(0, |stream| stream.len())))
}

/// `XRANGE key start end [COUNT count]`
fn xrange(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    range(&context.data, args, false)
}

/// `XREVRANGE key end start [COUNT count]`
fn xrevrange(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    range(&context.data, args, true)
}

fn range(data: &Database<'_>, mut args: Args<'_>, is_reversed: bool) -> CommandResult {
    let key = args.take()?;
    let mut bounds = [args.take()?, args.take()?];
    if is_reversed {
        bounds.reverse();
    }
    let ids = StreamId::parse_start(bounds[0])?..=StreamId::parse_end(bounds[1])?;

    let mut count = usize::MAX;
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"COUNT" => count = usize::try_from(args.take_integer()?).unwrap_or(0),
            _ => return Err(CommandError::Syntax),
        }
    }

    let Some(stream) = Stream::open(data, key)? else { return Ok(Reply::Array(Vec::new())) };
    if count == 0 {
        return Ok(Reply::NullArray);
    }
    let entries = stream.entries(stream.ranks_of(ids)?);
    Ok(if is_reversed {
        stream.reply_of(entries.rev().take(count))?
    } else {
        stream.reply_of(entries.take(count))?
    })
}
