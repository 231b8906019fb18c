//! Replies into Lua values and back, by Redis's rules.

use crate::context::Reply;
use crate::number::{self, PRINT_STEPS};
use crate::vm::meter::SCANNED_PER_STEP;
use crate::vm::stack::{Item, Result, Stack};

/// A reply nests no deeper; a table may contain itself.
const DEPTH_MAX: usize = 200;

/// What each value of a reply counts for besides its bytes.
const VALUE_BYTES: usize = 64;

/// `text` as one line of the protocol.
pub(crate) fn line(text: &[u8]) -> String {
    let end = memchr::memchr(0, text).unwrap_or(text.len());
    String::from_utf8_lossy(&text[..end]).replace(['\r', '\n'], " ")
}

/// Replaces the top value by a table that has it as the field `name`.
pub(crate) fn wrap(lua: &mut Stack<'_>, name: &str) -> Result {
    lua.push(Item::Table)?;
    lua.insert(-2);
    lua.set_field(-2, Item::String(name.as_bytes()))
}

fn push_wrapped(lua: &mut Stack<'_>, name: &str, item: Item<'_>) -> Result {
    lua.push(item)?;
    wrap(lua, name)
}

pub(crate) fn push_reply(lua: &mut Stack<'_>, reply: &Reply) -> Result {
    let is_resp3 = lua.settings().get().is_resp3;
    match reply {
        Reply::Null if is_resp3 => lua.push(Item::Nil),
        Reply::Boolean(value) if is_resp3 => lua.push(Item::Boolean(*value)),
        Reply::Double(text) if is_resp3 => {
            push_wrapped(lua, "double", Item::Number(text.parse().unwrap_or(f64::NAN)))
        }
        Reply::BigNumber(text) if is_resp3 => {
            push_wrapped(lua, "big_number", Item::String(text.as_bytes()))
        }
        Reply::Verbatim(format, text) if is_resp3 => {
            push_wrapped(lua, "string", Item::String(text))?;
            lua.push(Item::String(format))?;
            lua.set_field(-2, Item::String(b"format"))?;
            wrap(lua, "verbatim_string")
        }
        Reply::Set(items) if is_resp3 => {
            push_pairs(lua, "set", items.iter().map(|item| (item, &Reply::Boolean(true))))
        }
        Reply::Map(pairs) if is_resp3 => {
            push_pairs(lua, "map", pairs.iter().map(|(key, value)| (key, value)))
        }
        Reply::Null => lua.push(Item::Boolean(false)),
        Reply::Boolean(value) => lua.push(Item::Number(f64::from(*value))),
        Reply::Integer(number) => lua.push(Item::Number(*number as f64)),
        Reply::Double(text) | Reply::BigNumber(text) => lua.push(Item::String(text.as_bytes())),
        Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => lua.push(Item::String(bytes)),
        Reply::Status(text) => push_wrapped(lua, "ok", Item::String(text.as_bytes())),
        Reply::Error(text) => push_wrapped(lua, "err", Item::String(text.as_bytes())),
        Reply::Array(items) | Reply::Set(items) => push_list(lua, items.iter()),
        Reply::Map(pairs) => push_list(lua, pairs.iter().flat_map(|(key, value)| [key, value])),
    }
}

fn push_list<'a>(lua: &mut Stack<'_>, items: impl Iterator<Item = &'a Reply>) -> Result {
    lua.push(Item::Table)?;
    for (index, item) in (1..).zip(items) {
        push_reply(lua, item)?;
        lua.set_element(-2, index)?;
    }
    Ok(())
}

fn push_pairs<'a>(
    lua: &mut Stack<'_>,
    name: &str,
    pairs: impl Iterator<Item = (&'a Reply, &'a Reply)>,
) -> Result {
    lua.push(Item::Table)?;
    for (key, value) in pairs {
        push_reply(lua, key)?;
        push_reply(lua, value)?;
        lua.set(-3)?;
    }
    wrap(lua, name)
}

