//! The library `table`.

use super::string::{build_steps, grow};
use crate::vm::calls::Return::{Builtin, Values};
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};
use crate::vm::tables::Toward;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("concat", concat),
    ("foreach", foreach),
    ("foreachi", foreachi),
    ("getn", |lua| lua.return_one(Item::Number(lua.length(1)? as f64))),
    ("insert", insert),
    ("maxn", maxn),
    ("remove", remove),
    ("sort", sort),
];

/// `table.concat(list [, separator [, first [, last]]])`.
fn concat(lua: &mut Stack<'_>) -> Result<Return> {
    let len = lua.length(1)?;
    let has_separator = lua.item(2) != Item::Nil;
    let first = lua.integer_or(3, 1)?;
    let last = lua.integer_or(4, len)?;

    let mut text = Vec::new();
    for index in first..=last {
        if !matches!(lua.push_element(1, index)?, Item::String(_) | Item::Number(_)) {
            let kind = lua.type_name(-1);
            return fail(format!("invalid value ({kind}) at index {index} in table for 'concat'"));
        }

        let separator = if has_separator && index < last { lua.string(2)? } else { b"" };
        for piece in [lua.string(-1)?, separator] {
            grow(lua, &mut text, piece.len())?;
            lua.spend(1 + build_steps(lua, piece.len()))?;
            text.extend_from_slice(piece);
        }
        lua.pop(1);
    }
    lua.return_one(Item::String(&text))
}

/// Performs one iteration of `table.foreach` or `table.foreachi`. It calls the visitor (the second argument) with the
/// key and the value that are on top of the stack, and pushes the visitor's result. Returns true if that result is not
/// nil, which ends the loop.
fn visit(lua: &mut Stack<'_>) -> Result<bool> {
    // Each push moves the top, so -3 is first the key and then the value.
    lua.push_copy(2)?;
    lua.push_copy(-3)?;
    lua.push_copy(-3)?;
    lua.call(2, Some(1))?;
    Ok(lua.item(-1) != Item::Nil)
}

/// `table.foreach(table, visitor)`.
fn foreach(lua: &mut Stack<'_>) -> Result<Return> {
    lua.resize(2);
    lua.push(Item::Nil)?;
    while lua.next(1)? {
        if visit(lua)? {
            return Ok(Values(1));
        }
        lua.pop(2);
    }
    Ok(Values(0))
}

/// `table.foreachi(list, visitor)`.
fn foreachi(lua: &mut Stack<'_>) -> Result<Return> {
    for index in 1..=lua.length(1)? {
        lua.resize(2);
        lua.push(Item::Number(index as f64))?;
        lua.push_element(1, index)?;
        if visit(lua)? {
            return Ok(Values(1));
        }
    }
    Ok(Values(0))
}

/// `table.insert(list, [position,] value)`.
fn insert(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    let len = lua.length(1)?;
    let position = match lua.len() {
        2 => len + 1,
        3 => lua.integer(2)?,
        _ => return fail("wrong number of arguments to 'insert'"),
    };

    for index in (position..=len).rev() {
        // Fast path: shift all remaining elements at once, if they are in the table's array part. The element at
        // `index + 1` has already been moved up, so the rotation may reuse its slot.
        if index < len && lua.rotate(1, position..=index + 1, Toward::End) {
            break;
        }
        lua.push_element(1, index)?;
        lua.set_element(1, index + 1)?;
    }
    lua.set_element(1, position).map(|()| Values(0))
}

/// `table.maxn(table)`: the largest positive number among the keys, or 0.
fn maxn(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_table(1)?;

    let mut largest = 0.0;
    lua.push(Item::Nil)?;
    while lua.next(1)? {
        lua.pop(1);
        if let Item::Number(key) = lua.item(-1)
            && key > largest
        {
            largest = key;
        }
    }
    lua.return_one(Item::Number(largest))
}

/// `table.remove(list [, position])`: returns the removed element.
fn remove(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    let len = lua.length(1)?;
    let position = lua.integer_or(2, len)?;
    if !(1..=len).contains(&position) {
        return Ok(Values(0));
    }

    lua.push_element(1, position)?;
    if lua.rotate(1, position..=len, Toward::Start) {
        lua.push(Item::Nil)?;
        return lua.set_element(1, len).map(|()| Values(1));
    }
    for index in position..=len {
        lua.push_element(1, index + 1)?;
        lua.set_element(1, index)?;
    }
    Ok(Values(1))
}

/// `table.sort(list [, comparator])`.
///
/// If there is no comparator, and the list has only numbers or only strings, it may be sorted in Rust (`sort_plain`).
/// All other lists are sorted by Lua's built-in function, so that equal elements end up in the same order as in Redis.
/// The built-in sort is not charged directly: the script pays for the instructions of each comparator call.
fn sort(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    let len = lua.length(1)?;
    if lua.item(2) == Item::Nil && lua.sort_plain(1, len)? {
        return Ok(Values(0));
    }

    // Reject a list with a nil element, unless the whole list is in the table's array part. Otherwise the sort could
    // store a new key and make Lua resize the table, and that work would not be charged.
    let may_have_holes = lua.is_in_array(1, len);
    for index in 1..=len {
        if lua.push_element(1, index)? == Item::Nil && !may_have_holes {
            return bad_argument(1, "the list has a hole");
        }
        lua.pop(1);
    }

    // Lua's default comparison is C code, which the instruction hook cannot charge. So supply an equivalent comparator
    // that is written in Lua.
    if lua.item(2) == Item::Nil {
        lua.resize(1);
        lua.compile(b"local a, b = ... return a < b", b"=sort")?;
    }
    Ok(Builtin)
}

/// The facts about a table's keys by which an encoder chooses between an array and a map.
pub(super) struct KeySummary {
    pub(super) count: i64,
    /// The largest key, if all keys are positive integers, and otherwise `None`. For an empty table it is `Some(0)`.
    pub(super) largest_index: Option<i64>,
}

/// Goes through the keys of the table on top of the stack.
pub(super) fn summarize_keys(lua: &mut Stack<'_>) -> Result<KeySummary> {
    let table = lua.len();
    let mut keys = KeySummary { count: 0, largest_index: Some(0) };
    lua.push(Item::Nil)?;
    while lua.next(table)? {
        lua.pop(1);
        keys.count += 1;
        keys.largest_index = match lua.item(-1) {
            Item::Number(key) if key >= 1.0 && key.fract() == 0.0 => {
                keys.largest_index.map(|largest| largest.max(key as i64))
            }
            _ => None,
        };
    }
    Ok(keys)
}
