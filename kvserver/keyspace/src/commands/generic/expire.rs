//! The commands that set, remove and report a key's expiry time.

use crate::clock::Clock;
use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::commands::time::TimeForm;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "expire",
        summary: "Lets a key expire after some seconds",
        since: "1.0.0",
        group: Group::Generic,
        arity: AtLeast(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Update],
        handler: expire,
        ..DEFAULTS
    },
    DataCommand {
        name: "pexpire",
        summary: "Lets a key expire after some milliseconds",
        since: "2.6.0",
        group: Group::Generic,
        arity: AtLeast(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Update],
        handler: pexpire,
        ..DEFAULTS
    },
    DataCommand {
        name: "expireat",
        summary: "Lets a key expire at a Unix time in seconds",
        since: "1.2.0",
        group: Group::Generic,
        arity: AtLeast(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Update],
        handler: expireat,
        ..DEFAULTS
    },
    DataCommand {
        name: "pexpireat",
        summary: "Lets a key expire at a Unix time in milliseconds",
        since: "2.6.0",
        group: Group::Generic,
        arity: AtLeast(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Update],
        handler: pexpireat,
        ..DEFAULTS
    },
    DataCommand {
        name: "persist",
        summary: "Makes a key stay",
        since: "2.2.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Update],
        handler: persist,
        ..DEFAULTS
    },
    DataCommand {
        name: "ttl",
        summary: "Tells in how many seconds a key expires",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: ttl,
        ..DEFAULTS
    },
    DataCommand {
        name: "pttl",
        summary: "Tells in how many milliseconds a key expires",
        since: "2.6.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: pttl,
        ..DEFAULTS
    },
    DataCommand {
        name: "expiretime",
        summary: "Tells when a key expires, in Unix seconds",
        since: "7.0.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: expiretime,
        ..DEFAULTS
    },
    DataCommand {
        name: "pexpiretime",
        summary: "Tells when a key expires, in Unix milliseconds",
        since: "7.0.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: pexpiretime,
        ..DEFAULTS
    },
];

/// The special replies for a key without an expiry, and for a missing key.
const NO_EXPIRY: i64 = -1;
const NO_SUCH_KEY: i64 = -2;

/// As in Redis, a time in seconds is rounded to the nearest second.
const HALF_SECOND_MILLIS: u16 = 500;

