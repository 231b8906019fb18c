//! The commands on whole databases, and `TIME`.

use crate::collection::Copied;
use crate::commands::prelude::*;
use crate::key::{CHUNKS, DATABASES};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "dbsize",
        summary: "Counts the keys",
        since: "1.0.0",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[ReadOnly, Fast],
        categories: &[Category::Keyspace],
        routing: Routing::AllKeysAsOperation,
        // `DBSIZE` needs a typed operation because the router of a sharded store adds up the counts of all Raft groups.
        to_operation: Some(|_| Ok(Some(Op::DbSize))),
        handler: dbsize,
        ..DEFAULTS
    },
    DataCommand {
        name: "flushdb",
        summary: "Deletes the keys of this database",
        since: "1.0.0",
        group: Group::Server,
        arity: AtLeast(1),
        flags: &[Write],
        categories: &[Category::Keyspace, Category::Dangerous],
        routing: Routing::AllKeys(Merge::First),
        handler: flushdb,
        ..DEFAULTS
    },
    DataCommand {
        name: "flushall",
        summary: "Deletes the keys of all databases",
        since: "1.0.0",
        group: Group::Server,
        arity: AtLeast(1),
        flags: &[Write],
        categories: &[Category::Keyspace, Category::Dangerous],
        routing: Routing::AllKeys(Merge::First),
        handler: flushall,
        ..DEFAULTS
    },
    DataCommand {
        name: "swapdb",
        summary: "Exchanges the keys of two small databases",
        since: "4.0.0",
        group: Group::Server,
        arity: Exactly(3),
        flags: &[Write, Fast],
        categories: &[Category::Keyspace, Category::Dangerous],
        routing: Routing::OneGroupOnly,
        handler: swapdb,
        ..DEFAULTS
    },
    DataCommand {
        name: "time",
        summary: "Returns the time of the cluster",
        since: "2.6.0",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[Loading, Stale, Fast],
        handler: time,
        ..DEFAULTS
    },
];

/// The maximum combined size of the two databases of `SWAPDB`. The command has to move every key, and blocks all other
/// commands meanwhile.
const SWAP_KEYS_MAX: u64 = 10_000;
const SWAP_BYTES_MAX: u64 = 32 << 20;

/// `DBSIZE`
fn dbsize(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::integer(count_keys(&mut context.data)?))
}

/// How many keys the selected database has.
pub(crate) fn count_keys(data: &mut Database<'_>) -> Result<u64, OpError> {
    data.budget.charge_operation()?;
    Ok(data.key_count())
}

/// `FLUSHDB [SYNC | ASYNC]`
fn flushdb(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    check_flush_mode(args)?;
    context.data.drop_leases()?;
    context.data.clear();
    Ok(Reply::ok())
}

/// `FLUSHALL [SYNC | ASYNC]`
fn flushall(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    check_flush_mode(args)?;
    context.data.drop_all_leases();
    for db in 0..DATABASES {
        context.data.in_database(db, Database::clear);
    }
    Ok(Reply::ok())
}

/// Accepts `SYNC`, `ASYNC` or no argument. The mode has no effect, because a flush takes constant time.
pub(super) fn check_flush_mode(mut args: Args<'_>) -> CommandResult<()> {
    match args.take_keyword().as_deref() {
        None | Some(b"SYNC" | b"ASYNC") => args.finish(),
        Some(_) => Err(CommandError::Syntax),
    }
}

/// `SWAPDB db db`
fn swapdb(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let first = args.take()?;
    let second = args.take()?;
    parse_integer(first).ok_or_else(|| CommandError::new("invalid first DB index"))?;
    parse_integer(second).ok_or_else(|| CommandError::new("invalid second DB index"))?;
    let first = database(first)?;
    let second = database(second)?;
    if first == second {
        return Ok(Reply::ok());
    }

    let data = &mut context.data;
    let totals = data.keyspace_mut().totals();
    let keys = totals[first].records + totals[second].records;
    let spaces = [first, second, CHUNKS + first, CHUNKS + second];
    let bytes: u64 = spaces.into_iter().map(|space| totals[space].bytes).sum();
    if keys > SWAP_KEYS_MAX || bytes > SWAP_BYTES_MAX {
        return Err(CommandError::new(format!(
            "SWAPDB takes at most {SWAP_KEYS_MAX} keys of {SWAP_BYTES_MAX} bytes; use SCAN and MOVE"
        )));
    }
    data.budget.charge(Work::BeginScan { pattern_len: 0 })?;
    data.budget.charge(Work::Swap { keys: keys as usize, len: bytes as usize })?;

    let from_first = data.in_database(first, |data| copy_all(data))?;
    let from_second = data.in_database(second, |data| copy_all(data))?;

    // As in Redis, swapped keys cause no `new` notification.
    let message_count = data.keyspace().messages.len();
    data.in_database(second, |data| replace_all(data, from_first))?;
    data.in_database(first, |data| replace_all(data, from_second))?;
    data.keyspace_mut().messages.truncate(message_count);
    Ok(Reply::ok())
}

/// The keys of the selected database that have not expired, with copies of their values.
fn copy_all(data: &Database<'_>) -> Result<Vec<(Bytes, Copied)>, OpError> {
    let mut copies = Vec::new();
    for (key, _) in data.keys_from(0) {
        copies.extend(data.copy_of(key.bytes)?.map(|copied| (key.bytes.into(), copied)));
    }
    Ok(copies)
}

fn replace_all(data: &mut Database<'_>, copies: Vec<(Bytes, Copied)>) -> Result<(), OpError> {
    data.clear();
    copies.into_iter().try_for_each(|(key, copied)| data.put_copy(&key, copied))
}

/// `TIME`
fn time(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    const MICROS_PER_SECOND: u64 = 1_000_000;

    let now = context.data.clock.unix_micros();
    let seconds = now / MICROS_PER_SECOND;
    let micros = now % MICROS_PER_SECOND;
    Ok(Reply::Array(vec![Reply::bulk(seconds.to_string()), Reply::bulk(micros.to_string())]))
}
