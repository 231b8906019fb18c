//! The library `string`.

use std::ops::Range;

use super::base::{scans, scans_only};
use super::pattern::{Capture, Matcher};
use crate::number::PRINT_STEPS;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::meter::{COPIED_PER_STEP, SCANNED_PER_STEP};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("byte", slices),
    ("char", scans),
    ("dump", |lua| lua.charge_code().map(|()| Return::Builtin)),
    ("find", find),
    ("format", format),
    ("gfind", gmatch),
    ("gmatch", gmatch),
    ("gsub", gsub),
    ("len", slices),
    ("lower", |lua| transform(lua, <[u8]>::make_ascii_lowercase)),
    ("match", first_match),
    ("rep", rep),
    ("reverse", |lua| transform(lua, <[u8]>::reverse)),
    ("sub", slices),
    ("upper", |lua| transform(lua, <[u8]>::make_ascii_uppercase)),
];

/// A function of Lua's that reads no more of its string than it returns.
fn slices(lua: &mut Stack<'_>) -> Result<Return> {
    lua.string(1)?;
    scans_only(lua, 2..=3)
}

fn format(lua: &mut Stack<'_>) -> Result<Return> {
    // `%q` writes up to four bytes for one.
    let mut bytes = 0;
    for at in 1..=lua.len() {
        if let Item::String(text) = lua.item(at) {
            bytes += 4 * text.len();
        }
        let has_many_digits = at > 1 && lua.number(at).is_ok_and(|number| number.abs() > 1e30);
        lua.spend(PRINT_STEPS * if has_many_digits { 20 } else { 1 })?;
    }
    lua.meter().fit(bytes)?;
    scans(lua)
}

fn transform(lua: &Stack<'_>, change: fn(&mut [u8])) -> Result<Return> {
    let mut text = lua.string(1)?.to_vec();
    lua.spend(4 + text.len() / SCANNED_PER_STEP)?;
    change(&mut text);
    lua.result(Item::String(&text))
}

fn rep(lua: &mut Stack<'_>) -> Result<Return> {
    let (text, count) = (lua.string(1)?, lua.integer(2)?.max(0) as usize);
    lua.meter().fit(text.len() * count)?;
    lua.spend(4 + 4 * text.len() * count / COPIED_PER_STEP)?;
    lua.result(Item::String(&text.repeat(count)))
}

/// The offset at which the third argument begins a search.
fn start(lua: &Stack<'_>, text: &[u8]) -> Result<usize> {
    let (position, len) = (lua.integer_or(3, 1)?, text.len() as i64);
    Ok(if position < 0 { len + position } else { position - 1 }.clamp(0, len) as usize)
}

fn split_anchor(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

/// A pattern without captures has the whole match as its first.
fn capture<'a>(matcher: &Matcher<'a>, whole: &Range<usize>, index: usize) -> Result<Item<'a>> {
    match matcher.captures.get(index) {
        Some(&Capture::Text(start, end)) => Ok(Item::String(&matcher.text[start..end])),
        Some(Capture::Position(at)) => Ok(Item::Number((at + 1) as f64)),
        Some(Capture::Open(_)) => fail("unfinished capture"),
        None if index == 0 => Ok(Item::String(&matcher.text[whole.clone()])),
        None => fail("invalid capture index"),
    }
}

fn push_captures(lua: &Stack<'_>, matcher: &Matcher<'_>, whole: &Range<usize>) -> Result<i32> {
    let count = matcher.captures.len().max(1);
    (0..count).try_for_each(|index| lua.push(capture(matcher, whole, index)?))?;
    Ok(count as i32)
}

fn find(lua: &mut Stack<'_>) -> Result<Return> {
    let (text, pattern) = (lua.string(1)?, lua.string(2)?);
    let (from, mut matcher) = (start(lua, text)?, Matcher::new(text, lua.meter()));
    lua.spend(pattern.len())?;
    let found = if lua.is_true(4) || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let skipped = memchr::memmem::find(&text[from..], pattern);
        lua.spend(skipped.unwrap_or(text.len() - from) / (4 * SCANNED_PER_STEP))?;
        skipped.map(|skipped| from + skipped..from + skipped + pattern.len())
    } else {
        let (pattern, is_anchored) = split_anchor(pattern);
        matcher.find(pattern, from, is_anchored)?
    };
    let Some(whole) = found else { return lua.result(Item::Nil) };
    lua.push(Item::Number((whole.start + 1) as f64))?;
    lua.push(Item::Number(whole.end as f64))?;
    Ok(Values(
        2 + if matcher.captures.is_empty() { 0 } else { push_captures(lua, &matcher, &whole)? },
    ))
}

fn first_match(lua: &mut Stack<'_>) -> Result<Return> {
    let mut matcher = Matcher::new(lua.string(1)?, lua.meter());
    let (pattern, is_anchored) = split_anchor(lua.string(2)?);
    match matcher.find(pattern, start(lua, matcher.text)?, is_anchored)? {
        Some(whole) => push_captures(lua, &matcher, &whole).map(Values),
        None => lua.result(Item::Nil),
    }
}

