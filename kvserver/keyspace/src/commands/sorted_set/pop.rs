//! The commands that take the members with the lowest or the highest scores from a sorted set.
//!
//! The handler of a blocking command, such as `BZPOPMIN`, tries only once, and replies with null if there is no member.
//! The front end does the waiting and the retries. In a transaction or script, the command therefore never blocks.

use super::replies::Layout;
use super::value::{End, SORTED_SET, SortedSet};
use crate::commands::elements::{MultiPop, parse_count, parse_timeout};
use crate::commands::prelude::*;
use crate::leases::record::Origin;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "zpopmin",
        summary: "Takes the members with the lowest scores from a sorted set",
        since: "5.0.0",
        arity: AtLeast(2),
        flags: &[Write, Fast],
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: zpopmin,
        ..SORTED_SET
    },
    DataCommand {
        name: "zpopmax",
        summary: "Takes the members with the highest scores from a sorted set",
        since: "5.0.0",
        arity: AtLeast(2),
        flags: &[Write, Fast],
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: zpopmax,
        ..SORTED_SET
    },
    DataCommand {
        name: "bzpopmin",
        summary: "Takes the lowest member of one of several sorted sets, or waits for one",
        since: "5.0.0",
        arity: AtLeast(3),
        flags: &[Write, Blocking, Fast],
        keys: Keys::AllButLast,
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        waiting: Some(&POP),
        handler: bzpopmin,
        ..SORTED_SET
    },
    DataCommand {
        name: "bzpopmax",
        summary: "Takes the highest member of one of several sorted sets, or waits for one",
        since: "5.0.0",
        arity: AtLeast(3),
        flags: &[Write, Blocking, Fast],
        keys: Keys::AllButLast,
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        waiting: Some(&POP),
        handler: bzpopmax,
        ..SORTED_SET
    },
    DataCommand {
        name: "zmpop",
        summary: "Takes members from one of several sorted sets",
        since: "7.0.0",
        arity: AtLeast(4),
        flags: &[Write, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: zmpop,
        ..SORTED_SET
    },
    DataCommand {
        name: "bzmpop",
        summary: "Takes members from one of several sorted sets, or waits for some",
        since: "7.0.0",
        arity: AtLeast(5),
        flags: &[Write, Blocking, MovableKeys],
        keys: Keys::CountedAt(2),
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        waiting: Some(&MULTI_POP),
        handler: bzmpop,
        ..SORTED_SET
    },
];

const SORTED_SETS: Source = Source::Elements {
    kind: Kind::SortedSet,
    len: |data, key| Ok(SortedSet::open(data, key)?.map_or(0, |set| set.len())),
};

const POP: Waiting = Waiting { parse: Wait::parse_pop, source: SORTED_SETS };
const MULTI_POP: Waiting =
    Waiting { parse: |arguments| Wait::parse_multi_pop(arguments, parse_end), source: SORTED_SETS };

/// `ZPOPMIN key [count]`
fn zpopmin(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop(context, args, End::Min)
}

/// `ZPOPMAX key [count]`
fn zpopmax(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop(context, args, End::Max)
}

fn pop(context: &mut Context<'_>, mut args: Args<'_>, end: End) -> CommandResult {
    let keys = args.take_many(1)?;
    let (count, layout) = match args.rest() {
        [] => (1, Layout::Flat),
        [count] => (
            parse_count(count, 0, "value is out of range, must be positive")?,
            Layout::of(true, context.protocol),
        ),
        _ => return Err(CommandError::Syntax),
    };

    let popped = pop_first(&mut context.data, MultiPop { keys, end, count }, layout)?;
    Ok(popped.map_or_else(Items::default, |popped| popped.items).into_array())
}

/// `BZPOPMIN key [key …] timeout`
fn bzpopmin(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop_one_of(&mut context.data, args, End::Min)
}

/// `BZPOPMAX key [key …] timeout`
fn bzpopmax(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop_one_of(&mut context.data, args, End::Max)
}

fn pop_one_of(data: &mut Database<'_>, mut args: Args<'_>, end: End) -> CommandResult {
    let keys = args.take_many(args.rest().len() - 1)?;
    parse_timeout(args.take()?)?;

    let popped = pop_first(data, MultiPop { keys, end, count: 1 }, Layout::Flat)?;
    let Some(Popped { key, items }) = popped else { return Ok(Reply::NullArray) };
    Ok(Reply::Array([Reply::bulk(&**key)].into_iter().chain(items.unpack()).collect()))
}

/// `ZMPOP key-count key [key …] MIN | MAX [COUNT count]`
fn zmpop(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop_many(&mut context.data, MultiPop::parse(args, parse_end)?)
}

/// `BZMPOP timeout key-count key [key …] MIN | MAX [COUNT count]`
fn bzmpop(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let timeout = args.take()?;
    let pop = MultiPop::parse(args, parse_end)?;
    parse_timeout(timeout)?;
    pop_many(&mut context.data, pop)
}

fn parse_end(argument: &[u8]) -> CommandResult<End> {
    match argument.to_ascii_uppercase().as_slice() {
        b"MIN" => Ok(End::Min),
        b"MAX" => Ok(End::Max),
        _ => Err(CommandError::Syntax),
    }
}

fn pop_many(data: &mut Database<'_>, pop: MultiPop<'_, End>) -> CommandResult {
    Ok(match pop_first(data, pop, Layout::Pairs)? {
        Some(Popped { key, items }) => Reply::Array(vec![Reply::bulk(&**key), items.into_array()]),
        None => Reply::NullArray,
    })
}

/// The members that a pop has taken, as items of its reply, and the key of their set.
struct Popped<'a> {
    key: &'a Bytes,
    items: Items,
}

/// Pops members from the first of the keys that exists. If they exceed the reply limit, nothing is removed.
fn pop_first<'a>(
    data: &mut Database<'_>,
    MultiPop { keys, end, count }: MultiPop<'a, End>,
    layout: Layout,
) -> Result<Option<Popped<'a>>, OpError> {
    for key in keys {
        let Some(mut set) = SortedSet::open(data, key)? else { continue };
        let ranks = end.within(0..set.len(), 0, count);
        // If the popped members will be leased (kept for redelivery), check first that the store has capacity for the
        // lease. The iterator is lazy, so the members are read only if that check needs their lengths.
        let wanted = std::iter::once_with(|| set.range(ranks.clone(), end)).flatten();
        data.check_lease_capacity(wanted.map(|it| Ok(size_of::<f64>() + it?.member.len())))?;
        let items = layout.items(data, set.range(ranks.clone(), end))?;

        if count > 0 {
            let event = if end == End::Min { "zpopmin" } else { "zpopmax" };
            let (taken, mut reset_marks) = if data.wants_lease() {
                (set.copy_keys(ranks.clone())?, std::mem::take(&mut set.body.reset_marks))
            } else {
                (Vec::new(), set.take_marks_outside(ranks.clone())?)
            };
            let follows_reset = !taken.is_empty() && reset_marks.on_pop(taken.iter());
            let set = set.close_without(ranks, reset_marks)?;
            data.deliver(key, Origin::SortedSet, taken.iter(), follows_reset);
            data.save(set, event);
        }
        return Ok(Some(Popped { key, items }));
    }
    Ok(None)
}
