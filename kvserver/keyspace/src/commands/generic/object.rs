//! `OBJECT`, which reports internal properties of a value in Redis, such as its encoding. Oarlock does not have most of
//! these properties, so it replies as Redis would for a value that has just been written.

use crate::collection::Dict;
use crate::commands::hash::value::Hash;
use crate::commands::prelude::*;
use crate::commands::set::value::Set;
use crate::eviction::policy::Order;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "object",
        summary: "Describes a value in the terms of Redis",
        since: "2.2.3",
        group: Group::Generic,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    DataCommand {
        name: "object|encoding",
        summary: "Tells how Redis would keep the value",
        since: "2.2.3",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro],
        handler: encoding,
        ..DEFAULTS
    },
    DataCommand {
        name: "object|freq",
        summary: "Tells how often the key was used lately, under an LFU policy",
        since: "4.0.0",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro],
        handler: freq,
        ..DEFAULTS
    },
    DataCommand {
        name: "object|idletime",
        summary: "Returns 0: the time of a read is not noted",
        since: "2.2.3",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro],
        handler: idletime,
        ..DEFAULTS
    },
    DataCommand {
        name: "object|refcount",
        summary: "Returns 1: values are not shared",
        since: "2.2.3",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[ReadOnly],
        keys: Keys::SECOND,
        key_flags: &[Ro],
        handler: refcount,
        ..DEFAULTS
    },
];

/// Redis keeps a string of up to this many bytes in one allocation with its header.
const EMBEDDED_BYTES_MAX: usize = 44;

/// `OBJECT ENCODING key`
fn encoding(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let Some(value) = context.data.value(key) else { return Ok(Reply::Null) };
    let is_small = value.collection_number().is_none();

    Ok(Reply::bulk(match value.kind {
        Kind::String if parse_integer(value.bytes).is_some() => "int",
        Kind::String if value.bytes.len() <= EMBEDDED_BYTES_MAX => "embstr",
        Kind::String => "raw",
        Kind::Stream => "stream",
        Kind::List | Kind::SortedSet if is_small => "listpack",
        Kind::List => "quicklist",
        Kind::SortedSet => "skiplist",
        Kind::Hash => match Hash::open(&context.data, key)? {
            Some(hash) if hash.dict().0.is_small() && hash.first_expiry_time().is_some() => {
                "listpackex"
            }
            hash => hash.map_or("", |hash| dict_encoding(hash.dict().0)),
        },
        Kind::Set => match Set::open(&context.data, key)? {
            Some(set) if set.sorted_integers()?.is_none() => dict_encoding(set.dict().0),
            _ => "intset",
        },
    }))
}

fn dict_encoding(dict: &Dict<'_>) -> &'static str {
    if dict.is_small() { "listpack" } else { "hashtable" }
}

/// `OBJECT FREQ key`
fn freq(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let key = data.key(args.take()?);
    if data.find(&key).is_none() {
        return Ok(Reply::Null);
    }
    if data
        .keyspace()
        .settings()
        .eviction_policy()
        .is_some_and(|it| it.order == Order::LeastFrequent)
    {
        if data.index > 0 {
            return Err(CommandError::new(
                "only the leader counts reads; send OBJECT FREQ apart from writes",
            ));
        }
        return Ok(Reply::integer(data.keyspace().usage.of(key.position()).frequency));
    }
    Err(CommandError::new("An LFU maxmemory policy is not selected, access frequency not tracked."))
}

/// `OBJECT IDLETIME key`
fn idletime(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(context.data.value(args.take()?).map_or(Reply::Null, |_| Reply::Integer(0)))
}

/// `OBJECT REFCOUNT key`
fn refcount(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(context.data.value(args.take()?).map_or(Reply::Null, |_| Reply::Integer(1)))
}