/// The iterator keeps the text, the pattern, and a table with the offset of the next search.
fn gmatch(lua: &mut Stack<'_>) -> Result<Return> {
    lua.string(1)?;
    lua.string(2)?;
    lua.resize(2);
    lua.push(Item::Table)?;
    lua.push_function(next_match, 3).map(|()| Values(1))
}

fn next_match(lua: &mut Stack<'_>) -> Result<Return> {
    lua.resize(0);
    (0..3).try_for_each(|number| lua.push_upvalue(number))?;
    lua.push_element(3, 1)?;
    let mut matcher = Matcher::new(lua.string(1)?, lua.meter());
    let Some(whole) = matcher.find(lua.string(2)?, lua.integer_or(4, 0)? as usize, false)? else {
        return Ok(Values(0));
    };
    let count = push_captures(lua, &matcher, &whole)?;
    lua.push(Item::Number(whole.end.max(whole.start + 1) as f64))?;
    lua.set_element(3, 1).map(|()| Values(count))
}

fn gsub(lua: &mut Stack<'_>) -> Result<Return> {
    let (text, pattern) = (lua.string(1)?.to_vec(), lua.string(2)?.to_vec());
    lua.spend(10 + (text.len() + pattern.len()) / SCANNED_PER_STEP)?;
    let (pattern, is_anchored) = split_anchor(&pattern);
    let count_max = lua.integer_or(4, i64::MAX)?.min(if is_anchored { 1 } else { i64::MAX });
    lua.resize(3);
    match lua.item(3) {
        Item::String(_) | Item::Number(_) => {}
        Item::Function => lua.push_copy(3)?,
        Item::Table => {
            // Lua code, since the table may have `__index`.
            lua.compile(b"local t = ... return function(key) return t[key] end", b"=gsub")?;
            lua.push_copy(3)?;
            lua.call(1, Some(1))?;
        }
        _ => return bad_argument(3, "string/function/table expected"),
    }
    let mut matcher = Matcher::new(&text, lua.meter());
    let (mut out, mut count, mut copied, mut from) = (Vec::new(), 0, 0, 0);
    while count < count_max
        && let Some(whole) = matcher.find(pattern, from, is_anchored)?
    {
        append(lua, &mut out, &text[copied..whole.start])?;
        if lua.len() == 3 {
            expand(lua, &matcher, &whole, &mut out)?;
        } else {
            call_replacement(lua, &matcher, &whole, &mut out)?;
        }
        (count, copied, from) = (count + 1, whole.end, whole.end.max(whole.start + 1));
    }
    append(lua, &mut out, &text[copied..])?;
    lua.push(Item::String(&out))?;
    lua.push(Item::Number(count as f64)).map(|()| Values(2))
}

/// Adds to a string that is built outside Lua's heap. The price bounds what nested calls can hold together.
pub(super) fn append(lua: &Stack<'_>, out: &mut Vec<u8>, piece: &[u8]) -> Result {
    lua.meter().fit(out.len() + piece.len())?;
    lua.spend(1 + piece.len() / SCANNED_PER_STEP)?;
    out.extend_from_slice(piece);
    Ok(())
}

/// Appends the third argument, with captures in the place of `%0` to `%9`.
fn expand(
    lua: &Stack<'_>,
    matcher: &Matcher<'_>,
    whole: &Range<usize>,
    out: &mut Vec<u8>,
) -> Result {
    let mut template = lua.string(3)?;
    while let Some(at) = memchr::memchr(b'%', template) {
        append(lua, out, &template[..at])?;
        match template.get(at + 1).copied().unwrap_or(0) {
            b'0' => append(lua, out, &matcher.text[whole.clone()])?,
            digit @ b'1'..=b'9' => match capture(matcher, whole, usize::from(digit - b'1'))? {
                Item::String(text) => append(lua, out, text)?,
                Item::Number(position) => append(lua, out, position.to_string().as_bytes())?,
                _ => unreachable!("a capture is a string or a position"),
            },
            other => out.push(other),
        }
        template = template.get(at + 2..).unwrap_or_default();
    }
    append(lua, out, template)
}

/// Appends what the function on top of the stack makes of the captures.
fn call_replacement(
    lua: &mut Stack<'_>,
    matcher: &Matcher<'_>,
    whole: &Range<usize>,
    out: &mut Vec<u8>,
) -> Result {
    lua.push_copy(-1)?;
    lua.call(push_captures(lua, matcher, whole)?, Some(1))?;
    match lua.item(-1) {
        Item::Nil | Item::Boolean(false) => append(lua, out, &matcher.text[whole.clone()])?,
        Item::String(_) | Item::Number(_) => append(lua, out, lua.string(-1)?)?,
        _ => return fail(format!("invalid replacement value (a {})", lua.type_name(-1))),
    }
    lua.pop(1);
    Ok(())
}
