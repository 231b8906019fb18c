//! The library `cjson`: its options, and encoding. Strings are bytes and need not be UTF-8, which no crate for JSON allows.

use super::json_decode::decode;
use super::string::append;
use crate::context::{JSON_DEPTH_MAX, JsonSettings, Switch};
use crate::number::{self, PRINT_STEPS};
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("decode", decode),
    ("decode_invalid_numbers", |lua| switch(lua, |json| &mut json.decode_invalid_numbers)),
    ("decode_max_depth", |lua| limit(lua, 1, (1, i32::MAX), |json| &mut json.decode_max_depth)),
    ("encode", encode),
    ("encode_invalid_numbers", |lua| switch(lua, |json| &mut json.encode_invalid_numbers)),
    ("encode_keep_buffer", |lua| switch(lua, |json| &mut json.encode_keep_buffer)),
    ("encode_max_depth", |lua| limit(lua, 1, (1, i32::MAX), |json| &mut json.encode_max_depth)),
    ("encode_number_precision", |lua| {
        limit(lua, 1, (1, 14), |json| &mut json.encode_number_precision)
    }),
    ("encode_sparse_array", encode_sparse_array),
];

type Field<T> = fn(&mut JsonSettings) -> &mut T;

/// Sets an option if there is a `new` value, and returns the option.
fn option<T: Copy>(lua: &Stack<'_>, field: Field<T>, new: Option<T>) -> T {
    let mut settings = lua.settings().get();
    let value = new.unwrap_or(*field(&mut settings.json));
    *field(&mut settings.json) = value;
    lua.settings().set(settings);
    value
}

fn switch(lua: &Stack<'_>, field: Field<Switch>) -> Result<Return> {
    let new = match lua.item(1) {
        Item::Nil => None,
        Item::Boolean(true) | Item::String(b"on") => Some(Switch::On),
        Item::Boolean(false) | Item::String(b"off") => Some(Switch::Off),
        Item::String(b"null") => Some(Switch::Null),
        _ => return bad_argument(1, "invalid option"),
    };
    lua.result(match option(lua, field, new) {
        Switch::Null => Item::String(b"null"),
        value => Item::Boolean(value == Switch::On),
    })
}

fn limit(lua: &Stack<'_>, at: i32, (min, max): (i32, i32), field: Field<i32>) -> Result<Return> {
    let new = lua.integer_or(at, option(lua, field, None).into())? as i32;
    if !(min..=max).contains(&new) {
        return bad_argument(at, format!("expected integer between {min} and {max}"));
    }
    lua.result(Item::Number(option(lua, field, Some(new)).into()))
}

fn encode_sparse_array(lua: &mut Stack<'_>) -> Result<Return> {
    lua.resize(3);
    switch(lua, |json| &mut json.sparse_convert)?;
    limit(lua, 2, (0, i32::MAX), |json| &mut json.sparse_ratio)?;
    limit(lua, 3, (0, i32::MAX), |json| &mut json.sparse_safe).map(|_| Values(3))
}

fn encode(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() != 1 {
        return bad_argument(1, "expected 1 argument");
    }
    let mut encoder = Encoder { out: Vec::new(), options: lua.settings().get().json };
    encoder.pop(lua, 0)?;
    lua.result(Item::String(&encoder.out))
}

fn refuse<T>(kind: &str, why: &str) -> Result<T> {
    fail(format!("Cannot serialise {kind}: {why}"))
}

struct Encoder {
    out: Vec<u8>,
    options: JsonSettings,
}

impl Encoder {
    fn pop(&mut self, lua: &mut Stack<'_>, depth: i32) -> Result {
        if lua.item(-1) == Item::Table {
            self.table(lua, depth + 1)?;
        } else {
            self.scalar(lua, -1)?;
        }
        lua.pop(1);
        Ok(())
    }

    fn scalar(&mut self, lua: &Stack<'_>, at: i32) -> Result {
        let text = match lua.item(at) {
            Item::String(text) => return self.string(lua, text),
            Item::Nil | Item::Null => "null",
            Item::Boolean(true) => "true",
            Item::Boolean(false) => "false",
            Item::Number(number) => match self.options.encode_invalid_numbers {
                Switch::Off if !number.is_finite() => {
                    return refuse("number", "must not be NaN or Inf");
                }
                Switch::Null if !number.is_finite() => "null",
                _ => {
                    lua.spend(PRINT_STEPS)?;
                    &number::print(number, self.options.encode_number_precision)
                }
            },
            _ => return refuse(lua.type_name(at), "type not supported"),
        };
        append(lua, &mut self.out, text.as_bytes())
    }

    fn string(&mut self, lua: &Stack<'_>, mut text: &[u8]) -> Result {
        self.out.push(b'"');
        let is_special = |byte: &u8| byte.is_ascii_control() || matches!(byte, b'"' | b'\\' | b'/');
        while let Some(at) = text.iter().position(is_special) {
            append(lua, &mut self.out, &text[..at])?;
            let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
            let escape: &[u8] = match text[at] {
                8 => b"\\b",
                b'\t' => b"\\t",
                b'\n' => b"\\n",
                12 => b"\\f",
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

    fn table(&mut self, lua: &mut Stack<'_>, depth: i32) -> Result {
        let table = lua.len();
        if let Some(len) = self.array_len(lua, depth)? {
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

    fn key(&mut self, lua: &Stack<'_>) -> Result {
        let quote = match lua.item(-2) {
            Item::String(_) => None,
            Item::Number(_) => Some(b'"'),
            _ => return refuse(lua.type_name(-2), "table key must be a number or string"),
        };
        self.out.extend(quote);
        self.scalar(lua, -2)?;
        self.out.extend(quote.into_iter().chain([b':']));
        Ok(())
    }

    /// The length of the table on top, if it is written as an array.
    fn array_len(&self, lua: &mut Stack<'_>, depth: i32) -> Result<Option<i64>> {
        let JsonSettings { encode_max_depth, sparse_convert, sparse_ratio, sparse_safe, .. } =
            self.options;
        if depth > encode_max_depth.min(JSON_DEPTH_MAX) {
            return fail(format!("Cannot serialise, excessive nesting ({depth})"));
        }
        let (count, Some(len @ 1..)) = super::table::survey(lua)? else { return Ok(None) };
        let is_sparse =
            sparse_ratio > 0 && len > (count * i64::from(sparse_ratio)).max(sparse_safe.into());
        if is_sparse && sparse_convert == Switch::Off {
            return refuse("table", "excessively sparse array");
        }
        Ok((!is_sparse).then_some(len))
    }
}
