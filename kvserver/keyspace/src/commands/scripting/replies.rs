//! Converts between this crate's `Reply` and the reply type of `oarlock-lua`. That crate has its own type because it
//! does not depend on the store.

use oarlock_lua::Reply as LuaReply;

use crate::reply::{Reply, Shape};

/// Passes the reply of a command to the script that called it. An array, set or map is handed over one item at a time,
/// so that a long reply is never decoded into memory all at once.
#[derive(Default)]
pub(super) struct ReplyStream {
    /// A stack of iterators, one for each nested list that is being streamed. The innermost list is last.
    lists: Vec<Box<dyn Iterator<Item = Reply>>>,
}

impl ReplyStream {
    /// Starts streaming `reply`, and returns its top-level value. An array, set or map is returned empty, and the
    /// script's interpreter then fetches its items with [`next_item`](Self::next_item).
    pub(super) fn begin(&mut self, reply: Reply) -> LuaReply {
        self.lists.clear();
        self.convert(reply)
    }

    /// See [`oarlock_lua::Host::next_item`].
    pub(super) fn next_item(&mut self) -> Option<LuaReply> {
        let item = self.lists.last_mut()?.next();
        if item.is_none() {
            self.lists.pop();
        }
        item.map(|item| self.convert(item))
    }

    fn convert(&mut self, reply: Reply) -> LuaReply {
        match reply {
            Reply::Status(text) => LuaReply::Status(text),
            Reply::Error(line) => LuaReply::Error(line),
            Reply::Integer(number) => LuaReply::Integer(number),
            Reply::Boolean(value) => LuaReply::Boolean(value),
            Reply::Double(text) => LuaReply::Double(text),
            Reply::BigNumber(digits) => LuaReply::BigNumber(digits),
            Reply::Bulk(bytes) => LuaReply::Bulk(bytes),
            Reply::Verbatim { format, text } => LuaReply::Verbatim(format, text),
            Reply::Null | Reply::NullArray => LuaReply::Null,
            Reply::Array(items) => self.begin_list(Shape::Array, items.into_iter()),
            Reply::Set(items) => self.begin_list(Shape::Set, items.into_iter()),
            Reply::Map(pairs) => {
                self.begin_list(Shape::Map, pairs.into_iter().flat_map(<[Reply; 2]>::from))
            }
            Reply::Packed(shape, items) => self.begin_list(shape, items.unpack()),
            Reply::Encoded(_) => {
                unreachable!("only `EVAL` encodes its reply, and no script calls it")
            }
        }
    }

    fn begin_list(
        &mut self,
        shape: Shape,
        items: impl Iterator<Item = Reply> + 'static,
    ) -> LuaReply {
        self.lists.push(Box::new(items));
        match shape {
            Shape::Array => LuaReply::Array(Vec::new()),
            Shape::Set => LuaReply::Set(Vec::new()),
            Shape::Map => LuaReply::Map(Vec::new()),
        }
    }
}

/// The value that a script returned, as a reply for the client.
pub(super) fn from_script(reply: LuaReply) -> Reply {
    let convert_all = |items: Vec<LuaReply>| items.into_iter().map(from_script).collect();
    let convert_pair = |(name, value)| (from_script(name), from_script(value));
    match reply {
        LuaReply::Status(text) => Reply::Status(text),
        LuaReply::Error(line) => Reply::Error(line),
        LuaReply::Integer(number) => Reply::Integer(number),
        LuaReply::Boolean(value) => Reply::Boolean(value),
        LuaReply::Double(text) => Reply::Double(text),
        LuaReply::BigNumber(digits) => Reply::BigNumber(digits),
        LuaReply::Bulk(bytes) => Reply::Bulk(bytes),
        LuaReply::Verbatim(format, text) => Reply::Verbatim { format, text },
        LuaReply::Null => Reply::Null,
        LuaReply::Array(items) => Reply::Array(convert_all(items)),
        LuaReply::Set(items) => Reply::Set(convert_all(items)),
        LuaReply::Map(pairs) => Reply::Map(pairs.into_iter().map(convert_pair).collect()),
    }
}
