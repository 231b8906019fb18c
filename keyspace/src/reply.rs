//! Replies into bytes, in either version of the protocol.

use crate::operation::Answer;
pub use crate::operation::Protocol;

/// A reply, before it is known which version of the protocol it is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A short status, such as `OK`.
    Status(String),
    /// A failure; its first word is a code that clients look at.
    Error(String),
    /// A number.
    Integer(i64),
    /// A byte string.
    Bulk(Vec<u8>),
    /// Text for people; a verbatim string in RESP3.
    Text(String),
    /// Nothing.
    Null,
    /// A list.
    Array(Vec<Reply>),
    /// A list whose order means nothing; an array in RESP2.
    Set(Vec<Reply>),
    /// Names and values; in RESP2 an array of both in turn.
    Map(Vec<(Reply, Reply)>),
}

impl Reply {
    /// `OK`.
    pub fn ok() -> Self {
        Self::status("OK")
    }

    /// A status.
    pub fn status(text: &str) -> Self {
        Self::Status(text.to_owned())
    }

    /// A failure under the general code.
    pub fn error(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    /// A byte string.
    pub fn bulk(text: impl Into<Vec<u8>>) -> Self {
        Self::Bulk(text.into())
    }

    /// A number; the largest there is, if it does not fit.
    pub fn count(n: impl TryInto<i64>) -> Self {
        Self::Integer(n.try_into().unwrap_or(i64::MAX))
    }

    /// Names and values.
    pub fn map<'a>(fields: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        Self::Map(fields.into_iter().map(|(name, value)| (Self::bulk(name), value)).collect())
    }

    /// Whether it tells of a failure.
    pub fn is_error(&self) -> bool {
        self.error_text().is_some()
    }

    /// The text of a failure.
    pub fn error_text(&self) -> Option<&str> {
        if let Self::Error(text) = self { Some(text) } else { None }
    }
}

/// Writes replies behind each other.
#[derive(Debug)]
pub struct Writer<'a> {
    /// Where to.
    pub out: &'a mut Vec<u8>,
    /// In which version.
    pub protocol: Protocol,
}

impl Writer<'_> {
    /// Writes a whole reply.
    pub fn reply(&mut self, reply: &Reply) {
        match reply {
            Reply::Status(text) => self.line(b'+', text.as_bytes()),
            Reply::Error(text) => self.error(text),
            Reply::Integer(n) => self.integer(*n),
            Reply::Bulk(bytes) => self.bulk(bytes),
            Reply::Text(text) => self.text(text),
            Reply::Null => self.null(),
            Reply::Array(items) | Reply::Set(items) => {
                let is_set = self.protocol == Protocol::Resp3 && matches!(reply, Reply::Set(_));
                self.head(if is_set { b'~' } else { b'*' }, items.len());
                for item in items {
                    self.reply(item);
                }
            }
            Reply::Map(pairs) => {
                match self.protocol {
                    Protocol::Resp2 => self.head(b'*', 2 * pairs.len()),
                    Protocol::Resp3 => self.head(b'%', pairs.len()),
                }
                for (name, value) in pairs {
                    self.reply(name);
                    self.reply(value);
                }
            }
        }
    }

    /// Writes what an operation came back with.
    pub fn answer(&mut self, answer: &Answer) {
        match answer {
            Answer::Nil => self.null(),
            Answer::Ok => self.line(b'+', b"OK"),
            Answer::Integer(n) => self.integer(*n),
            Answer::Bytes(bytes) => self.bulk(bytes),
            Answer::List(items) => {
                self.array(items.len());
                for item in items {
                    match item {
                        Some(bytes) => self.bulk(bytes),
                        None => self.null(),
                    }
                }
            }
            Answer::Page { cursor, keys } => {
                self.array(2);
                self.bulk(cursor.to_string().as_bytes());
                self.array(keys.len());
                for key in keys {
                    self.bulk(key);
                }
            }
            Answer::Reply(bytes) => self.out.extend_from_slice(bytes),
            Answer::Error(error) => self.error(&String::from(*error)),
        }
    }

    /// Begins an array; the caller writes its items.
    pub fn array(&mut self, len: usize) {
        self.head(b'*', len);
    }

    /// Writes a byte string.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.head(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes a number.
    pub fn integer(&mut self, n: i64) {
        self.head(b':', n);
    }

    /// Writes nothing, as a reply.
    pub fn null(&mut self) {
        self.out.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes nothing, where an array would be.
    pub fn null_array(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.head(b'*', -1),
            Protocol::Resp3 => self.null(),
        }
    }

    /// Writes an error; a line break in it would end it early, so it becomes a blank.
    pub fn error(&mut self, text: &str) {
        let blank_out = |byte| if byte == b'\r' || byte == b'\n' { b' ' } else { byte };
        self.out.push(b'-');
        self.out.extend(text.bytes().map(blank_out));
        self.out.extend_from_slice(b"\r\n");
    }

    fn text(&mut self, text: &str) {
        if self.protocol == Protocol::Resp2 {
            return self.bulk(text.as_bytes());
        }
        self.head(b'=', b"txt:".len() + text.len());
        self.out.extend_from_slice(b"txt:");
        self.out.extend_from_slice(text.as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }

    pub fn head(&mut self, kind: u8, n: impl itoa::Integer) {
        self.line(kind, itoa::Buffer::new().format(n).as_bytes());
    }

    pub fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend_from_slice(text);
        self.out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests;