/// Pops the value that the script has returned.
pub(crate) fn pop_reply(lua: &mut Stack<'_>) -> Result<Reply> {
    Reader { lua, bytes: 0 }.pop(0)
}

struct Reader<'a, 'b> {
    lua: &'a mut Stack<'b>,
    /// The size of the reply so far. A small table can name a long string many times.
    bytes: usize,
}

impl Reader<'_, '_> {
    fn pop(&mut self, depth: usize) -> Result<Reply> {
        let at = self.lua.len();
        let reply = match self.lua.item(at) {
            _ if depth > DEPTH_MAX => Reply::Error("ERR reached lua stack limit".to_owned()),
            Item::String(bytes) => Reply::Bulk(bytes.to_vec()),
            Item::Number(number) if number.abs() < i64::MAX as f64 => Reply::Integer(number as i64),
            // Redis on x86 gives this for each number that does not fit.
            Item::Number(_) => Reply::Integer(i64::MIN),
            Item::Boolean(value) if self.lua.settings().get().is_resp3 => Reply::Boolean(value),
            Item::Boolean(true) => Reply::Integer(1),
            Item::Table => match self.scalar(at)? {
                Some(reply) => reply,
                None => self.collection(at, depth + 1)?,
            },
            _ => Reply::Null,
        };
        let len = match &reply {
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => bytes.len(),
            Reply::Status(text) | Reply::Error(text) | Reply::BigNumber(text) => text.len(),
            _ => 0,
        };
        self.bytes += VALUE_BYTES + len;
        self.lua.meter().fit(self.bytes)?;
        self.lua.spend(8 + len / SCANNED_PER_STEP)?;
        self.lua.resize(at - 1);
        Ok(reply)
    }

    fn field(&mut self, table: i32, name: &str) -> Result<Item<'_>> {
        self.lua.push_field(table, Item::String(name.as_bytes()))
    }

    /// The reply for a table that stands for one value, such as `{ok = 'OK'}`.
    fn scalar(&mut self, table: i32) -> Result<Option<Reply>> {
        if let Item::String(text) = self.field(table, "err")? {
            return Ok(Some(Reply::Error(line(text))));
        }
        if let Item::String(text) = self.field(table, "ok")? {
            return Ok(Some(Reply::Status(line(text))));
        }
        if let Item::Number(number) = self.field(table, "double")? {
            self.lua.spend(PRINT_STEPS)?;
            return Ok(Some(Reply::Double(number::print(number, 17))));
        }
        if let Item::String(text) = self.field(table, "big_number")? {
            return Ok(Some(Reply::BigNumber(line(text))));
        }
        if self.field(table, "verbatim_string")? == Item::Table
            && let Item::String(format) = self.field(-1, "format")?
            && let format = [0, 1, 2].map(|at| format.get(at).copied().unwrap_or(b' '))
            && let Item::String(text) = self.field(-2, "string")?
        {
            return Ok(Some(Reply::Verbatim(format, text.to_vec())));
        }
        Ok(None)
    }

    fn collection(&mut self, table: i32, depth: usize) -> Result<Reply> {
        let is_map = self.field(table, "map")? == Item::Table;
        let (mut items, mut pairs) = (Vec::new(), Vec::new());
        if !is_map && self.field(table, "set")? != Item::Table {
            while self.lua.push_element(table, items.len() as i64 + 1)? != Item::Nil {
                items.push(self.pop(depth)?);
            }
            return Ok(Reply::Array(items));
        }
        let table = self.lua.len();
        self.lua.push(Item::Nil)?;
        while self.lua.next(table)? {
            self.lua.push_copy(-2)?;
            let key = self.pop(depth)?;
            if is_map {
                pairs.push((key, self.pop(depth)?));
            } else {
                items.push(key);
                self.lua.pop(1);
            }
        }
        Ok(if is_map { Reply::Map(pairs) } else { Reply::Set(items) })
    }
}
