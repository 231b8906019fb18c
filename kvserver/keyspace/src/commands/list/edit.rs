//! The commands that change a list anywhere between its ends.

use std::ops::Range;

use super::value::{End, LIST, List};
use crate::commands::elements::{rank_of, ranks_between};
use crate::commands::prelude::*;
use crate::level::sizes;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "lset",
        summary: "Replaces the element at an index of a list",
        since: "1.0.0",
        arity: Exactly(4),
        flags: &[Write, DenyOom],
        key_flags: &[Rw, Update],
        handler: lset,
        ..LIST
    },
    DataCommand {
        name: "linsert",
        summary: "Adds an element before or after another one of a list",
        since: "2.2.0",
        arity: Exactly(5),
        flags: &[Write, DenyOom],
        key_flags: &[Rw, Insert],
        handler: linsert,
        ..LIST
    },
    DataCommand {
        name: "lrem",
        summary: "Removes equal elements from a list",
        since: "1.0.0",
        arity: Exactly(4),
        flags: &[Write],
        key_flags: &[Rw, Delete],
        handler: lrem,
        ..LIST
    },
    DataCommand {
        name: "ltrim",
        summary: "Keeps only the elements between two indexes of a list",
        since: "1.0.0",
        arity: Exactly(4),
        flags: &[Write],
        key_flags: &[Rw, Delete],
        handler: ltrim,
        ..LIST
    },
];

/// `LSET key index element`
fn lset(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let list = List::open(&context.data, args.take()?)?;
    let mut list = list.ok_or_else(|| CommandError::new("no such key"))?;
    let rank = rank_of(args.take_integer()?, list.len());
    let rank = rank.ok_or_else(|| CommandError::new("index out of range"))?;

    list.replace(rank, args.take()?)?;
    context.data.save(list.close(), "lset");
    Ok(Reply::ok())
}

/// `LINSERT key BEFORE | AFTER pivot element`
fn linsert(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let is_after = match args.take_keyword().as_deref() {
        Some(b"BEFORE") => false,
        Some(b"AFTER") => true,
        _ => return Err(CommandError::Syntax),
    };
    let pivot = args.take()?;

    let Some(mut list) = List::open(&context.data, key)? else { return Ok(Reply::Integer(0)) };
    let Some(rank) = list.ranks_of(pivot, End::Left, usize::MAX).next() else {
        return Ok(Reply::Integer(-1));
    };
    list.insert(rank? + usize::from(is_after), args.take()?)?;

    let len = list.len();
    context.data.save(list.close(), "linsert");
    Ok(Reply::integer(len))
}

/// `LREM key count element`
fn lrem(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let count = args.take_integer()?;
    let unwanted = args.take()?;
    let Some(mut list) = List::open(&context.data, key)? else { return Ok(Reply::Integer(0)) };

    let from = if count < 0 { End::Right } else { End::Left };
    let count = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let mut runs: Vec<Range<usize>> = Vec::new();
    for rank in list.ranks_of(unwanted, from, usize::MAX).take(count) {
        let rank = rank?;
        match runs.last_mut() {
            Some(run) if run.end == rank => run.end += 1,
            Some(run) if run.start == rank + 1 => run.start -= 1,
            _ => {
                context.data.budget.charge(Work::NewElement { len: sizes::RANGE_BYTES })?;
                runs.push(rank..rank + 1);
            }
        }
    }

    // Remove the highest ranks first, so that the remaining ranks stay valid.
    if from == End::Left {
        runs.reverse();
    }
    let removed: usize = runs.iter().map(Range::len).sum();
    for run in runs {
        list.remove(run)?;
    }
    if removed > 0 {
        context.data.save(list.close(), "lrem");
    }
    Ok(Reply::integer(removed))
}

/// `LTRIM key start stop`
fn ltrim(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let start = args.take_integer()?;
    let stop = args.take_integer()?;
    let Some(mut list) = List::open(&context.data, key)? else { return Ok(Reply::ok()) };

    let kept = ranks_between(start, stop, list.len());
    list.remove(kept.end..list.len())?;
    list.remove(0..kept.start)?;
    context.data.save(list.close(), "ltrim");
    Ok(Reply::ok())
}
