//! Converts the replies of commands into Lua values, and a script's result into a reply, by the
//! rules of Redis.
//!
//! Some reply types have no equivalent in Lua. They are represented as tables with one well-known field, such as
//! `{ok = 'OK'}`, `{err = 'ERR ...'}` or `{double = 0.5}`.

use crate::context::Reply;
use crate::nan;
use crate::number::PRINT_STEPS;
use crate::vm::meter::BYTES_SCANNED_PER_STEP;
use crate::vm::stack::{Item, Result, Stack};

/// The maximum nesting depth of a reply. Without it, converting a table that contains itself would
/// never finish.
const DEPTH_MAX: usize = 200;

/// The bytes that each value of a reply counts against the memory limit, in addition to its text.
const VALUE_BYTES: usize = 64;

/// The cost of converting one value into a reply, in addition to the cost of its text.
const VALUE_STEPS: usize = 8;

/// Makes `text` fit into one line of RESP: cuts it at the first zero byte, and replaces line breaks
/// with spaces.
pub(crate) fn single_line(text: &[u8]) -> String {
    let end = memchr::memchr(0, text).unwrap_or(text.len());
    String::from_utf8_lossy(&text[..end]).replace(['\r', '\n'], " ")
}

/// Replaces the top value with the table `{name = value}`.
pub(crate) fn wrap(lua: &mut Stack<'_>, name: &str) -> Result {
    lua.push(Item::Table)?;
    lua.insert(-2);
    lua.set_field(-2, Item::String(name.as_bytes()))
}

/// Pushes the table `{name = item}`.
fn push_wrapped(lua: &mut Stack<'_>, name: &str, item: Item<'_>) -> Result {
    lua.push(item)?;
    wrap(lua, name)
}

/// Pushes the Lua value for a command's reply, in the protocol that the script has chosen.
pub(crate) fn push_reply(lua: &mut Stack<'_>, reply: &Reply) -> Result {
    let is_resp3 = lua.settings().get().is_resp3;
    match reply {
        Reply::Null if is_resp3 => lua.push(Item::Nil),
        Reply::Boolean(value) if is_resp3 => lua.push(Item::Boolean(*value)),
        Reply::Double(text) if is_resp3 => {
            push_wrapped(lua, "double", Item::Number(text.parse().unwrap_or(nan::POSITIVE)))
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
        Reply::Set(items) if is_resp3 => push_set(lua, items.iter()),
        Reply::Map(pairs) if is_resp3 => push_map(lua, flatten_pairs(pairs)),

        // RESP2 expresses the types above by simpler ones.
        Reply::Null => lua.push(Item::Boolean(false)),
        Reply::Boolean(value) => lua.push(Item::Number(f64::from(*value))),
        Reply::Integer(number) => lua.push(Item::Number(*number as f64)),
        Reply::Double(text) | Reply::BigNumber(text) => lua.push(Item::String(text.as_bytes())),
        Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => lua.push(Item::String(bytes)),
        Reply::Status(text) => push_wrapped(lua, "ok", Item::String(text.as_bytes())),
        Reply::Error(text) => push_wrapped(lua, "err", Item::String(text.as_bytes())),
        Reply::Array(items) | Reply::Set(items) => push_list(lua, items.iter()),
        Reply::Map(pairs) => push_list(lua, flatten_pairs(pairs)),
    }
}

fn flatten_pairs(pairs: &[(Reply, Reply)]) -> impl Iterator<Item = &Reply> {
    pairs.iter().flat_map(|(key, value)| [key, value])
}

/// Pushes the next element of a collection reply onto the Lua stack. The element comes from `items` or, once those are
/// exhausted, from `Host::next_item`. Returns false at the end of the collection.
fn push_next<'a>(lua: &mut Stack<'_>, items: &mut impl Iterator<Item = &'a Reply>) -> Result<bool> {
    if let Some(item) = items.next() {
        return push_reply(lua, item).map(|()| true);
    }
    match lua.with_host(|host| host.next_item()) {
        Some(item) => push_reply(lua, &item).map(|()| true),
        None => Ok(false),
    }
}

/// Pushes an array of `items`.
fn push_list<'a>(lua: &mut Stack<'_>, mut items: impl Iterator<Item = &'a Reply>) -> Result {
    lua.push(Item::Table)?;
    let mut index = 0;
    while push_next(lua, &mut items)? {
        index += 1;
        lua.set_element(-2, index)?;
    }
    Ok(())
}

/// Pushes the table `{set = {item = true, ...}}`.
fn push_set<'a>(lua: &mut Stack<'_>, mut items: impl Iterator<Item = &'a Reply>) -> Result {
    lua.push(Item::Table)?;
    while push_next(lua, &mut items)? {
        lua.push(Item::Boolean(true))?;
        lua.set(-3)?;
    }
    wrap(lua, "set")
}

