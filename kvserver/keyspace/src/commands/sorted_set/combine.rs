//! The commands that make the union, the intersection or the difference of sorted sets.

use super::combination::{Aggregate, Combination, Input, Operation};
use super::replies::Layout;
use super::score;
use super::value::{SORTED_SET, SortedSet};
use crate::commands::elements::parse_count;
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "zunion",
        summary: "Returns the union of sorted sets",
        since: "6.2.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zunion,
        ..SORTED_SET
    },
    DataCommand {
        name: "zunionstore",
        summary: "Stores the union of sorted sets",
        since: "2.0.0",
        arity: AtLeast(4),
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::FirstAndCounted,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: zunionstore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zinter",
        summary: "Returns the intersection of sorted sets",
        since: "6.2.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zinter,
        ..SORTED_SET
    },
    DataCommand {
        name: "zinterstore",
        summary: "Stores the intersection of sorted sets",
        since: "2.0.0",
        arity: AtLeast(4),
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::FirstAndCounted,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: zinterstore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zdiff",
        summary: "Returns the difference of sorted sets",
        since: "6.2.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zdiff,
        ..SORTED_SET
    },
    DataCommand {
        name: "zdiffstore",
        summary: "Stores the difference of sorted sets",
        since: "6.2.0",
        arity: AtLeast(4),
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::FirstAndCounted,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: zdiffstore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zintercard",
        summary: "Counts the members of the intersection of sorted sets",
        since: "7.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Ro, Access],
        handler: zintercard,
        ..SORTED_SET
    },
];

/// What a command does with the members that it has found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Reply { has_scores: bool },
    Store,
    Count { limit: usize },
}

/// Opens the inputs and reads the options, which may change `output`. As in Redis, a key of the
/// wrong type is reported before a wrong option.
fn parse<'a>(
    data: &'a Database<'a>,
    mut args: Args<'_>,
    operation: Operation,
    output: &mut Output,
) -> CommandResult<Combination<'a>> {
    let Ok(key_count @ 1..) = usize::try_from(args.take_integer()?) else {
        let name = args.command();
        return Err(CommandError::new(format!(
            "at least 1 input key is needed for '{name}' command"
        )));
    };
    let inputs = args.take_many(key_count)?.iter().map(|key| Input::open(data, key));
    let mut inputs = inputs.collect::<Result<Vec<_>, _>>()?;

    let weighs = operation != Operation::Difference && !matches!(output, Output::Count { .. });
    let mut aggregate = Aggregate::Sum;
    while let Some(option) = args.take_keyword() {
        match (option.as_slice(), &mut *output) {
            (b"WEIGHTS", _) if weighs => {
                for (weight, input) in args.take_many(key_count)?.iter().zip(&mut inputs) {
                    input.weight =
                        score::parse(&data.budget, weight, "weight value is not a float")?;
                }
            }
            (b"AGGREGATE", _) if weighs => {
                aggregate = match args.take_keyword().as_deref() {
                    Some(b"SUM") => Aggregate::Sum,
                    Some(b"MIN") => Aggregate::Min,
                    Some(b"MAX") => Aggregate::Max,
                    _ => return Err(CommandError::Syntax),
                };
            }
            (b"WITHSCORES", Output::Reply { has_scores }) => *has_scores = true,
            (b"LIMIT", Output::Count { limit }) => {
                *limit = parse_count(args.take()?, 0, "LIMIT can't be negative")?;
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(Combination::new(&data.budget, operation, inputs, aggregate))
}

/// `ZUNION key-count key [key …] [WEIGHTS weight …] [AGGREGATE how] [WITHSCORES]`
fn zunion(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    reply_with(context, args, Operation::Union)
}

/// `ZUNIONSTORE destination key-count key [key …] [WEIGHTS weight …] [AGGREGATE how]`
fn zunionstore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    store(&mut context.data, args, Operation::Union)
}

/// `ZINTER key-count key [key …] [WEIGHTS weight …] [AGGREGATE how] [WITHSCORES]`
fn zinter(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    reply_with(context, args, Operation::Intersection)
}

/// `ZINTERSTORE destination key-count key [key …] [WEIGHTS weight …] [AGGREGATE how]`
fn zinterstore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    store(&mut context.data, args, Operation::Intersection)
}

/// `ZDIFF key-count key [key …] [WITHSCORES]`
fn zdiff(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    reply_with(context, args, Operation::Difference)
}

/// `ZDIFFSTORE destination key-count key [key …]`
fn zdiffstore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    store(&mut context.data, args, Operation::Difference)
}

/// `ZINTERCARD key-count key [key …] [LIMIT limit]`
fn zintercard(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let mut output = Output::Count { limit: 0 };
    let combination = parse(&context.data, args, Operation::Intersection, &mut output)?;

    let mut count = 0;
    for scored in combination.intersection() {
        scored?;
        count += 1;
        if output == (Output::Count { limit: count }) {
            break;
        }
    }
    Ok(Reply::integer(count))
}

fn reply_with(context: &Context<'_>, args: Args<'_>, operation: Operation) -> CommandResult {
    let mut output = Output::Reply { has_scores: false };
    let combination = parse(&context.data, args, operation, &mut output)?;

    let layout = Layout::of(output == Output::Reply { has_scores: true }, context.protocol);
    Ok(layout.items(&context.data, combination.sorted()?.into_iter().map(Ok))?.into_array())
}

fn store(data: &mut Database<'_>, mut args: Args<'_>, operation: Operation) -> CommandResult {
    let event = args.command();
    let mut destination = SortedSet::new(data, args.take()?)?;
    destination.fill(&parse(data, args, operation, &mut Output::Store)?.sorted()?)?;

    let len = destination.len();
    data.save(destination.close(), event);
    Ok(Reply::integer(len))
}
