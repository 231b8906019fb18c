//! The library `string`.

use std::ops::Range;

use super::base::{charge_scan, charge_scan_of};
use super::pattern::{Capture, Matcher};
use crate::number::PRINT_STEPS;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::meter::BYTES_SCANNED_PER_STEP;
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

/// The cost of building a new string, in addition to the cost of its bytes.
const NEW_STRING_STEPS: usize = 4;

/// The speed of a search for a plain substring.
const BYTES_SEARCHED_PER_STEP: usize = 4 * BYTES_SCANNED_PER_STEP;

/// A pattern without any of these bytes matches only itself.
const PATTERN_SPECIALS: &[u8] = b"^$*+?.([%-";

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("byte", charge_slice),
    ("char", charge_scan),
    ("dump", |lua| lua.charge_code_scan().map(|()| Return::Builtin)),
    ("find", find),
    ("format", format),
    ("gfind", gmatch),
    ("gmatch", gmatch),
    ("gsub", gsub),
    ("len", charge_slice),
    ("lower", |lua| transform(lua, <[u8]>::make_ascii_lowercase)),
    ("match", first_match),
    ("rep", rep),
    ("reverse", |lua| transform(lua, <[u8]>::reverse)),
    ("sub", sub),
    ("upper", |lua| transform(lua, <[u8]>::make_ascii_uppercase)),
];

/// Charges for a built-in function such as `string.byte`, which reads only as much of its string as it returns. The
/// results are charged after the call. So this charge covers only the two position arguments, which may be strings that
/// Lua has to parse as numbers.
fn charge_slice(lua: &mut Stack<'_>) -> Result<Return> {
    lua.string(1)?;
    charge_scan_of(lua, 2..=3)
}

/// Charges for the built-in `string.sub(text, first [, last])`. Also ensures that Lua's heap has space for the result.
fn sub(lua: &mut Stack<'_>) -> Result<Return> {
    charge_slice(lua)?;
    let len = lua.string(1)?.len() as f64;
    let position = |at, default| match lua.item(at) {
        Item::Number(position) if position < 0.0 => (len + position + 1.0).clamp(0.0, f64::MAX),
        Item::Number(position) if position < len => position,
        Item::Number(_) => len,
        _ => default,
    };
    lua.make_room((position(3, len) - position(2, 0.0)) as usize).map(|()| Return::Builtin)
}

/// Charges for the built-in `string.format(template, ...)`.
fn format(lua: &mut Stack<'_>) -> Result<Return> {
    /// `%q` writes up to four bytes for one.
    const EXPANSION_MAX: usize = 4;
    /// `%f` writes every digit of a number above this, and there may be hundreds.
    const HUGE_NUMBER: f64 = 1e30;
    const HUGE_NUMBER_STEPS: usize = 20 * PRINT_STEPS;

    let mut result_bytes_max = 0;
    for at in 1..=lua.len() {
        if let Item::String(text) = lua.item(at) {
            result_bytes_max += EXPANSION_MAX * text.len();
        }
        let is_huge = at > 1 && lua.number(at).is_ok_and(|number| number.abs() > HUGE_NUMBER);
        lua.spend(if is_huge { HUGE_NUMBER_STEPS } else { PRINT_STEPS })?;
    }

    lua.meter().check_memory(result_bytes_max)?;

    // Ensure that the heap has space for the intermediate strings too. Lua builds the result in rounds, each of which
    // concatenates pieces of similar length and leaves the old pieces as garbage. `%q` produces many pieces, and so
    // needs more rounds.
    let has_quotes = matches!(lua.item(1), Item::String(template) if memchr::memmem::find(template, b"%q").is_some());
    let rounds = if has_quotes && lua.len() > 1 { 8 } else { lua.len().max(1).ilog2() as usize };
    lua.make_room(result_bytes_max / EXPANSION_MAX * (2 + rounds))?;
    charge_scan(lua)
}

/// Returns a copy of the first argument with `change` applied to it.
fn transform(lua: &Stack<'_>, change: fn(&mut [u8])) -> Result<Return> {
    let mut text = lua.string(1)?.to_vec();
    lua.spend(NEW_STRING_STEPS + text.len() / BYTES_SCANNED_PER_STEP)?;
    change(&mut text);
    lua.return_one(Item::String(&text))
}

/// `string.rep(text, count)`.
fn rep(lua: &mut Stack<'_>) -> Result<Return> {
    let text = lua.string(1)?;
    let count = lua.integer(2)?.max(0) as usize;
    let result_bytes = text.len() * count;
    lua.check_buffer(result_bytes)?;
    lua.spend(NEW_STRING_STEPS + build_steps(lua, result_bytes))?;
    lua.return_one(Item::String(&text.repeat(count)))
}

