//! The commands that read a list.

use super::value::{End, LIST, List};
use crate::commands::elements::{negatable_integer, parse_count, rank_of, ranks_between};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "llen",
        summary: "Returns the length of a list",
        since: "1.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: llen,
        ..LIST
    },
    DataCommand {
        name: "lindex",
        summary: "Returns the element at an index of a list",
        since: "1.0.0",
        arity: Exactly(3),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: lindex,
        ..LIST
    },
    DataCommand {
        name: "lrange",
        summary: "Returns the elements between two indexes of a list",
        since: "1.0.0",
        arity: Exactly(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: lrange,
        ..LIST
    },
    DataCommand {
        name: "lpos",
        summary: "Returns the indexes at which a list has an element",
        since: "6.0.6",
        arity: AtLeast(3),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: lpos,
        ..LIST
    },
];

/// `LLEN key`
fn llen(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(List::open(&context.data, args.take()?)?.map_or(0, |list| list.len())))
}

/// `LINDEX key index`
fn lindex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(list) = List::open(&context.data, args.take()?)? else { return Ok(Reply::Null) };
    let rank = rank_of(args.take_integer()?, list.len());

    match rank.and_then(|rank| list.range(rank..rank + 1).next()) {
        Some(element) => Ok(context.data.bulk(element?)?),
        None => Ok(Reply::Null),
    }
}

/// `LRANGE key start stop`
fn lrange(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let start = args.take_integer()?;
    let stop = args.take_integer()?;
    let Some(list) = List::open(&context.data, key)? else { return Ok(Reply::Array(Vec::new())) };

    let elements = list.range(ranks_between(start, stop, list.len()));
    Ok(context.data.bulks(elements)?.into_array())
}

/// The options of `LPOS`.
struct Search {
    from: End,
    /// How many matches are skipped.
    skipped: usize,
    /// How many matches the client wants in an array.
    count: Option<usize>,
    /// How many elements are compared.
    len_max: usize,
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`
fn lpos(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let wanted = args.take()?;
    let search = parse_search(args)?;

    let mut found = Items::default();
    if let Some(list) = List::open(&context.data, key)? {
        let match_count = search.skipped.saturating_add(search.count.unwrap_or(1));
        let matches = list.ranks_of(wanted, search.from, search.len_max).take(match_count);
        for (nth, rank) in matches.enumerate() {
            let rank = rank?;
            if nth >= search.skipped {
                context.data.budget.charge_reply(0)?;
                found.push(Reply::integer(rank));
            }
        }
    }
    Ok(if search.count.is_some() { found.into_array() } else { found.into_first() })
}

fn parse_search(mut args: Args<'_>) -> CommandResult<Search> {
    let all_if_zero = |count| if count == 0 { usize::MAX } else { count };

    let mut search = Search { from: End::Left, skipped: 0, count: None, len_max: usize::MAX };
    while let Some(option) = args.take_keyword() {
        match (option.as_slice(), args.take()?) {
            (b"RANK", rank) => {
                let rank = parse_rank(rank)?;
                search.from = if rank < 0 { End::Right } else { End::Left };
                search.skipped = rank.unsigned_abs() as usize - 1;
            }
            (b"COUNT", count) => {
                search.count = Some(all_if_zero(parse_count(count, 0, "COUNT can't be negative")?));
            }
            (b"MAXLEN", len) => {
                search.len_max = all_if_zero(parse_count(len, 0, "MAXLEN can't be negative")?);
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(search)
}

fn parse_rank(argument: &[u8]) -> CommandResult<i64> {
    match negatable_integer(argument)? {
        0 => Err(CommandError::new(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
             or use negative to start from the end of the list",
        )),
        rank => Ok(rank),
    }
}