/// `EXPIRE key seconds [NX | XX | GT | LT]`
fn expire(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_expiry(context, args, TimeForm::Seconds)
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`
fn pexpire(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_expiry(context, args, TimeForm::Millis)
}

/// `EXPIREAT key unix-seconds [NX | XX | GT | LT]`
fn expireat(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_expiry(context, args, TimeForm::UnixSeconds)
}

/// `PEXPIREAT key unix-milliseconds [NX | XX | GT | LT]`
fn pexpireat(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_expiry(context, args, TimeForm::UnixMillis)
}

fn set_expiry(context: &mut Context<'_>, mut args: Args<'_>, form: TimeForm) -> CommandResult {
    let key = args.take()?;
    let time = args.take()?;
    let conditions = Conditions::parse(args.rest())?;
    let expiry = form.expiry(integer(time)?, args.command())?;

    let data = &mut context.data;
    let old_deadline = data.deadline_for(key, Expiry::Keep);
    let new_deadline = data.deadline_for(key, expiry);
    let is_changed =
        conditions.allow(data.clock, old_deadline, new_deadline) && data.expire(key, expiry)?;
    Ok(Reply::integer(is_changed))
}

/// The options that make a change of the expiry conditional.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "a client gives each option by itself")]
pub(crate) struct Conditions {
    /// `NX`: the key has no expiry yet.
    has_none: bool,
    /// `XX`: the key has an expiry.
    has_one: bool,
    /// `GT`: the new deadline is later than the old one.
    is_later: bool,
    /// `LT`: the new deadline is earlier than the old one.
    is_earlier: bool,
}

impl Conditions {
    pub(crate) fn parse(options: &[Bytes]) -> CommandResult<Self> {
        let mut wanted = Self::default();
        for option in options {
            match option.to_ascii_uppercase().as_slice() {
                b"NX" => wanted.has_none = true,
                b"XX" => wanted.has_one = true,
                b"GT" => wanted.is_later = true,
                b"LT" => wanted.is_earlier = true,
                _ => {
                    return Err(CommandError::new(format!(
                        "Unsupported option {}",
                        quoted(option)
                    )));
                }
            }
        }

        if wanted.has_none && (wanted.has_one || wanted.is_later || wanted.is_earlier) {
            let message = "NX and XX, GT or LT options at the same time are not compatible";
            return Err(CommandError::new(message));
        }
        if wanted.is_later && wanted.is_earlier {
            return Err(CommandError::new("GT and LT options at the same time are not compatible"));
        }
        Ok(wanted)
    }

    /// Whether these conditions allow a key's expiry time to change from `old` to `new`. `None` means no expiry.
    pub(crate) fn allow(&self, clock: Clock, old: Option<u64>, new: Option<u64>) -> bool {
        let [old, new] = [old, new].map(|deadline| deadline.map(|it| clock.resolve(it)));
        if old.is_none() {
            // A key without an expiry lives forever, so every deadline is earlier and none is later.
            return !self.has_one && !self.is_later;
        }
        !self.has_none && (!self.is_later || new > old) && (!self.is_earlier || new < old)
    }
}

/// `PERSIST key`
fn persist(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(Reply::integer(remove_expiry(&mut context.data, key)?))
}

/// Removes the expiry of `key`. Returns whether it had one.
pub(crate) fn remove_expiry(data: &mut Database<'_>, key: &[u8]) -> Result<bool, OpError> {
    let has_expiry = data.deadline_for(key, Expiry::Keep).is_some();
    Ok(has_expiry && data.expire(key, Expiry::Never)?)
}

/// `TTL key`
fn ttl(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(Reply::Integer(seconds_to_live(millis_to_live(&mut context.data, key)?)))
}

/// Rounds a result of [`millis_to_live`] to seconds.
pub(crate) fn seconds_to_live(millis: i64) -> i64 {
    match millis {
        NO_EXPIRY | NO_SUCH_KEY => millis,
        _ => millis.saturating_add(HALF_SECOND_MILLIS.into()) / 1000,
    }
}

/// `PTTL key`
fn pttl(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(Reply::Integer(millis_to_live(&mut context.data, key)?))
}

/// In how many milliseconds `key` expires; or [`NO_EXPIRY`], or [`NO_SUCH_KEY`].
pub(crate) fn millis_to_live(data: &mut Database<'_>, key: &[u8]) -> Result<i64, OpError> {
    data.budget.charge_operation()?;
    Ok(report_deadline(data, key, |deadline| data.clock.millis_until(deadline)))
}

/// `EXPIRETIME key`
fn expiretime(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let unix_seconds = |deadline| {
        let unix_millis = context.data.clock.unix_millis_of(deadline);
        unix_millis.saturating_add(HALF_SECOND_MILLIS.into()) / 1000
    };
    Ok(Reply::Integer(report_deadline(&context.data, key, unix_seconds)))
}

/// `PEXPIRETIME key`
fn pexpiretime(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let unix_millis = |deadline| context.data.clock.unix_millis_of(deadline);
    Ok(Reply::Integer(report_deadline(&context.data, key, unix_millis)))
}

/// The expiry time of `key`, passed through `convert`. Returns [`NO_EXPIRY`] if the key does not expire, and
/// [`NO_SUCH_KEY`] if it does not exist.
fn report_deadline(data: &Database<'_>, key: &[u8], convert: impl FnOnce(u64) -> u64) -> i64 {
    let Some(value) = data.value(key) else { return NO_SUCH_KEY };
    let Some(deadline) = value.deadline else { return NO_EXPIRY };
    convert(deadline).try_into().unwrap_or(i64::MAX)
}
