//! The commands that look for keys by name, and that delete, rename, copy and move them.

use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "exists",
        summary: "Counts which of the keys exist",
        since: "1.0.0",
        group: Group::Generic,
        arity: AtLeast(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::ALL,
        key_flags: &[Ro],
        handler: exists,
        ..DEFAULTS
    },
    DataCommand {
        name: "touch",
        summary: "Counts which of the keys exist, and notes a use of each",
        since: "3.2.1",
        group: Group::Generic,
        arity: AtLeast(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::ALL,
        key_flags: &[Ro],
        handler: touch,
        ..DEFAULTS
    },
    DataCommand {
        name: "type",
        summary: "Returns the type of a value",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro],
        handler: key_type,
        ..DEFAULTS
    },
    DataCommand {
        name: "del",
        summary: "Deletes keys",
        since: "1.0.0",
        group: Group::Generic,
        arity: AtLeast(2),
        flags: &[Write],
        keys: Keys::ALL,
        key_flags: &[Rm, Delete],
        handler: del,
        ..DEFAULTS
    },
    DataCommand {
        name: "unlink",
        summary: "Deletes keys",
        since: "4.0.0",
        group: Group::Generic,
        arity: AtLeast(2),
        flags: &[Write, Fast],
        keys: Keys::ALL,
        key_flags: &[Rm, Delete],
        handler: del,
        ..DEFAULTS
    },
    DataCommand {
        name: "rename",
        summary: "Gives a key another name",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[Write],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Ow, Update],
        handler: rename,
        ..DEFAULTS
    },
    DataCommand {
        name: "renamenx",
        summary: "Gives a key another name, if that is free",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Ow, Insert],
        handler: renamenx,
        ..DEFAULTS
    },
    DataCommand {
        name: "copy",
        summary: "Copies a key with its expiry",
        since: "6.2.0",
        group: Group::Generic,
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST_TWO,
        key_flags: &[Ro, Access],
        later_key_flags: &[Ow, Update],
        routing: Routing::OneGroupOnlyWithOption("DB"),
        handler: copy,
        ..DEFAULTS
    },
    DataCommand {
        name: "move",
        summary: "Takes a key to another database",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        routing: Routing::OneGroupOnly,
        handler: move_key,
        ..DEFAULTS
    },
];

/// `EXISTS key [key …]`
fn exists(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(count_existing(&mut context.data, args.rest())?))
}

/// How many of `keys` exist. A key that is named twice counts twice.
pub(crate) fn count_existing(
    data: &mut Database<'_>,
    keys: &[impl AsRef<[u8]>],
) -> Result<usize, OpError> {
    data.budget.charge_operation()?;
    Ok(keys.iter().filter(|key| data.exists(key.as_ref())).count())
}

/// `TOUCH key [key …]`
fn touch(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    context.data.budget.charge_operation()?;
    // As in Redis, `TOUCH` marks keys as used even for a client that has set `CLIENT NO-TOUCH`.
    let data = &context.data;
    let keys = args.rest().iter().map(|key| data.key(key)).filter(|key| data.find(key).is_some());
    Ok(Reply::integer(keys.inspect(|key| data.keyspace().usage.note(key)).count()))
}

/// `TYPE key`
fn key_type(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    context.data.budget.charge_operation()?;
    Ok(Reply::status(context.data.value(args.take()?).map_or("none", |value| value.kind.name())))
}

/// `DEL key [key …]`
fn del(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(delete(&mut context.data, args.rest())?))
}

/// Deletes `keys`, and returns how many of them existed.
pub(crate) fn delete(data: &mut Database<'_>, keys: &[impl AsRef<[u8]>]) -> Result<usize, OpError> {
    data.budget.charge_operation()?;
    Ok(keys.iter().filter(|key| data.delete(key.as_ref())).count())
}

/// `RENAME key new-key`
fn rename(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    rename_key(&mut context.data, args, IfExists::Replace)?;
    Ok(Reply::ok())
}

/// `RENAMENX key new-key`
fn renamenx(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    rename_key(&mut context.data, args, IfExists::Keep).map(Reply::integer)
}

/// Returns whether the key got the new name.
fn rename_key(
    data: &mut Database<'_>,
    mut args: Args<'_>,
    if_exists: IfExists,
) -> CommandResult<bool> {
    let source = args.take()?;
    let destination = Destination { db: data.db, key: args.take()?, if_exists };
    if !data.exists(source) {
        return Err(CommandError::new("no such key"));
    }
    if source == destination.key {
        return Ok(false);
    }

    let is_renamed = (destination.is_free(data) && data.rename_in_slot(source, destination.key)?)
        || (copy_key(data, source, &destination)? && data.remove(source));
    if is_renamed {
        data.keyspace().usage.transfer_frequency(&data.key(source), &data.key(destination.key));
        data.notify(EventClass::Generic, "rename_from", source);
        destination.notify(data, "rename_to");
    }
    Ok(is_renamed)
}

/// `COPY source destination [DB db] [REPLACE]`
fn copy(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let source = args.take()?;
    let mut destination =
        Destination { db: context.data.db, key: args.take()?, if_exists: IfExists::Keep };
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"DB" => destination.db = args.take_database()?,
            b"REPLACE" => destination.if_exists = IfExists::Replace,
            _ => return Err(CommandError::Syntax),
        }
    }

    let is_copied = copy_key(&mut context.data, source, &destination)?;
    if is_copied {
        destination.notify(&mut context.data, "copy_to");
    }
    Ok(Reply::integer(is_copied))
}

/// `MOVE key db`
fn move_key(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let destination = Destination { db: args.take_database()?, key, if_exists: IfExists::Keep };
    let is_moved = copy_key(&mut context.data, key, &destination)? && context.data.remove(key);
    if is_moved {
        context.data.notify(EventClass::Generic, "move_from", key);
        destination.notify(&mut context.data, "move_to");
    }
    Ok(Reply::integer(is_moved))
}

/// The key that a value is copied to.
struct Destination<'a> {
    db: u8,
    key: &'a Bytes,
    if_exists: IfExists,
}

impl Destination<'_> {
    /// Whether the key may be written.
    fn is_free(&self, data: &mut Database<'_>) -> bool {
        self.if_exists == IfExists::Replace
            || !data.in_database(self.db, |data| data.exists(self.key))
    }

    fn notify(&self, data: &mut Database<'_>, event: &str) {
        data.in_database(self.db, |data| data.notify(EventClass::Generic, event, self.key));
    }
}

/// What to do if the destination key already exists.
#[derive(Clone, Copy, PartialEq)]
enum IfExists {
    Keep,
    Replace,
}

/// Copies the value and the expiry of `source`, a key of the selected database. Returns whether it did.
fn copy_key(
    data: &mut Database<'_>,
    source: &Bytes,
    destination: &Destination<'_>,
) -> CommandResult<bool> {
    if destination.db == data.db && destination.key == source {
        return Err(CommandError::new("source and destination objects are the same"));
    }
    let Some(value) = data.value(source) else { return Ok(false) };
    data.budget.charge(Work::Duplicate { len: value.bytes.len() })?;
    if !destination.is_free(data) {
        return Ok(false);
    }

    let Some(copied) = data.copy_of(source)? else { return Ok(false) };
    data.in_database(destination.db, |data| data.put_copy(destination.key, copied))?;
    Ok(true)
}
