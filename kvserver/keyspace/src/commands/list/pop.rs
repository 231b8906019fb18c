//! The commands that take elements from an end of a list, and return them or move them to another list.
//!
//! The handler of a blocking command, such as `BLPOP`, tries only once, and replies with null if there is no element.
//! The front end does the waiting and the retries. In a transaction or script, the command therefore never blocks.

use super::value::{End, LIST, List};
use crate::commands::elements::{MultiPop, parse_count, parse_timeout};
use crate::commands::prelude::*;
use crate::leases::record::Origin;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "lpop",
        summary: "Takes elements from the head of a list",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[Write, Fast],
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: lpop,
        ..LIST
    },
    DataCommand {
        name: "rpop",
        summary: "Takes elements from the tail of a list",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[Write, Fast],
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: rpop,
        ..LIST
    },
    DataCommand {
        name: "blpop",
        summary: "Takes the head of one of several lists, or waits for one",
        since: "2.0.0",
        arity: AtLeast(3),
        flags: &[Write, Blocking],
        keys: Keys::AllButLast,
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        waiting: Some(&POP),
        handler: blpop,
        ..LIST
    },
    DataCommand {
        name: "brpop",
        summary: "Takes the tail of one of several lists, or waits for one",
        since: "2.0.0",
        arity: AtLeast(3),
        flags: &[Write, Blocking],
        keys: Keys::AllButLast,
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        waiting: Some(&POP),
        handler: brpop,
        ..LIST
    },
    DataCommand {
        name: "lmpop",
        summary: "Takes elements from one of several lists",
        since: "7.0.0",
        arity: AtLeast(4),
        flags: &[Write, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: lmpop,
        ..LIST
    },
    DataCommand {
        name: "blmpop",
        summary: "Takes elements from one of several lists, or waits for some",
        since: "7.0.0",
        arity: AtLeast(5),
        flags: &[Write, Blocking, MovableKeys],
        keys: Keys::CountedAt(2),
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        waiting: Some(&MULTI_POP),
        handler: blmpop,
        ..LIST
    },
    DataCommand {
        name: "lmove",
        summary: "Moves an element from one list to another",
        since: "6.2.0",
        arity: Exactly(5),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Rw, Insert],
        reply_size: ReplySize::Elements,
        handler: lmove,
        ..LIST
    },
    DataCommand {
        name: "blmove",
        summary: "Moves an element from one list to another, or waits for one",
        since: "6.2.0",
        arity: Exactly(6),
        flags: &[Write, DenyOom, Blocking],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Rw, Insert],
        reply_size: ReplySize::Elements,
        waiting: Some(&MOVE),
        handler: lmove,
        ..LIST
    },
    DataCommand {
        name: "rpoplpush",
        summary: "Moves the tail of one list to the head of another",
        since: "1.2.0",
        arity: Exactly(3),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Rw, Insert],
        reply_size: ReplySize::Elements,
        handler: rpoplpush,
        ..LIST
    },
    DataCommand {
        name: "brpoplpush",
        summary: "Moves the tail of one list to the head of another, or waits for one",
        since: "2.2.0",
        arity: Exactly(4),
        flags: &[Write, DenyOom, Blocking],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Rw, Insert],
        reply_size: ReplySize::Elements,
        waiting: Some(&MOVE),
        handler: rpoplpush,
        ..LIST
    },
];

const LISTS: Source = Source::Elements {
    kind: Kind::List,
    len: |data, key| Ok(List::open(data, key)?.map_or(0, |list| list.len())),
};

const POP: Waiting = Waiting { parse: Wait::parse_pop, source: LISTS };
const MULTI_POP: Waiting =
    Waiting { parse: |arguments| Wait::parse_multi_pop(arguments, End::parse), source: LISTS };
const MOVE: Waiting = Waiting { parse: wait_of_move, source: LISTS };

/// Parses the blocking arguments of `command source destination [end end] timeout`. The call waits only for the source.
fn wait_of_move(arguments: &[Bytes]) -> Option<Wait> {
    let [_, _, _, ends @ .., _] = arguments else { return None };
    let wait = Wait::parse_pop(arguments)?;
    ends.iter().all(|end| End::parse(end).is_ok()).then_some(Wait { keys: 1..2, ..wait })
}

/// `LPOP key [count]`
fn lpop(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop(&mut context.data, args, End::Left)
}

/// `RPOP key [count]`
fn rpop(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop(&mut context.data, args, End::Right)
}

fn pop(data: &mut Database<'_>, args: Args<'_>, end: End) -> CommandResult {
    let (keys, count) = args.rest().split_at(1);
    let count = match count {
        [] => None,
        [count] => Some(parse_count(count, 0, "value is out of range, must be positive")?),
        _ => return Err(CommandError::WrongArity(args.command())),
    };

    let popped = pop_first(data, keys, end, count.unwrap_or(1))?;
    Ok(match (popped, count) {
        (None, None) => Reply::Null,
        (None, Some(_)) => Reply::NullArray,
        (Some(popped), None) => popped.elements.into_first(),
        (Some(popped), Some(_)) => popped.elements.into_array(),
    })
}

