//! `BITFIELD` and `BITFIELD_RO`: integers of any width at any bit of a string.

use std::ops::Range;

use crate::commands::bitmap::bits::{bit_at, parse_offset, set_bit};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "bitfield",
        summary: "Reads and changes integers within a value",
        since: "3.2.0",
        group: Group::Bitmap,
        arity: AtLeast(2),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update, VariableFlags],
        handler: bitfield,
        ..DEFAULTS
    },
    DataCommand {
        name: "bitfield_ro",
        summary: "Reads integers within a value",
        since: "6.0.0",
        group: Group::Bitmap,
        arity: AtLeast(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        handler: bitfield_ro,
        ..DEFAULTS
    },
];

const INVALID_TYPE: &str = "Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
     supported but i64 is.";

/// One `GET`, `SET` or `INCRBY` among the command's arguments.
struct Step {
    field: Field,
    action: Action,
    overflow: Overflow,
}

/// An integer in a string.
struct Field {
    bits: Range<usize>,
    is_signed: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

/// What a step does with a number that does not fit into its field.
#[derive(Clone, Copy, PartialEq)]
enum Overflow {
    /// It stores the lowest bits.
    Wrap,
    /// It stores the nearest number that fits.
    Saturate,
    /// It stores nothing, and replies with null.
    Fail,
}

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment |
/// OVERFLOW WRAP | SAT | FAIL] …`
fn bitfield(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let steps = parse_steps(args.rest())?;

    let writing_steps = steps.iter().filter(|step| step.action != Action::Get);
    let Some(end_bit) = writing_steps.map(|step| step.field.bits.end).max() else {
        return Ok(read_fields(context.data.get_or_empty(key)?, &steps));
    };

    let len = end_bit.div_ceil(8);
    let mut is_changed = context.data.get(key).is_ok_and(|old| old.unwrap_or_default().len() < len);
    let mut run_step = |step: &Step, value: &mut [u8]| {
        let old = step.field.read(value);
        let reply = step.run(value);
        is_changed |= step.field.read(value) != old;
        reply
    };
    let run_steps = |value: &mut [u8]| steps.iter().map(|step| run_step(step, value)).collect();
    let replies = context.data.edit(key, len, run_steps)?;

    if is_changed {
        context.data.notify(EventClass::STRING, "setbit", key);
    }
    Ok(Reply::Array(replies))
}

/// `BITFIELD_RO key [GET type offset] …`
fn bitfield_ro(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let steps = parse_steps(args.rest())?;
    if steps.iter().any(|step| step.action != Action::Get) {
        return Err(CommandError::new("BITFIELD_RO only supports the GET subcommand"));
    }
    Ok(read_fields(context.data.get_or_empty(key)?, &steps))
}

fn read_fields(value: &[u8], steps: &[Step]) -> Reply {
    Reply::Array(steps.iter().map(|step| Reply::integer(step.field.read(value))).collect())
}

/// Parses the subcommands `GET`, `SET`, `INCRBY` and `OVERFLOW`.
///
/// A slice pattern checks that a subcommand has all its arguments before any of them is parsed. So a missing argument
/// is reported as a syntax error even if another argument of that subcommand is invalid, as in Redis.
fn parse_steps(mut arguments: &[Bytes]) -> CommandResult<Vec<Step>> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let [keyword, rest @ ..] = arguments {
        arguments = match (keyword.to_ascii_uppercase().as_slice(), rest) {
            (b"GET", [field_type, offset, rest @ ..]) => {
                let field = Field::parse(field_type, offset)?;
                steps.push(Step { field, action: Action::Get, overflow });
                rest
            }
            (keyword @ (b"SET" | b"INCRBY"), [field_type, offset, number, rest @ ..]) => {
                let field = Field::parse(field_type, offset)?;
                let number = integer(number)?;
                let action =
                    if keyword == b"SET" { Action::Set(number) } else { Action::Add(number) };
                steps.push(Step { field, action, overflow });
                rest
            }
            (b"OVERFLOW", [rule, rest @ ..]) => {
                overflow = match rule.to_ascii_uppercase().as_slice() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err(CommandError::new("Invalid OVERFLOW type specified")),
                };
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok(steps)
}

impl Step {
    /// Runs the step on `value`. `GET` and `SET` reply with the old number, `INCRBY` with the new one.
    fn run(&self, value: &mut [u8]) -> Reply {
        let old = self.field.read(value);
        let wanted = match self.action {
            Action::Get => return Reply::integer(old),
            Action::Set(number) if self.field.is_signed => number.into(),
            Action::Set(number) => number.cast_unsigned().into(),
            Action::Add(increment) => old + i128::from(increment),
        };

        let nearest = self.field.nearest_that_fits(wanted);
        match self.overflow {
            Overflow::Fail if nearest != wanted => return Reply::Null,
            Overflow::Saturate => self.field.write(value, nearest),
            Overflow::Wrap | Overflow::Fail => self.field.write(value, wanted),
        }

        match self.action {
            Action::Set(_) => Reply::integer(old),
            _ => Reply::integer(self.field.read(value)),
        }
    }
}

impl Field {
    /// Parses a type such as `i8` or `u4`, and an offset: `100` counts bits, and `#2` counts fields
    /// of that type.
    fn parse(field_type: &[u8], offset: &[u8]) -> CommandResult<Self> {
        let width = field_type.get(1..).and_then(parse_integer);
        let (is_signed, width) = match (field_type.first(), width) {
            (Some(b'i'), Some(width @ 1..=64)) => (true, width.unsigned_abs() as u8),
            (Some(b'u'), Some(width @ 1..=63)) => (false, width.unsigned_abs() as u8),
            _ => return Err(CommandError::new(INVALID_TYPE)),
        };

        let start = match offset.strip_prefix(b"#") {
            Some(fields) => parse_offset(fields, width)?,
            None => parse_offset(offset, 1)?,
        };
        Ok(Self { bits: start..start + usize::from(width), is_signed })
    }

    fn read(&self, value: &[u8]) -> i128 {
        // Starting from -1 extends the sign of a negative number.
        let is_negative = self.is_signed && bit_at(value, self.bits.start);
        let append_bit = |number, offset| 2 * number + i128::from(bit_at(value, offset));
        self.bits.clone().fold(-i128::from(is_negative), append_bit)
    }

    /// Stores the lowest bits of `number`.
    fn write(&self, value: &mut [u8], number: i128) {
        for (shift, offset) in self.bits.clone().rev().enumerate() {
            set_bit(value, offset, (number >> shift) & 1 == 1);
        }
    }

    fn nearest_that_fits(&self, number: i128) -> i128 {
        let distinct_values = 1_i128 << self.bits.len();
        let min = if self.is_signed { -distinct_values / 2 } else { 0 };
        number.clamp(min, min + distinct_values - 1)
    }
}
