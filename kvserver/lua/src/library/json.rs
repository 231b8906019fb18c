//! The library `cjson`: its options, and `cjson.encode`.
//!
//! The encoder and the decoder are written by hand. Lua's strings are arbitrary bytes, whereas JSON crates require
//! UTF-8.

use std::ops::RangeInclusive;

use super::json_decode::{BACKSPACE, FORM_FEED, decode};
use super::string::append;
use super::table::summarize_keys;
use crate::context::{JSON_DEPTH_MAX, JsonSettings, Switch};
use crate::number::{self, LUA_DIGITS, PRINT_STEPS};
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("decode", decode),
    ("decode_invalid_numbers", |lua| switch(lua, |json| &mut json.decode_invalid_numbers)),
    ("decode_max_depth", |lua| integer(lua, 1, 1..=i32::MAX, |json| &mut json.decode_max_depth)),
    ("encode", encode),
    ("encode_invalid_numbers", |lua| switch(lua, |json| &mut json.encode_invalid_numbers)),
    ("encode_keep_buffer", |lua| switch(lua, |json| &mut json.encode_keep_buffer)),
    ("encode_max_depth", |lua| integer(lua, 1, 1..=i32::MAX, |json| &mut json.encode_max_depth)),
    ("encode_number_precision", |lua| {
        integer(lua, 1, 1..=LUA_DIGITS, |json| &mut json.encode_number_precision)
    }),
    ("encode_sparse_array", encode_sparse_array),
];

/// Selects one option of the settings.
type Field<T> = fn(&mut JsonSettings) -> &mut T;

/// Sets an option to `new`, if that is given, and returns the option's value.
fn option<T: Copy>(lua: &Stack<'_>, field: Field<T>, new: Option<T>) -> T {
    let mut settings = lua.settings().get();
    let value = new.unwrap_or(*field(&mut settings.json));
    *field(&mut settings.json) = value;
    lua.settings().set(settings);
    value
}

/// Sets an on/off option to the first argument, unless that is nil. Returns the option's value to
/// the script.
fn switch(lua: &Stack<'_>, field: Field<Switch>) -> Result<Return> {
    let new = match lua.item(1) {
        Item::Nil => None,
        Item::Boolean(true) | Item::String(b"on") => Some(Switch::On),
        Item::Boolean(false) | Item::String(b"off") => Some(Switch::Off),
        Item::String(b"null") => Some(Switch::Null),
        _ => return bad_argument(1, "invalid option"),
    };
    lua.return_one(match option(lua, field, new) {
        Switch::Null => Item::String(b"null"),
        value => Item::Boolean(value == Switch::On),
    })
}

/// Sets an integer option to the argument `at`, unless that is nil. Returns the option's value to
/// the script.
fn integer(
    lua: &Stack<'_>,
    at: i32,
    allowed: RangeInclusive<i32>,
    field: Field<i32>,
) -> Result<Return> {
    let current = option(lua, field, None);
    let new = lua.integer_or(at, current.into())? as i32;
    if !allowed.contains(&new) {
        let (min, max) = allowed.into_inner();
        return bad_argument(at, format!("expected integer between {min} and {max}"));
    }

    option(lua, field, Some(new));
    lua.return_one(Item::Number(new.into()))
}

/// `cjson.encode_sparse_array([convert [, ratio [, safe]]])`: returns all three options.
fn encode_sparse_array(lua: &mut Stack<'_>) -> Result<Return> {
    lua.resize(3);
    switch(lua, |json| &mut json.sparse_convert)?;
    integer(lua, 2, 0..=i32::MAX, |json| &mut json.sparse_ratio)?;
    integer(lua, 3, 0..=i32::MAX, |json| &mut json.sparse_safe)?;
    Ok(Values(3))
}

/// `cjson.encode(value)`.
fn encode(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() != 1 {
        return bad_argument(1, "expected 1 argument");
    }

    let mut encoder = Encoder { out: Vec::new(), options: lua.settings().get().json };
    encoder.pop(lua, 0)?;
    lua.return_one(Item::String(&encoder.out))
}

fn cannot_serialise<T>(kind: &str, why: &str) -> Result<T> {
    fail(format!("Cannot serialise {kind}: {why}"))
}

struct Encoder {
    out: Vec<u8>,
    options: JsonSettings,
}

impl Encoder {
    /// Pops and encodes the top value, which lies inside `depth` tables.
    fn pop(&mut self, lua: &mut Stack<'_>, depth: i32) -> Result {
        if lua.item(-1) == Item::Table {
            self.table(lua, depth + 1)?;
        } else {
            self.scalar(lua, -1)?;
        }
        lua.pop(1);
        Ok(())
    }

