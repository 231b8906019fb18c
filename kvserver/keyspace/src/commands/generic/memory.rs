//! `MEMORY USAGE`: how much of `maxmemory` one key takes.

use crate::collection::header::{CollectionId, Header};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "memory",
        summary: "Tells how large a key is",
        since: "4.0.0",
        level: Level::TWO,
        group: Group::Server,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    DataCommand {
        name: "memory|usage",
        summary: "Estimates the bytes of a key and its value",
        since: "4.0.0",
        level: Level::TWO,
        group: Group::Server,
        arity: AtLeast(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro],
        handler: usage,
        ..DEFAULTS
    },
];

/// The default for `SAMPLES`. A large collection is stored as many records (*chunks*), and only this many of them are
/// measured. The other chunks are assumed to have the same average size.
const SAMPLES_DEFAULT: usize = 64;

/// The maximum for `SAMPLES`. A larger count is reduced to this value, and a count of 0 selects it.
const SAMPLES_MAX: usize = 100_000;

/// `MEMORY USAGE key [SAMPLES count]`
fn usage(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let mut samples = SAMPLES_DEFAULT;
    while let Some(option) = args.take_keyword() {
        if option != b"SAMPLES" {
            return Err(CommandError::Syntax);
        }
        samples = match usize::try_from(args.take_integer()?) {
            Ok(0) => SAMPLES_MAX,
            Ok(count) => count.min(SAMPLES_MAX),
            Err(_) => return Err(CommandError::Syntax),
        };
    }

    let data = &context.data;
    let Some(value) = data.value(key) else { return Ok(Reply::Null) };
    let mut bytes = (key.len() + value.bytes.len()) as u64;
    if value.collection_number().is_some() {
        bytes += chunk_bytes(data, key, Header::take(&mut { value.bytes }), samples)?;
    }
    Ok(Reply::integer(bytes))
}

/// Estimates the total size in bytes of the chunks (tree nodes) of the collection at `key`, by extrapolating from its
/// first `samples` chunks.
fn chunk_bytes(
    data: &Database<'_>,
    key: &[u8],
    header: Header,
    samples: usize,
) -> Result<u64, OpError> {
    data.budget.charge(Work::BeginScan { pattern_len: 0 })?;
    let id = CollectionId::at(&data.key(key), header.number);

    let mut sampled_count = 0;
    let mut sampled_bytes = 0;
    for record in data.keyspace().tree.iter_range(id.positions()).take(samples) {
        data.budget.charge(Work::FindChunk)?;
        if let Some(chunk) = record.value.filter(|_| id.chunk_of(record.key).is_some()) {
            sampled_count += 1;
            sampled_bytes += (record.key.bytes.len() + chunk.bytes.len()) as u64;
        }
    }
    Ok(sampled_bytes.saturating_mul(header.chunk_count) / sampled_count.max(1))
}
