//! `ZRANGE`, which returns a range of a sorted set's members, its older forms, and `ZRANGESTORE`.

use std::ops::Range;

use super::combination::keep_all;
use super::replies::Layout;
use super::span::{By, Span};
use super::value::{End, SORTED_SET, SortedSet};
use crate::budget::Budget;
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "zrange",
        summary: "Returns the members of a sorted set between two bounds",
        since: "1.2.0",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrange,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrevrange",
        summary: "Returns the members of a sorted set between two indexes, the highest first",
        since: "1.2.0",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrevrange,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrangebyscore",
        summary: "Returns the members of a sorted set between two scores",
        since: "1.0.5",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrangebyscore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrevrangebyscore",
        summary: "Returns the members of a sorted set between two scores, the highest first",
        since: "2.2.0",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrevrangebyscore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrangebylex",
        summary: "Returns the members of a sorted set between two strings",
        since: "2.8.9",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrangebylex,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrevrangebylex",
        summary: "Returns the members of a sorted set between two strings, the highest first",
        since: "2.8.9",
        arity: AtLeast(4),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrevrangebylex,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrangestore",
        summary: "Stores the members of a sorted set between two bounds",
        since: "6.2.0",
        arity: AtLeast(5),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST_TWO,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: zrangestore,
        ..SORTED_SET
    },
];

/// The `LIMIT` count that means "no limit". It is the only count that Redis accepts for a range by index.
const UNLIMITED: i64 = -1;

/// Which options a command takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// All of them.
    General,
    /// All but `WITHSCORES`.
    Store,
    /// The command's name determines the type of its bounds and its direction.
    Fixed(By, End),
}

/// The parsed arguments, starting with the source key.
struct Query<'a> {
    key: &'a Bytes,
    span: Span<'a>,
    from: End,
    offset: usize,
    count: usize,
    has_scores: bool,
}

impl<'a> Query<'a> {
    fn parse(budget: &Budget, mut args: Args<'a>, form: Form) -> CommandResult<Self> {
        let key = args.take()?;
        let first = args.take()?;
        let last = args.take()?;

        let (mut by, mut from) = match form {
            Form::Fixed(by, from) => (Some(by), Some(from)),
            Form::General | Form::Store => (None, None),
        };
        let mut limit = (0, UNLIMITED);
        let mut has_scores = false;
        while let Some(option) = args.take_keyword() {
            match option.as_slice() {
                b"WITHSCORES" if form != Form::Store => has_scores = true,
                b"LIMIT" if args.rest().len() >= 2 => {
                    limit = (args.take_integer()?, args.take_integer()?);
                }
                b"REV" if from.is_none() => from = Some(End::Max),
                b"BYSCORE" if by.is_none() => by = Some(By::Score),
                b"BYLEX" if by.is_none() => by = Some(By::Lex),
                _ => return Err(CommandError::Syntax),
            }
        }

        let by = by.unwrap_or(By::Rank);
        let from = from.unwrap_or(End::Min);
        if by == By::Rank && limit.1 != UNLIMITED {
            return Err(CommandError::new(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Lex && has_scores {
            return Err(CommandError::new(
                "syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }

        let is_max_first = from == End::Max && by != By::Rank;
        let (min, max) = if is_max_first { (last, first) } else { (first, last) };
        let span = Span::parse(budget, by, min, max)?;
        // A negative offset skips all members, and a negative count takes all.
        let offset = limit.0.try_into().unwrap_or(usize::MAX);
        let count = limit.1.try_into().unwrap_or(usize::MAX);
        Ok(Self { key, span, from, offset, count, has_scores })
    }

    fn ranks(&self, set: &SortedSet<'_>) -> Result<Range<usize>, OpError> {
        let ranks = self.span.ranks(set)?;
        Ok(match self.span {
            // For a reversed range, the indexes count from the highest score downwards.
            Span::Indexes(..) => self.from.within(0..set.len(), ranks.start, ranks.len()),
            Span::Between(..) => self.from.within(ranks, self.offset, self.count),
        })
    }
}

/// `ZRANGE key first last [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
fn zrange(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    read_range(context, args, Form::General)
}

/// `ZREVRANGE key first last [WITHSCORES]`
fn zrevrange(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    read_range(context, args, Form::Fixed(By::Rank, End::Max))
}

/// `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]`
fn zrangebyscore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    read_range(context, args, Form::Fixed(By::Score, End::Min))
}

/// `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]`
fn zrevrangebyscore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    read_range(context, args, Form::Fixed(By::Score, End::Max))
}

/// `ZRANGEBYLEX key min max [LIMIT offset count]`
fn zrangebylex(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    read_range(context, args, Form::Fixed(By::Lex, End::Min))
}

/// `ZREVRANGEBYLEX key max min [LIMIT offset count]`
fn zrevrangebylex(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    read_range(context, args, Form::Fixed(By::Lex, End::Max))
}

fn read_range(context: &Context<'_>, args: Args<'_>, form: Form) -> CommandResult {
    let data = &context.data;
    let query = Query::parse(&data.budget, args, form)?;
    let Some(set) = SortedSet::open(data, query.key)? else { return Ok(Reply::Array(Vec::new())) };

    let members = set.range(query.ranks(&set)?, query.from);
    Ok(Layout::of(query.has_scores, context.protocol).items(data, members)?.into_array())
}

/// `ZRANGESTORE destination source first last [BYSCORE | BYLEX] [REV] [LIMIT offset count]`
fn zrangestore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let destination_key = args.take()?;
    let query = Query::parse(&data.budget, args, Form::Store)?;

    let mut destination = SortedSet::new(data, destination_key)?;
    if let Some(source) = SortedSet::open(data, query.key)? {
        let members = source.range(query.ranks(&source)?, End::Min);
        destination.fill(&keep_all(&data.budget, members)?)?;
    }

    let len = destination.len();
    data.save(destination.close(), "zrangestore");
    Ok(Reply::integer(len))
}
