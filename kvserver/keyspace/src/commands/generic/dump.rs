//! `DUMP` and `RESTORE`. Their payload is in Redis's RDB format (see the module `rdb`), so that tools can copy keys
//! between Redis and Oarlock in both directions.

use crate::commands::prelude::*;
use crate::commands::time::TimeForm;
use crate::rdb::{self, Decoded};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "dump",
        summary: "Returns a value in the form that RESTORE takes",
        since: "2.6.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Value,
        handler: dump,
        ..DEFAULTS
    },
    DataCommand {
        name: "restore",
        summary: "Sets a value from what DUMP returned",
        since: "2.6.0",
        group: Group::Generic,
        arity: AtLeast(4),
        flags: &[Write, DenyOom],
        categories: &[Category::Dangerous],
        keys: Keys::FIRST,
        key_flags: &[Ow, Update],
        handler: restore,
        ..DEFAULTS
    },
    DataCommand {
        name: "restore-asking",
        summary: "RESTORE, as MIGRATE sends it from a node of Redis Cluster",
        since: "3.0.0",
        level: Level::TWO,
        group: Group::Generic,
        arity: AtLeast(4),
        flags: &[Write, DenyOom],
        categories: &[Category::Dangerous],
        keys: Keys::FIRST,
        key_flags: &[Ow, Update],
        handler: restore,
        ..DEFAULTS
    },
];

/// `DUMP key`
fn dump(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(rdb::dump(&context.data, args.take()?)?.map_or(Reply::Null, Reply::Bulk))
}

/// `RESTORE key milliseconds payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`
fn restore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let time = args.take()?;
    let payload = args.take()?;
    let mut replaces = false;
    let mut time_form = TimeForm::Millis;
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"REPLACE" => replaces = true,
            b"ABSTTL" => time_form = TimeForm::UnixMillis,
            // In Redis these options set the key's eviction metadata. Here they are ignored, and a restored key counts
            // as just used.
            b"IDLETIME" | b"FREQ" => _ = args.take_integer()?,
            _ => return Err(CommandError::Syntax),
        }
    }

    if !replaces && context.data.exists(key) {
        return Err(CommandError::with_code("BUSYKEY", "Target key name already exists."));
    }
    let expiry = match integer(time)? {
        ..0 => return Err(CommandError::new("Invalid TTL value, must be >= 0")),
        0 => Expiry::Never,
        time => time_form.expiry(time, args.command())?,
    };

    let data = &mut context.data;
    let is_set = match rdb::restore(data, key, payload)? {
        Decoded::String(value) => data.set(key, &value, expiry)?,
        Decoded::Collection(closed) => data.set_collection(closed, expiry),
    };
    if is_set {
        data.notify(EventClass::Generic, "restore", key);
    }
    Ok(Reply::ok())
}
