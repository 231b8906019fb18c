//! `BITFIELD` and `BITFIELD_RO`: integers of any width at any bit of a string.

use std::ops::Range;

use crate::bytes::Bytes;
use crate::commands::bits;
use crate::commands::call::{Call, Replied};
use crate::commands::plan::{Refusal, SYNTAX, integer};
use crate::execute::parse_integer;
use crate::reply::Reply;

const INVALID_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";

/// An integer in a string.
struct Field {
    bits: Range<usize>,
    is_signed: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// What becomes of a number that does not fit.
#[derive(Clone, Copy, PartialEq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

pub(crate) fn bitfield(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let steps = parse(&words[2..])?;
    let written = steps.iter().filter(|(_, action)| *action != Action::Get);
    let Some(end) = written.map(|(field, _)| field.bits.end).max() else {
        let value = call.data.get(&words[1]).unwrap_or_default();
        return Ok(Reply::Array(
            steps.iter().map(|(field, _)| Reply::count(field.get(value))).collect(),
        ));
    };
    if words[0].eq_ignore_ascii_case(b"BITFIELD_RO") {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    let run =
        |bytes: &mut [u8]| steps.iter().map(|(field, action)| field.act(*action, bytes)).collect();
    Ok(Reply::Array(call.data.edit(&words[1], end.div_ceil(8), run)?))
}

fn parse(mut words: &[Bytes]) -> Result<Vec<(Field, Action)>, Refusal> {
    let (mut steps, mut overflow) = (Vec::new(), Overflow::Wrap);
    while let [name, rest @ ..] = words {
        words = match (name.to_ascii_uppercase().as_slice(), rest) {
            (b"GET", [kind, at, rest @ ..]) => {
                steps.push((Field::parse(kind, at)?, Action::Get));
                rest
            }
            (name @ (b"SET" | b"INCRBY"), [kind, at, number, rest @ ..]) => {
                let action = if name == b"SET" { Action::Set } else { Action::Add };
                steps.push((Field::parse(kind, at)?, action(integer(number)?, overflow)));
                rest
            }
            (b"OVERFLOW", [how, rest @ ..]) => {
                overflow = match how.to_ascii_uppercase().as_slice() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                rest
            }
            _ => return Err(SYNTAX.into()),
        };
    }
    Ok(steps)
}

impl Field {
    /// From words such as `i8` and `100`, or `u4` and `#2`.
    fn parse(kind: &[u8], at: &[u8]) -> Result<Self, Refusal> {
        let width = kind.get(1..).and_then(|width| u8::try_from(parse_integer(width)?).ok());
        let (([b'i', ..], Some(width @ 1..=64)) | ([b'u', ..], Some(width @ 1..=63))) =
            (kind, width)
        else {
            return Err(INVALID_TYPE.into());
        };
        let at =
            at.strip_prefix(b"#").map_or(bits::offset(at, 1), |nth| bits::offset(nth, width))?;
        Ok(Self { bits: at..at + usize::from(width), is_signed: kind[0] == b'i' })
    }

    fn get(&self, bytes: &[u8]) -> i128 {
        let sign = -i128::from(self.is_signed && bits::get(bytes, self.bits.start));
        self.bits.clone().fold(sign, |number, at| 2 * number + i128::from(bits::get(bytes, at)))
    }

    fn act(&self, action: Action, bytes: &mut [u8]) -> Reply {
        let old = self.get(bytes);
        let (wanted, overflow) = match action {
            Action::Get => return Reply::count(old),
            Action::Set(new, overflow) if self.is_signed => (new.into(), overflow),
            Action::Set(new, overflow) => (new.cast_unsigned().into(), overflow),
            Action::Add(more, overflow) => (old + i128::from(more), overflow),
        };
        let count = 1_i128 << self.bits.len();
        let min = if self.is_signed { -count / 2 } else { 0 };
        let nearest = wanted.clamp(min, min + count - 1);
        let new = match overflow {
            Overflow::Fail if nearest != wanted => return Reply::Null,
            Overflow::Saturate => nearest,
            _ => wanted,
        };
        for (n, at) in self.bits.clone().rev().enumerate() {
            bits::set(bytes, at, (new >> n) & 1 == 1);
        }
        Reply::count(if matches!(action, Action::Set(..)) { old } else { self.get(bytes) })
    }
}