/// The cost in steps of assembling a string of `bytes` bytes from pieces. It is charged as if each byte were copied
/// four times.
pub(super) fn build_steps(lua: &Stack<'_>, bytes: usize) -> usize {
    4 * bytes / lua.rules().costs.bytes_joined_per_step
}

/// The offset in `text` at which a search begins. The third argument gives it as a position that
/// counts from 1, or backwards from -1.
fn start_offset(lua: &Stack<'_>, text: &[u8]) -> Result<usize> {
    let position = lua.integer_or(3, 1)?;
    let len = text.len() as i64;
    let offset = if position < 0 { len + position } else { position - 1 };
    Ok(offset.clamp(0, len) as usize)
}

/// Returns the pattern without its leading `^`, and whether it had one.
fn split_anchor(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

/// The capture number `index`, counted from 0. If the pattern has no captures, the `whole` match
/// counts as the first.
fn capture<'a>(matcher: &Matcher<'a>, whole: &Range<usize>, index: usize) -> Result<Item<'a>> {
    match matcher.captures.get(index) {
        Some(&Capture::Text(start, end)) => Ok(Item::String(&matcher.text[start..end])),
        Some(Capture::Position(at)) => Ok(Item::Number((at + 1) as f64)),
        Some(Capture::Open(_)) => fail("unfinished capture"),
        None if index == 0 => Ok(Item::String(&matcher.text[whole.clone()])),
        None => fail("invalid capture index"),
    }
}

/// Pushes all captures of a match, and returns their number.
fn push_captures(lua: &Stack<'_>, matcher: &Matcher<'_>, whole: &Range<usize>) -> Result<i32> {
    let count = matcher.captures.len().max(1);
    (0..count).try_for_each(|index| lua.push(capture(matcher, whole, index)?))?;
    Ok(count as i32)
}

/// `string.find(text, pattern [, start [, plain]])`: returns the first and last position of the
/// match, followed by its captures.
fn find(lua: &mut Stack<'_>) -> Result<Return> {
    let text = lua.string(1)?;
    let pattern = lua.string(2)?;
    let from = start_offset(lua, text)?;
    lua.spend(pattern.len())?;

    let mut matcher = Matcher::new(text, lua.meter());
    let is_plain = lua.is_true(4) || !pattern.iter().any(|byte| PATTERN_SPECIALS.contains(byte));
    let found = if is_plain {
        let skipped = memchr::memmem::find(&text[from..], pattern);
        lua.spend(skipped.unwrap_or(text.len() - from) / BYTES_SEARCHED_PER_STEP)?;
        skipped.map(|skipped| from + skipped..from + skipped + pattern.len())
    } else {
        let (pattern, is_anchored) = split_anchor(pattern);
        matcher.find(pattern, from, is_anchored)?
    };
    let Some(whole) = found else { return lua.return_one(Item::Nil) };

    lua.push(Item::Number((whole.start + 1) as f64))?;
    lua.push(Item::Number(whole.end as f64))?;
    if matcher.captures.is_empty() {
        return Ok(Values(2));
    }
    Ok(Values(2 + push_captures(lua, &matcher, &whole)?))
}

/// `string.match(text, pattern [, start])`.
fn first_match(lua: &mut Stack<'_>) -> Result<Return> {
    let text = lua.string(1)?;
    let (pattern, is_anchored) = split_anchor(lua.string(2)?);
    let from = start_offset(lua, text)?;

    let mut matcher = Matcher::new(text, lua.meter());
    match matcher.find(pattern, from, is_anchored)? {
        Some(whole) => push_captures(lua, &matcher, &whole).map(Values),
        None => lua.return_one(Item::Nil),
    }
}

/// `string.gmatch(text, pattern)`: returns an iterator with three upvalues. They are the text, the
/// pattern, and a table whose only element is the offset of the next search.
fn gmatch(lua: &mut Stack<'_>) -> Result<Return> {
    lua.string(1)?;
    lua.string(2)?;
    lua.resize(2);
    lua.push(Item::Table)?;
    lua.push_function(next_match, 3).map(|()| Values(1))
}

/// The iterator of [`gmatch`].
fn next_match(lua: &mut Stack<'_>) -> Result<Return> {
    // Indexes into the stack.
    const TEXT: i32 = 1;
    const PATTERN: i32 = 2;
    const CURSOR: i32 = 3;
    const OFFSET: i32 = 4;

    lua.resize(0);
    (0..3).try_for_each(|number| lua.push_upvalue(number))?;
    lua.push_element(CURSOR, 1)?;

    let mut matcher = Matcher::new(lua.string(TEXT)?, lua.meter());
    let pattern = lua.string(PATTERN)?;
    let from = lua.integer_or(OFFSET, 0)? as usize;
    let Some(whole) = matcher.find(pattern, from, false)? else {
        return Ok(Values(0));
    };

    let count = push_captures(lua, &matcher, &whole)?;
    lua.push(Item::Number(offset_after(&whole) as f64))?;
    lua.set_element(CURSOR, 1)?;
    Ok(Values(count))
}

