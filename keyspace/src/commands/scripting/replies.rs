//! Converts replies between the store's type and that of `oarlock-lua`, which knows no store.

use oarlock_lua::Reply as LuaReply;

use crate::reply::Reply;

/// The reply of a command, for the script that called it.
pub(super) fn for_script(reply: Reply) -> LuaReply {
    let convert_all = |items: Vec<Reply>| items.into_iter().map(for_script).collect();
    let convert_pair = |(name, value)| (for_script(name), for_script(value));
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
        Reply::Array(items) => LuaReply::Array(convert_all(items)),
        Reply::Set(items) => LuaReply::Set(convert_all(items)),
        Reply::Map(pairs) => LuaReply::Map(pairs.into_iter().map(convert_pair).collect()),
        Reply::Encoded(_) => unreachable!("only `EVAL` encodes its reply, and no script calls it"),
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