/// `BLPOP key [key …] timeout`
fn blpop(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop_one_of(&mut context.data, args, End::Left)
}

/// `BRPOP key [key …] timeout`
fn brpop(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop_one_of(&mut context.data, args, End::Right)
}

fn pop_one_of(data: &mut Database<'_>, mut args: Args<'_>, end: End) -> CommandResult {
    let keys = args.take_many(args.rest().len() - 1)?;
    parse_timeout(args.take()?)?;

    let Some(popped) = pop_first(data, keys, end, 1)? else { return Ok(Reply::NullArray) };
    Ok(Reply::Array(vec![Reply::bulk(&**popped.key), popped.elements.into_first()]))
}

/// `LMPOP key-count key [key …] LEFT | RIGHT [COUNT count]`
fn lmpop(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    pop_many(&mut context.data, MultiPop::parse(args, End::parse)?)
}

/// `BLMPOP timeout key-count key [key …] LEFT | RIGHT [COUNT count]`
fn blmpop(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let timeout = args.take()?;
    let pop = MultiPop::parse(args, End::parse)?;
    parse_timeout(timeout)?;
    pop_many(&mut context.data, pop)
}

fn pop_many(data: &mut Database<'_>, pop: MultiPop<'_, End>) -> CommandResult {
    Ok(match pop_first(data, pop.keys, pop.end, pop.count)? {
        Some(popped) => {
            Reply::Array(vec![Reply::bulk(&**popped.key), popped.elements.into_array()])
        }
        None => Reply::NullArray,
    })
}

/// The elements that a pop has taken, and the key of their list.
struct Popped<'a> {
    key: &'a Bytes,
    elements: Items,
}

/// Takes up to `count` elements from the first of `keys` that exists.
fn pop_first<'a>(
    data: &mut Database<'_>,
    keys: &'a [Bytes],
    end: End,
    count: usize,
) -> Result<Option<Popped<'a>>, OpError> {
    for key in keys {
        let Some(mut list) = List::open(data, key)? else { continue };
        // If the popped elements will be leased (kept for redelivery), check first that the store has capacity for the
        // lease. The iterator is lazy, so the elements are read only if that check needs their lengths.
        let wanted = std::iter::once_with(|| list.range(list.ranks_at(end, count))).flatten();
        data.check_lease_capacity(wanted.map(|element| Ok(element?.len())))?;
        let mut reset_marks = std::mem::take(&mut list.body.reset_marks);
        let elements = list.pop(end, count)?;
        if count > 0 {
            let follows_reset = reset_marks.on_pop(elements.bulks());
            list.body.reset_marks = reset_marks;
            let list = list.close();
            let origin = if end == End::Left { Origin::ListHead } else { Origin::ListTail };
            data.deliver(key, origin, elements.bulks(), follows_reset);
            data.save(list, end.pop_event());
        }
        return Ok(Some(Popped { key, elements }));
    }
    Ok(None)
}

/// `LMOVE source destination LEFT | RIGHT LEFT | RIGHT`, and `BLMOVE` with a time-out after that.
fn lmove(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let source = args.take()?;
    let destination = args.take()?;
    let from = End::parse(args.take()?)?;
    let to = End::parse(args.take()?)?;
    args.take_optional().map(|timeout| parse_timeout(timeout)).transpose()?;

    move_element(&mut context.data, (source, from), (destination, to))
}

/// `RPOPLPUSH source destination`, and `BRPOPLPUSH` with a time-out after that.
fn rpoplpush(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let source = args.take()?;
    let destination = args.take()?;
    args.take_optional().map(|timeout| parse_timeout(timeout)).transpose()?;

    move_element(&mut context.data, (source, End::Right), (destination, End::Left))
}

fn move_element(
    data: &mut Database<'_>,
    (source_key, from): (&Bytes, End),
    (destination_key, to): (&Bytes, End),
) -> CommandResult {
    let Some(mut source) = List::open(data, source_key)? else { return Ok(Reply::Null) };
    let popped = source.pop(from, 1)?;
    let element = popped.bulks().next().expect("a stored list is not empty");

    if source_key == destination_key {
        source.push(to, element)?;
        data.save(source.close(), to.push_event());
        data.notify(EventClass::Of(Kind::List), from.pop_event(), source_key);
    } else {
        let mut destination = List::open_or_new(data, destination_key)?;
        destination.push(to, element)?;
        let source = source.close();
        data.save(destination.close(), to.push_event());
        data.save(source, from.pop_event());
    }
    Ok(Reply::bulk(element))
}
