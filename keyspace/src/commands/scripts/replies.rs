//! Replies to a script and from it. A script can return all types of RESP3, of which commands use only some.

use oarlock_lua::Reply as Lua;

use crate::reply::{Protocol, Reply, Writer};

pub(super) fn for_script(reply: Reply) -> Lua {
    let all = |items: Vec<Reply>| items.into_iter().map(for_script).collect();
    let both = |(name, value)| (for_script(name), for_script(value));
    match reply {
        Reply::Status(text) => Lua::Status(text),
        Reply::Error(text) => Lua::Error(text),
        Reply::Integer(number) => Lua::Integer(number),
        Reply::Bulk(bytes) => Lua::Bulk(bytes),
        Reply::Text(text) => Lua::Verbatim(*b"txt", text.into_bytes()),
        Reply::Null => Lua::Null,
        Reply::Array(items) => Lua::Array(all(items)),
        Reply::Set(items) => Lua::Set(all(items)),
        Reply::Map(pairs) => Lua::Map(pairs.into_iter().map(both).collect()),
    }
}

pub(super) fn write(reply: &Lua, writer: &mut Writer<'_>) {
    let is_resp3 = writer.protocol == Protocol::Resp3;
    match reply {
        Lua::Boolean(value) if is_resp3 => writer.line(b'#', if *value { b"t" } else { b"f" }),
        Lua::Double(text) if is_resp3 => writer.line(b',', text.as_bytes()),
        Lua::BigNumber(text) if is_resp3 => writer.line(b'(', text.as_bytes()),
        Lua::Verbatim(format, text) if is_resp3 => {
            writer.head(b'=', format.len() + 1 + text.len());
            writer.out.extend_from_slice(format);
            writer.line(b':', text);
        }
        Lua::Null => writer.null(),
        Lua::Boolean(value) => writer.integer((*value).into()),
        Lua::Integer(number) => writer.integer(*number),
        Lua::Double(text) | Lua::BigNumber(text) => writer.bulk(text.as_bytes()),
        Lua::Bulk(bytes) | Lua::Verbatim(_, bytes) => writer.bulk(bytes),
        Lua::Status(text) => writer.line(b'+', text.as_bytes()),
        Lua::Error(text) => writer.error(text),
        Lua::Array(items) | Lua::Set(items) => {
            let is_set = is_resp3 && matches!(reply, Lua::Set(_));
            writer.head(if is_set { b'~' } else { b'*' }, items.len());
            for item in items {
                write(item, writer);
            }
        }
        Lua::Map(pairs) => {
            if is_resp3 {
                writer.head(b'%', pairs.len());
            } else {
                writer.array(2 * pairs.len());
            }
            for (name, value) in pairs {
                write(name, writer);
                write(value, writer);
            }
        }
    }
}
