//! The library `table`.

use crate::vm::calls::Return::{Builtin, Values};
use crate::vm::calls::{Native, Return};
use crate::vm::meter::COPIED_PER_STEP;
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("concat", concat),
    ("foreach", foreach),
    ("foreachi", foreachi),
    ("getn", |lua| lua.result(Item::Number(lua.length(1)? as f64))),
    ("insert", insert),
    ("maxn", maxn),
    ("remove", remove),
    ("sort", sort),
];

fn concat(lua: &mut Stack<'_>) -> Result<Return> {
    let len = lua.length(1)?;
    let has_separator = lua.item(2) != Item::Nil;
    let (first, last) = (lua.integer_or(3, 1)?, lua.integer_or(4, len)?);
    let mut text = Vec::new();
    for index in first..=last {
        if !matches!(lua.push_element(1, index)?, Item::String(_) | Item::Number(_)) {
            let kind = lua.type_name(-1);
            return fail(format!("invalid value ({kind}) at index {index} in table for 'concat'"));
        }
        let separator = if has_separator && index < last { lua.string(2)? } else { b"" };
        for piece in [lua.string(-1)?, separator] {
            lua.meter().fit(text.len() + piece.len())?;
            lua.spend(1 + 4 * piece.len() / COPIED_PER_STEP)?;
            text.extend_from_slice(piece);
        }
        lua.pop(1);
    }
    lua.result(Item::String(&text))
}

/// Calls the second argument with the key and the value on top. Returns whether it has left a result that ends the loop.
fn visit(lua: &mut Stack<'_>) -> Result<bool> {
    for at in [2, -3, -3] {
        lua.push_copy(at)?;
    }
    lua.call(2, Some(1))?;
    Ok(lua.item(-1) != Item::Nil)
}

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

fn insert(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    let len = lua.length(1)?;
    let position = match lua.len() {
        2 => len + 1,
        3 => lua.integer(2)?,
        _ => return fail("wrong number of arguments to 'insert'"),
    };
    for index in (position..=len).rev() {
        lua.push_element(1, index)?;
        lua.set_element(1, index + 1)?;
    }
    lua.set_element(1, position).map(|()| Values(0))
}

fn maxn(lua: &mut Stack<'_>) -> Result<Return> {
    let mut largest = 0.0;
    lua.check_table(1)?;
    lua.push(Item::Nil)?;
    while lua.next(1)? {
        lua.pop(1);
        if let Item::Number(key) = lua.item(-1)
            && key > largest
        {
            largest = key;
        }
    }
    lua.result(Item::Number(largest))
}

fn remove(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    let len = lua.length(1)?;
    let position = lua.integer_or(2, len)?;
    if !(1..=len).contains(&position) {
        return Ok(Values(0));
    }
    lua.push_element(1, position)?;
    for index in position..=len {
        lua.push_element(1, index + 1)?;
        lua.set_element(1, index)?;
    }
    Ok(Values(1))
}

/// Lua's own sort, so that equal elements end in the same order as in Redis. It pays through the function that compares.
fn sort(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    for index in 1..=lua.length(1)? {
        // Filling a hole can make Lua rebuild the table, which nothing would pay for.
        if lua.push_element(1, index)? == Item::Nil {
            return bad_argument(1, "the list has a hole");
        }
        lua.pop(1);
    }
    if lua.item(2) == Item::Nil {
        lua.resize(1);
        lua.compile(b"local a, b = ... return a < b", b"=sort")?;
    }
    Ok(Builtin)
}

/// The number of keys of the table on top, and the largest key if all keys are positive integers.
pub(super) fn survey(lua: &mut Stack<'_>) -> Result<(i64, Option<i64>)> {
    let (table, mut count, mut largest) = (lua.len(), 0, Some(0));
    lua.push(Item::Nil)?;
    while lua.next(table)? {
        lua.pop(1);
        count += 1;
        largest = match lua.item(-1) {
            Item::Number(key) if key >= 1.0 && key.fract() == 0.0 => {
                largest.map(|n: i64| n.max(key as i64))
            }
            _ => None,
        };
    }
    Ok((count, largest))
}
