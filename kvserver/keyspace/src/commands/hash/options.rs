//! Parses the times, options and lists of fields of the commands on expiring fields.

use super::value::FIELD_UNIX_MILLIS_MAX;
use crate::commands::elements::{parse_count, parse_short_count};
use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::commands::time::{TimeForm, invalid_time};

/// Takes a time of this `form`, and returns it as a deadline.
pub(super) fn take_deadline(
    args: &mut Args<'_>,
    form: TimeForm,
    data: &Database<'_>,
) -> CommandResult<u64> {
    let time = args.take_integer()?;
    if time < 0 {
        return Err(CommandError::new("invalid expire time, must be >= 0"));
    }
    let deadline = match form.expiry(time, args.command())? {
        Expiry::AfterMillis(millis) => data.clock.millis().saturating_add(millis),
        Expiry::AtUnixMillis(millis) => data.deadline_at(millis),
        Expiry::Never | Expiry::Keep => u64::MAX,
    };
    if data.clock.unix_millis_of(deadline) > FIELD_UNIX_MILLIS_MAX {
        return Err(invalid_time(args.command()));
    }
    Ok(deadline)
}

/// Parses `FIELDS count field [field …]`. A count below 1 fails with `bad_count`.
pub(super) fn parse_fields<'a>(
    mut args: Args<'a>,
    bad_count: &'static str,
) -> CommandResult<&'a [Bytes]> {
    if !args.take()?.eq_ignore_ascii_case(b"FIELDS") {
        return Err(CommandError::new(
            "Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    if parse_count(args.take()?, 1, bad_count)? != args.rest().len() {
        return Err(CommandError::new(
            "The `numfields` parameter must match the number of arguments",
        ));
    }
    Ok(args.rest())
}

/// What a command does to the deadlines of its fields.
#[derive(Clone, Copy)]
pub(super) enum Lifetime {
    Keep,
    Persist,
    Until(u64),
}

/// The arguments of `HGETEX` or `HSETEX` after the key, in any order.
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) lifetime: Option<Lifetime>,
    /// True after `FXX`, and false after `FNX`.
    pub(super) must_fields_exist: Option<bool>,
    /// True after Valkey's `XX`, and false after its `NX`.
    pub(super) must_key_exist: Option<bool>,
    /// In `HSETEX` a value follows each field.
    pub(super) fields: &'a [Bytes],
}

impl<'a> Options<'a> {
    pub(super) fn parse(mut args: Args<'a>, data: &Database<'_>) -> CommandResult<Self> {
        let sets = args.command() == "hsetex";
        let times =
            if sets { "EX, PX, EXAT, PXAT or KEEPTTL" } else { "EX, PX, EXAT, PXAT or PERSIST" };

        let mut options = Self::default();
        while let Some(word) = args.take_optional() {
            let option = word.to_ascii_uppercase();
            match (option.as_slice(), TimeForm::from_option(&option)) {
                (_, Some(form)) => {
                    let deadline = take_deadline(&mut args, form, data)?;
                    set_once(&mut options.lifetime, Lifetime::Until(deadline), times)?;
                }
                (b"KEEPTTL", _) if sets => set_once(&mut options.lifetime, Lifetime::Keep, times)?,
                (b"PERSIST", _) if !sets => {
                    set_once(&mut options.lifetime, Lifetime::Persist, times)?;
                }
                (b"FXX" | b"FNX", _) if sets => {
                    set_once(&mut options.must_fields_exist, option == b"FXX", "FXX or FNX")?;
                }
                (b"XX" | b"NX", _) if sets => {
                    set_once(&mut options.must_key_exist, option == b"XX", "XX or NX")?;
                }
                (b"FIELDS", _) if options.fields.is_empty() => {
                    let count = parse_short_count(args.take()?, "invalid number of fields")?;
                    let fields = args.take_many(if sets { 2 * count } else { count });
                    options.fields =
                        fields.map_err(|_| CommandError::new("wrong number of arguments"))?;
                }
                _ => return Err(CommandError::new(format!("unknown argument: {}", quoted(word)))),
            }
        }
        if options.fields.is_empty() {
            return Err(CommandError::new("missing FIELDS argument"));
        }
        Ok(options)
    }
}

fn set_once<T>(option: &mut Option<T>, value: T, names: &str) -> CommandResult<()> {
    if option.replace(value).is_some() {
        return Err(CommandError::new(format!("Only one of {names} arguments can be specified")));
    }
    Ok(())
}
