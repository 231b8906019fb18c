//! The commands that count, find, pick and scan the members of a sorted set.

use super::replies::{Layout, score_reply, score_text};
use super::score;
use super::span::{By, Span};
use super::value::{End, SMALL_LEN_MAX, SORTED_SET, Scored, SortedSet};
use crate::commands::elements::{
    RandomRanks, ScanOptions, negatable_integer, parse_cursor, scan_dict, scan_reply,
};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "zcard",
        summary: "Returns the number of members of a sorted set",
        since: "1.2.0",
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: zcard,
        ..SORTED_SET
    },
    DataCommand {
        name: "zcount",
        summary: "Counts the members of a sorted set between two scores",
        since: "2.0.0",
        arity: Exactly(4),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        handler: zcount,
        ..SORTED_SET
    },
    DataCommand {
        name: "zlexcount",
        summary: "Counts the members of a sorted set between two strings",
        since: "2.8.9",
        arity: Exactly(4),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        handler: zlexcount,
        ..SORTED_SET
    },
    DataCommand {
        name: "zscore",
        summary: "Returns the score of a member of a sorted set",
        since: "1.2.0",
        arity: Exactly(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        handler: zscore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zmscore",
        summary: "Returns the scores of members of a sorted set",
        since: "6.2.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zmscore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrank",
        summary: "Returns the index of a member of a sorted set",
        since: "2.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        handler: zrank,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrevrank",
        summary: "Returns the index of a member of a sorted set, counted from the highest",
        since: "2.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        handler: zrevrank,
        ..SORTED_SET
    },
    DataCommand {
        name: "zrandmember",
        summary: "Returns random members of a sorted set",
        since: "6.2.0",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zrandmember,
        ..SORTED_SET
    },
    DataCommand {
        name: "zscan",
        summary: "Returns a page of the members of a sorted set, with their scores",
        since: "2.8.0",
        arity: AtLeast(3),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: zscan,
        ..SORTED_SET
    },
];

/// `ZCARD key`
fn zcard(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(SortedSet::open(&context.data, args.take()?)?.map_or(0, |set| set.len())))
}

/// `ZCOUNT key min max`
fn zcount(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    count(&context.data, args, By::Score)
}

/// `ZLEXCOUNT key min max`
fn zlexcount(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    count(&context.data, args, By::Lex)
}

fn count(data: &Database<'_>, mut args: Args<'_>, by: By) -> CommandResult {
    let key = args.take()?;
    let span = Span::parse(&data.budget, by, args.take()?, args.take()?)?;
    let Some(set) = SortedSet::open(data, key)? else { return Ok(Reply::Integer(0)) };
    Ok(Reply::integer(span.ranks(&set)?.len()))
}

/// `ZSCORE key member`
fn zscore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let set = SortedSet::open(&context.data, args.take()?)?;
    score_or_null(&context.data, set.as_ref(), args.take()?)
}

/// `ZMSCORE key member [member …]`
fn zmscore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let set = SortedSet::open(&context.data, args.take()?)?;
    let scores =
        args.rest().iter().map(|member| score_or_null(&context.data, set.as_ref(), member));
    scores.collect::<Result<_, _>>().map(Reply::Array)
}

fn score_or_null(data: &Database<'_>, set: Option<&SortedSet<'_>>, member: &[u8]) -> CommandResult {
    match set.map_or(Ok(None), |set| set.score(member))? {
        Some(score) => Ok(score_reply(data, score)?),
        None => Ok(Reply::Null),
    }
}

/// `ZRANK key member [WITHSCORE]`
fn zrank(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    rank(&context.data, args, End::Min)
}

/// `ZREVRANK key member [WITHSCORE]`
fn zrevrank(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    rank(&context.data, args, End::Max)
}

fn rank(data: &Database<'_>, mut args: Args<'_>, from: End) -> CommandResult {
    let key = args.take()?;
    let member = args.take()?;
    let has_score = match args.rest() {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHSCORE") => true,
        [_] => return Err(CommandError::Syntax),
        _ => return Err(CommandError::WrongArity(args.command())),
    };

    let null = if has_score { Reply::NullArray } else { Reply::Null };
    let Some(set) = SortedSet::open(data, key)? else { return Ok(null) };
    let Some(score) = set.score(member)? else { return Ok(null) };

    let below = set.count_below(&Scored { member, score }.key())?;
    let rank = Reply::integer(if from == End::Min { below } else { set.len() - 1 - below });
    Ok(if has_score { Reply::Array(vec![rank, score_reply(data, score)?]) } else { rank })
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`. With a negative count, members may repeat.
fn zrandmember(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let key = args.take()?;
    let mut random = RandomRanks::new(data);
    let Some(count) = args.take_optional() else {
        let Some(set) = SortedSet::open(data, key)? else { return Ok(Reply::Null) };
        return Ok(data.bulk(set.at(random.below(set.len())?)?.member)?);
    };

    let count = negatable_integer(count)?;
    let has_scores = match args.rest() {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHSCORES") => true,
        _ => return Err(CommandError::Syntax),
    };
    if has_scores && count.abs() > i64::MAX / 2 {
        return Err(CommandError::new("value is out of range"));
    }

    let Some(set) = SortedSet::open(data, key)? else { return Ok(Reply::Array(Vec::new())) };
    let layout = Layout::of(has_scores, context.protocol);
    let wanted = count.unsigned_abs() as usize;
    let items = if count < 0 {
        layout.items(data, (0..wanted).map(|_| set.at(random.below(set.len())?)))
    } else if wanted >= set.len() {
        layout.items(data, set.range(0..set.len(), End::Max))
    } else {
        layout.items(data, random.distinct(wanted, set.len())?.into_iter().map(|rank| set.at(rank)))
    };
    Ok(items?.into_array())
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`. As in Redis, a small set is returned as a single page, sorted by
/// score.
fn zscan(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let key = args.take()?;
    let cursor = parse_cursor(args.take()?)?;
    let Some(set) = SortedSet::open(data, key)? else { return Ok(scan_reply(0, Vec::new())) };

    let add = |Scored { member, score }: Scored<'_>, items: &mut Vec<Reply>| {
        items.extend([data.bulk(member)?, Reply::bulk(score_text(data, score)?)]);
        Ok(())
    };
    // A large set is scanned with a cursor. So is a set that has become small during the scan, because returning the
    // whole set would repeat members that the client already has.
    if let Some(scores) = set.scores().filter(|_| cursor != 0 || set.len() > SMALL_LEN_MAX) {
        return scan_dict((scores, &set.chunks), cursor, args, |element, items| {
            add(Scored { member: element.key, score: score::from_bytes(element.value) }, items)
        });
    }

    let options = ScanOptions::parse(args, &data.budget)?;
    let mut items = Vec::new();
    for scored in set.iter() {
        let scored = scored?;
        if options.matches(scored.member, &data.budget)? {
            add(scored, &mut items)?;
        }
    }
    Ok(scan_reply(0, items))
}