/// Pushes the table `{map = {key = value, ...}}`. `items` are the keys and values in turn.
fn push_map<'a>(lua: &mut Stack<'_>, mut items: impl Iterator<Item = &'a Reply>) -> Result {
    lua.push(Item::Table)?;
    while push_next(lua, &mut items)? {
        let has_value = push_next(lua, &mut items)?;
        assert!(has_value, "the host gives a value for each key");
        lua.set(-3)?;
    }
    wrap(lua, "map")
}

/// Pops the value that the script has returned, and converts it into a reply.
pub(crate) fn pop_reply(lua: &mut Stack<'_>) -> Result<Reply> {
    ReplyBuilder { lua, reply_bytes: 0 }.pop(0)
}

struct ReplyBuilder<'a, 'b> {
    lua: &'a mut Stack<'b>,
    /// The size of the reply so far, which is checked against the memory limit. Limiting Lua's heap is not enough,
    /// because a small table can refer to one long string many times, and the reply has a copy for each reference.
    reply_bytes: usize,
}

impl ReplyBuilder<'_, '_> {
    /// Pops and converts the top value, which lies inside `depth` tables.
    fn pop(&mut self, depth: usize) -> Result<Reply> {
        let at = self.lua.len();
        let reply = match self.lua.item(at) {
            _ if depth > DEPTH_MAX => Reply::Error("ERR reached lua stack limit".to_owned()),
            Item::String(bytes) => Reply::Bulk(bytes.to_vec()),
            Item::Number(number) if number.abs() < i64::MAX as f64 => Reply::Integer(number as i64),
            // Redis on x86 replies with this value for every number that is out of range.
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
        self.reply_bytes += VALUE_BYTES + len;
        self.lua.check_buffer(self.reply_bytes)?;
        self.lua.spend(VALUE_STEPS + len / BYTES_SCANNED_PER_STEP)?;

        // This also drops the fields that were pushed to examine a table.
        self.lua.resize(at - 1);
        Ok(reply)
    }

    /// Pushes the field `name` of `table`, and returns it.
    fn field(&mut self, table: i32, name: &str) -> Result<Item<'_>> {
        self.lua.push_field(table, Item::String(name.as_bytes()))
    }

    /// Converts a table that stands for a single value, such as `{ok = 'OK'}`. Returns `None` for
    /// any other table.
    fn scalar(&mut self, table: i32) -> Result<Option<Reply>> {
        if let Item::String(text) = self.field(table, "err")? {
            return Ok(Some(Reply::Error(single_line(text))));
        }
        if let Item::String(text) = self.field(table, "ok")? {
            return Ok(Some(Reply::Status(single_line(text))));
        }
        if let Item::Number(number) = self.field(table, "double")? {
            self.lua.spend(PRINT_STEPS)?;
            return Ok(Some(Reply::Double((self.lua.rules().numbers.reply_text)(number))));
        }
        if let Item::String(text) = self.field(table, "big_number")? {
            return Ok(Some(Reply::BigNumber(single_line(text))));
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

    /// Converts `{map = ...}` into a map, `{set = ...}` into a set, and any other table into an
    /// array.
    fn collection(&mut self, table: i32, depth: usize) -> Result<Reply> {
        if self.field(table, "map")? == Item::Table {
            self.map(depth)
        } else if self.field(table, "set")? == Item::Table {
            self.set(depth)
        } else {
            self.array(table, depth)
        }
    }

    /// Converts the elements of `table` up to the first nil.
    fn array(&mut self, table: i32, depth: usize) -> Result<Reply> {
        let mut items = Vec::new();
        while self.lua.push_element(table, items.len() as i64 + 1)? != Item::Nil {
            items.push(self.pop(depth)?);
        }
        Ok(Reply::Array(items))
    }

    /// Converts the keys and values of the table on top of the stack.
    fn map(&mut self, depth: usize) -> Result<Reply> {
        let table = self.lua.len();
        let mut pairs = Vec::new();
        self.lua.push(Item::Nil)?;
        while self.lua.next(table)? {
            // The conversion pops the key, but `next` needs it to continue the traversal. So convert a copy of the key.
            self.lua.push_copy(-2)?;
            let key = self.pop(depth)?;
            let value = self.pop(depth)?;
            pairs.push((key, value));
        }
        Ok(Reply::Map(pairs))
    }

    /// Converts the keys of the table on top of the stack, and ignores its values.
    fn set(&mut self, depth: usize) -> Result<Reply> {
        let table = self.lua.len();
        let mut members = Vec::new();
        self.lua.push(Item::Nil)?;
        while self.lua.next(table)? {
            self.lua.push_copy(-2)?;
            members.push(self.pop(depth)?);
            self.lua.pop(1);
        }
        Ok(Reply::Set(members))
    }
}