/// The offset at which the search for the next match begins. It moves on after an empty match too.
fn offset_after(whole: &Range<usize>) -> usize {
    whole.end.max(whole.start + 1)
}

/// `string.gsub(text, pattern, replacement [, count_max])`: returns the new text and the number of
/// matches.
fn gsub(lua: &mut Stack<'_>) -> Result<Return> {
    const BASE_STEPS: usize = 10;

    // Text and pattern are copied, because calling a replacement function borrows the stack
    // mutably.
    let (text, pattern) = (lua.string(1)?, lua.string(2)?);
    lua.spend(BASE_STEPS + (text.len() + pattern.len()) / BYTES_SCANNED_PER_STEP)?;
    let _copies = lua.hold(text.len() + pattern.len())?;
    let (text, pattern) = (text.to_vec(), pattern.to_vec());

    let (pattern, is_anchored) = split_anchor(&pattern);
    let mut count_max = lua.integer_or(4, i64::MAX)?;
    if is_anchored {
        count_max = count_max.min(1);
    }
    lua.resize(3);
    let has_function = push_replacement_function(lua)?;

    let mut matcher = Matcher::new(&text, lua.meter());
    let mut out = Vec::new();
    let mut count = 0;
    let mut copied_until = 0;
    let mut from = 0;
    while count < count_max
        && let Some(whole) = matcher.find(pattern, from, is_anchored)?
    {
        append(lua, &mut out, &text[copied_until..whole.start])?;
        if has_function {
            call_replacement(lua, &matcher, &whole, &mut out)?;
        } else {
            expand_template(lua, &matcher, &whole, &mut out)?;
        }
        count += 1;
        copied_until = whole.end;
        from = offset_after(&whole);
    }
    append(lua, &mut out, &text[copied_until..])?;

    lua.push(Item::String(&out))?;
    lua.push(Item::Number(count as f64))?;
    Ok(Values(2))
}

/// If the replacement of [`gsub`] is a function or a table, pushes a function that maps captures to
/// their replacement, and returns true. Returns false if the replacement is a template string.
fn push_replacement_function(lua: &mut Stack<'_>) -> Result<bool> {
    match lua.item(3) {
        Item::String(_) | Item::Number(_) => return Ok(false),
        Item::Function => lua.push_copy(3)?,
        Item::Table => {
            // The lookup is Lua code, because the table may have an `__index` metamethod.
            lua.compile(b"local t = ... return function(key) return t[key] end", b"=gsub")?;
            lua.push_copy(3)?;
            lua.call(1, Some(1))?;
        }
        _ => return bad_argument(3, "string/function/table expected"),
    }
    Ok(true)
}

/// Prepares `out`, a string that is being built outside Lua's heap, for `bytes` more bytes. Fails if it would then
/// exceed the script's memory limit.
pub(super) fn grow(lua: &Stack<'_>, out: &mut Vec<u8>, bytes: usize) -> Result {
    /// The most spare capacity that a large buffer gets. By default a `Vec` would double its capacity, and the unused
    /// half would count against `ulimit -d`.
    const SPARE_BYTES_MAX: usize = 4 << 20;

    let len = out.len() + bytes;
    lua.check_buffer(len)?;
    if len > SPARE_BYTES_MAX && len + SPARE_BYTES_MAX / 2 > out.capacity() {
        out.reserve_exact(bytes + SPARE_BYTES_MAX);
    }
    Ok(())
}

/// Appends `piece` to a string that is being built outside Lua's heap.
pub(super) fn append(lua: &Stack<'_>, out: &mut Vec<u8>, piece: &[u8]) -> Result {
    grow(lua, out, piece.len())?;
    lua.spend(1 + piece.len() / BYTES_SCANNED_PER_STEP)?;
    out.extend_from_slice(piece);
    Ok(())
}

/// Appends the template of [`gsub`], with `%0` replaced by the match and `%1` to `%9` by captures.
fn expand_template(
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

/// Calls the function on top of the stack with the captures, and appends its result. A result of
/// nil or false keeps the match as it is.
fn call_replacement(
    lua: &mut Stack<'_>,
    matcher: &Matcher<'_>,
    whole: &Range<usize>,
    out: &mut Vec<u8>,
) -> Result {
    lua.push_copy(-1)?;
    let captures = push_captures(lua, matcher, whole)?;
    lua.hold(out.len()).and_then(|_result_so_far| lua.call(captures, Some(1)))?;

    match lua.item(-1) {
        Item::Nil | Item::Boolean(false) => append(lua, out, &matcher.text[whole.clone()])?,
        Item::String(_) | Item::Number(_) => append(lua, out, lua.string(-1)?)?,
        _ => return fail(format!("invalid replacement value (a {})", lua.type_name(-1))),
    }
    lua.pop(1);
    Ok(())
}
