//! `PFADD`, `PFCOUNT` and `PFMERGE`. A HyperLogLog is a string, in the same format as in Redis.
//!
//! - `registers`: what an element does to the registers, and the count that follows from them.
//! - `format`: the registers as a string.

mod format;
mod registers;

use crate::commands::prelude::*;
use format::{Encoding, Stored};
use registers::{REGISTERS, Registers, Update};

const HYPERLOGLOG: DataCommand =
    DataCommand { level: Level::TWO, group: Group::HyperLogLog, keys: Keys::FIRST, ..DEFAULTS };

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "pfadd",
        summary: "Adds elements to a HyperLogLog",
        since: "2.8.9",
        arity: AtLeast(2),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: pfadd,
        ..HYPERLOGLOG
    },
    DataCommand {
        name: "pfcount",
        summary: "Estimates how many different elements some HyperLogLogs have together",
        since: "2.8.9",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        keys: Keys::ALL,
        key_flags: &[Ro, Access],
        handler: pfcount,
        ..HYPERLOGLOG
    },
    DataCommand {
        name: "pfmerge",
        summary: "Adds the elements of some HyperLogLogs to another one",
        since: "2.8.9",
        arity: AtLeast(2),
        flags: &[Write, DenyOom],
        keys: Keys::ALL,
        key_flags: &[Rw, Access, Insert],
        later_key_flags: &[Ro, Access],
        handler: pfmerge,
        ..HYPERLOGLOG
    },
];

/// One pass through all registers.
const PASS: Work = Work::Registers { count: REGISTERS };

/// `PFADD key [element …]`
fn pfadd(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let key = args.take()?;
    let stored = open(data, key)?;

    let mut updates = Vec::new();
    for element in args.rest() {
        data.budget.charge(Work::HashField { len: element.len() })?;
        updates.push(Update::of(element));
    }

    let is_changed = match stored {
        Some(dense) if dense.encoding == Encoding::Dense => {
            updates.retain(|update| dense.is_raised_by(*update));
            if !updates.is_empty() {
                data.edit(key, 0, |bytes| format::raise_dense(bytes, &updates))?;
            }
            !updates.is_empty()
        }
        _ => {
            let mut registers = Registers::default();
            stored.map_or(Ok(()), |sparse| merge(data, sparse, &mut registers))?;
            let is_changed = registers.raise_all(&updates) || stored.is_none();
            if is_changed {
                write(data, key, &registers, Encoding::Sparse)?;
            }
            is_changed
        }
    };

    if is_changed {
        data.notify(EventClass::Of(Kind::String), "pfadd", key);
    }
    Ok(Reply::integer(is_changed))
}

/// `PFCOUNT key [key …]`
///
/// Redis caches the count by writing it back into the value. Oarlock does not, so that the command stays read-only and
/// needs no log entry. If the value already contains a valid cached count, that count is used.
fn pfcount(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let data = &context.data;
    if let [key] = args.rest()
        && let Some(count) = open(data, key)?.map_or(Some(0), Stored::cached_count)
    {
        return Ok(Reply::Integer(count));
    }

    let (registers, _) = union(data, args.rest())?;
    data.budget.charge(PASS)?;
    Ok(Reply::Integer(registers.count()))
}

/// `PFMERGE destination [source …]`
fn pfmerge(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let destination = &args.rest()[0];
    let (registers, encoding) = union(data, args.rest())?;

    write(data, destination, &registers, encoding)?;
    data.notify(EventClass::Of(Kind::String), "pfadd", destination);
    Ok(Reply::ok())
}

fn open<'a>(data: &'a Database<'_>, key: &[u8]) -> CommandResult<Option<Stored<'a>>> {
    let invalid =
        || CommandError::with_code("WRONGTYPE", "Key is not a valid HyperLogLog string value.");
    data.get(key)?.map(|bytes| Stored::parse(bytes).ok_or_else(invalid)).transpose()
}

/// Merges the values at `keys` by taking the maximum of each register. Also returns the encoding for the result, which
/// is dense if any of the values is dense.
fn union(data: &Database<'_>, keys: &[Bytes]) -> CommandResult<(Registers, Encoding)> {
    let mut registers = Registers::default();
    let mut encoding = Encoding::Sparse;
    for key in keys {
        if let Some(stored) = open(data, key)? {
            merge(data, stored, &mut registers)?;
            encoding = encoding.max(stored.encoding);
        }
    }
    Ok((registers, encoding))
}

fn merge(data: &Database<'_>, stored: Stored<'_>, registers: &mut Registers) -> CommandResult<()> {
    data.budget.charge(stored.merging())?;
    let corrupt = || CommandError::with_code("INVALIDOBJ", "Corrupted HLL object detected");
    stored.merge_into(registers).ok_or_else(corrupt)
}

fn write(
    data: &mut Database<'_>,
    key: &[u8],
    registers: &Registers,
    encoding: Encoding,
) -> Result<(), OpError> {
    data.budget.charge(PASS)?;
    let bytes = format::encode(data.get(key)?.and_then(Stored::parse), registers, encoding);
    data.set(key, &bytes, Expiry::Keep)?;
    Ok(())
}

#[cfg(test)]
mod tests;
