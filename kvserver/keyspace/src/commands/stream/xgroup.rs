//! `XGROUP`: creates, changes and removes consumer groups and consumers.

use super::groups::{ConsumerGroup, no_such_group};
use super::id::StreamId;
use super::value::{STREAM, Stream, now_millis};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xgroup",
        summary: "Manages the consumer groups of a stream",
        since: "5.0.0",
        arity: AtLeast(2),
        keys: Keys::None,
        ..STREAM
    },
    DataCommand {
        name: "xgroup|create",
        summary: "Creates a consumer group",
        since: "5.0.0",
        arity: AtLeast(5),
        flags: &[Write, DenyOom],
        keys: Keys::SECOND,
        key_flags: &[Rw, Insert],
        handler: create,
        ..STREAM
    },
    DataCommand {
        name: "xgroup|setid",
        summary: "Sets the id after which a group reads",
        since: "5.0.0",
        arity: AtLeast(5),
        flags: &[Write],
        keys: Keys::SECOND,
        key_flags: &[Rw, Update],
        handler: setid,
        ..STREAM
    },
    DataCommand {
        name: "xgroup|destroy",
        summary: "Removes a group with its consumers and pending entries",
        since: "5.0.0",
        arity: Exactly(4),
        flags: &[Write],
        keys: Keys::SECOND,
        key_flags: &[Rw, Delete],
        handler: destroy,
        ..STREAM
    },
    DataCommand {
        name: "xgroup|createconsumer",
        summary: "Adds a consumer to a group",
        since: "6.2.0",
        arity: Exactly(5),
        flags: &[Write, DenyOom],
        keys: Keys::SECOND,
        key_flags: &[Rw, Insert],
        handler: createconsumer,
        ..STREAM
    },
    DataCommand {
        name: "xgroup|delconsumer",
        summary: "Removes a consumer with its pending entries",
        since: "5.0.0",
        arity: Exactly(5),
        flags: &[Write],
        keys: Keys::SECOND,
        key_flags: &[Rw, Delete],
        handler: delconsumer,
        ..STREAM
    },
];

/// The options of `XGROUP CREATE` and `XGROUP SETID`.
#[derive(Default)]
struct Options {
    may_create_stream: bool,
    entries_read: Option<u64>,
}

impl Options {
    fn parse(mut args: Args<'_>, has_mkstream: bool) -> CommandResult<Self> {
        let mut options = Self::default();
        while let Some(option) = args.take_keyword() {
            match option.as_slice() {
                b"MKSTREAM" if has_mkstream => options.may_create_stream = true,
                b"ENTRIESREAD" if !args.rest().is_empty() => match args.take_integer()? {
                    count @ -1.. => options.entries_read = u64::try_from(count).ok(),
                    _ => Err(CommandError::new("value for ENTRIESREAD must be positive or -1"))?,
                },
                _ => return Err(wrong_options(&args)),
            }
        }
        Ok(options)
    }
}

/// The error for the options of a subcommand of `XGROUP` or `XINFO`.
pub(super) fn wrong_options(args: &Args<'_>) -> CommandError {
    let name = args.command().to_uppercase();
    let (command, subcommand) = name.split_once('|').unwrap_or_default();
    CommandError::new(format!(
        "unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."
    ))
}

fn open_stream<'a>(data: &'a Database<'a>, key: &[u8]) -> CommandResult<Stream<'a>> {
    Stream::open(data, key)?.ok_or_else(|| {
        CommandError::new(
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to \
             use the MKSTREAM option to create an empty stream automatically.",
        )
    })
}

fn open_group<'a, 'n>(
    data: &'a Database<'a>,
    key: &[u8],
    name: &'n [u8],
) -> CommandResult<(Stream<'a>, ConsumerGroup<'n>)> {
    let stream = open_stream(data, key)?;
    let group = stream.group(name)?.ok_or_else(|| no_such_group(key, name))?;
    Ok((stream, group))
}

/// `XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD count]`
fn create(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    const OPTION_WORDS_MAX: usize = 3;

    let [key, name, id] = [args.take()?, args.take()?, args.take()?];
    let options = Options::parse(args.clone(), true)?;
    let mut stream = if options.may_create_stream {
        Stream::open_or_new(&context.data, key)?
    } else {
        open_stream(&context.data, key)?
    };
    if args.rest().len() > OPTION_WORDS_MAX {
        return Err(wrong_options(&args));
    }

    let last_id = if &**id == b"$" { stream.body.history.last_id } else { StreamId::parse(id)? };
    if stream.group(name)?.is_some() {
        return Err(CommandError::with_code("BUSYGROUP", "Consumer Group name already exists"));
    }
    stream.create_group(name, last_id, options.entries_read)?;
    context.data.save_without_waking(stream.close(), "xgroup-create");
    Ok(Reply::ok())
}

/// `XGROUP SETID key group id | $ [ENTRIESREAD count]`
fn setid(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    const OPTION_WORDS_MAX: usize = 2;

    let [key, name, id] = [args.take()?, args.take()?, args.take()?];
    let options = Options::parse(args.clone(), false)?;
    let (mut stream, mut group) = open_group(&context.data, key, name)?;
    if args.rest().len() > OPTION_WORDS_MAX {
        return Err(wrong_options(&args));
    }

    group.last_id =
        if &**id == b"$" { stream.body.history.last_id } else { StreamId::parse_bound(id, 0)? };
    group.entries_read = options.entries_read;
    stream.put_group(&group)?;
    context.data.save(stream.close(), "xgroup-setid");
    Ok(Reply::ok())
}

/// `XGROUP DESTROY key group`
fn destroy(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let mut stream = open_stream(&context.data, args.take()?)?;
    let Some(group) = stream.group(args.take()?)? else { return Ok(Reply::Integer(0)) };

    stream.destroy_group(&group)?;
    context.data.save(stream.close(), "xgroup-destroy");
    Ok(Reply::Integer(1))
}

/// `XGROUP CREATECONSUMER key group consumer`
fn createconsumer(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let (mut stream, group) = open_group(&context.data, args.take()?, args.take()?)?;
    let (_, event) = stream.touch_consumer(&group, args.take()?, now_millis(&context.data))?;

    if event.is_some() {
        context.data.save_without_waking(stream.close(), event);
    }
    Ok(Reply::integer(event.is_some()))
}

/// `XGROUP DELCONSUMER key group consumer`
fn delconsumer(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let (mut stream, group) = open_group(&context.data, args.take()?, args.take()?)?;
    let Some(consumer) = stream.consumer(&group, args.take()?)? else {
        return Ok(Reply::Integer(0));
    };

    let pending_count = stream.delete_consumer(&group, &consumer)?;
    context.data.save(stream.close(), "xgroup-delconsumer");
    Ok(Reply::integer(pending_count))
}