    /// Encodes the value at `at`, which is not a table.
    fn scalar(&mut self, lua: &Stack<'_>, at: i32) -> Result {
        let text = match lua.item(at) {
            Item::String(text) => return self.string(lua, text),
            Item::Nil | Item::Null => "null",
            Item::Boolean(true) => "true",
            Item::Boolean(false) => "false",
            Item::Number(number) => match self.options.encode_invalid_numbers {
                Switch::Off if !number.is_finite() => {
                    return cannot_serialise("number", "must not be NaN or Inf");
                }
                Switch::Null if !number.is_finite() => "null",
                _ => {
                    lua.spend(PRINT_STEPS)?;
                    &number::print(number, self.options.encode_number_precision)
                }
            },
            _ => return cannot_serialise(lua.type_name(at), "type not supported"),
        };
        append(lua, &mut self.out, text.as_bytes())
    }

    /// Writes `text` in quotes, with escapes.
    fn string(&mut self, lua: &Stack<'_>, mut text: &[u8]) -> Result {
        self.out.push(b'"');
        let is_special = |byte: &u8| byte.is_ascii_control() || matches!(byte, b'"' | b'\\' | b'/');
        while let Some(at) = text.iter().position(is_special) {
            append(lua, &mut self.out, &text[..at])?;
            let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
            let escape: &[u8] = match text[at] {
                BACKSPACE => b"\\b",
                b'\t' => b"\\t",
                b'\n' => b"\\n",
                FORM_FEED => b"\\f",
                b'\r' => b"\\r",
                byte if byte.is_ascii_control() => {
                    &[b'\\', b'u', b'0', b'0', hex(byte / 16), hex(byte % 16)]
                }
                byte => &[b'\\', byte],
            };
            append(lua, &mut self.out, escape)?;
            text = &text[at + 1..];
        }
        append(lua, &mut self.out, text)?;
        self.out.push(b'"');
        Ok(())
    }

    /// Encodes the table on top of the stack as an array or an object.
    fn table(&mut self, lua: &mut Stack<'_>, depth: i32) -> Result {
        if depth > self.options.encode_max_depth.min(JSON_DEPTH_MAX) {
            return fail(format!("Cannot serialise, excessive nesting ({depth})"));
        }

        let table = lua.len();
        if let Some(len) = self.array_len(lua)? {
            for index in 1..=len {
                self.out.push(if index == 1 { b'[' } else { b',' });
                lua.push_element(table, index)?;
                self.pop(lua, depth)?;
            }
            self.out.push(b']');
            return Ok(());
        }

        self.out.push(b'{');
        lua.push(Item::Nil)?;
        while lua.next(table)? {
            self.key(lua)?;
            self.pop(lua, depth)?;
            self.out.push(b',');
        }
        self.out.pop_if(|last| *last == b',');
        self.out.push(b'}');
        Ok(())
    }

    /// Writes the key that lies below the top value, and a colon. A number is put in quotes.
    fn key(&mut self, lua: &Stack<'_>) -> Result {
        match lua.item(-2) {
            Item::String(text) => self.string(lua, text)?,
            Item::Number(_) => {
                self.out.push(b'"');
                self.scalar(lua, -2)?;
                self.out.push(b'"');
            }
            _ => {
                return cannot_serialise(lua.type_name(-2), "table key must be a number or string");
            }
        }
        self.out.push(b':');
        Ok(())
    }

    /// The length of the array for the table on top of the stack, or `None` if the table is encoded
    /// as an object. An empty table is an object.
    fn array_len(&self, lua: &mut Stack<'_>) -> Result<Option<i64>> {
        let keys = summarize_keys(lua)?;
        let Some(len @ 1..) = keys.largest_index else { return Ok(None) };

        // In Redis, a key above `i32::MAX`, such as a timestamp in milliseconds, makes the table an
        // object.
        if len > i32::MAX.into() && lua.rules().follows_redis_in_edge_cases {
            return Ok(None);
        }

        let ratio = i64::from(self.options.sparse_ratio);
        let safe_len = i64::from(self.options.sparse_safe);
        let is_too_sparse = ratio > 0 && len > keys.count * ratio && len > safe_len;
        if !is_too_sparse {
            return Ok(Some(len));
        }
        if self.options.sparse_convert == Switch::Off {
            return cannot_serialise("table", "excessively sparse array");
        }
        Ok(None)
    }
}
