//! The reply to a command, and its encoding in RESP2 and RESP3.

mod items;

use std::fmt::Display;
use std::fmt::NumBuffer;
use std::iter;

pub use self::items::{Items, Shape};
use self::items::{Tag, Token};
use crate::bytes::Bytes;
use crate::commands::error::CommandError;
use crate::operation::{Answer, Protocol};

/// About how much longer a token of [`Items`] is when it is encoded.
const TOKEN_FRAMING_BYTES: usize = 6;

/// A reply, in the types of RESP3. For a client that speaks RESP2, each type that RESP2 lacks is
/// written as the nearest type that it has.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    /// A short status, such as `OK`.
    Status(String),
    /// The line of an error, which begins with its code.
    Error(String),
    /// An integer.
    Integer(i64),
    /// True or false; 1 or 0 in RESP2.
    Boolean(bool),
    /// A floating-point number as text; a byte string in RESP2.
    Double(String),
    /// The digits of an integer of any size; a byte string in RESP2.
    BigNumber(String),
    /// A byte string.
    Bulk(Vec<u8>),
    /// Human-readable text; a byte string in RESP2.
    Verbatim {
        /// The kind of text, such as `txt`.
        format: [u8; 3],
        /// The text.
        text: Vec<u8>,
    },
    /// No value.
    Null,
    /// No value where the client expects an array. RESP2 tells the two kinds of null apart.
    NullArray,
    /// A list.
    Array(Vec<Reply>),
    /// An unordered list; an array in RESP2.
    Set(Vec<Reply>),
    /// Names and values; in RESP2 an array in which they alternate.
    Map(Vec<(Reply, Reply)>),
    /// An array, a set or a map that can have very many items.
    Packed(Shape, Box<Items>),
    /// A script's reply, already encoded for the client. `EVAL` encodes the reply before it commits the script's
    /// writes, because it rolls them back if the reply is too long.
    Encoded(Vec<u8>),
}

impl Reply {
    /// The status `OK`.
    pub fn ok() -> Self {
        Self::status("OK")
    }

    /// A status.
    pub fn status(text: &str) -> Self {
        Self::Status(text.to_owned())
    }

    /// A byte string.
    pub fn bulk(bytes: impl Into<Vec<u8>>) -> Self {
        Self::Bulk(bytes.into())
    }

    /// Plain text for people.
    pub fn text(text: String) -> Self {
        Self::Verbatim { format: *b"txt", text: text.into_bytes() }
    }

    /// An integer from a number of any type, or 1 or 0 from a `bool`. A number that does not fit
    /// becomes [`i64::MAX`].
    pub fn integer(number: impl TryInto<i64>) -> Self {
        Self::Integer(number.try_into().unwrap_or(i64::MAX))
    }

    /// A map whose names are texts.
    pub fn map<'a>(fields: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        Self::Map(fields.into_iter().map(|(name, value)| (Self::bulk(name), value)).collect())
    }

    /// The reply as bytes.
    pub fn encode(&self, protocol: Protocol) -> Vec<u8> {
        // Without the hint, the buffer's capacity could double to twice the size of a long reply.
        let mut out = Vec::with_capacity(self.len_hint());
        Writer { out: &mut out, protocol }.reply(self);
        out
    }

    /// About how many bytes the encoded reply has.
    fn len_hint(&self) -> usize {
        let content_bytes = match self {
            Self::Status(text) | Self::Error(text) | Self::Double(text) | Self::BigNumber(text) => {
                text.len()
            }
            Self::Bulk(bytes) | Self::Verbatim { text: bytes, .. } | Self::Encoded(bytes) => {
                bytes.len()
            }
            Self::Integer(_) | Self::Boolean(_) | Self::Null | Self::NullArray => 0,
            Self::Array(items) | Self::Set(items) => items.iter().map(Self::len_hint).sum(),
            Self::Map(pairs) => {
                pairs.iter().map(|(name, it)| name.len_hint() + it.len_hint()).sum()
            }
            Self::Packed(_, items) => items.tokens.len() + items.token_count * TOKEN_FRAMING_BYTES,
        };
        FRAMING_BYTES + content_bytes
    }
}

impl Items {
    /// Appends an item.
    #[expect(clippy::needless_pass_by_value, reason = "callers make each item just for this call")]
    pub fn push(&mut self, item: Reply) {
        self.len += 1;
        self.put(&item);
    }

    /// The items as an array.
    pub fn into_array(self) -> Reply {
        self.into_list(Shape::Array)
    }

    /// The items as a set.
    pub fn into_set(self) -> Reply {
        self.into_list(Shape::Set)
    }

    /// The items as a map. They must alternate between names and values.
    pub fn into_map(self) -> Reply {
        self.into_list(Shape::Map)
    }

    /// The first item, or null if there is none.
    pub fn into_first(self) -> Reply {
        self.unpack().next().unwrap_or(Reply::Null)
    }

    /// The items, one at a time. A list among them stays packed.
    pub fn unpack(self) -> impl Iterator<Item = Reply> {
        let mut offset = 0;
        iter::from_fn(move || {
            let mut input = &self.tokens[offset..];
            let token = Token::take(&mut input)?;
            let item = match token.list() {
                Some((shape, len)) => Self::take(&mut input, len).into_list(shape),
                None => single_value(token),
            };
            offset = self.tokens.len() - input.len();
            Some(item)
        })
    }

    fn into_list(mut self, shape: Shape) -> Reply {
        self.shrink();
        Reply::Packed(shape, Box::new(self))
    }

    fn put(&mut self, item: &Reply) {
        match item {
            Reply::Status(text) => self.put_text(Tag::Status, text.as_bytes()),
            Reply::Error(line) => self.put_text(Tag::Error, line.as_bytes()),
            Reply::Integer(number) => self.put_token(Tag::Integer, number.cast_unsigned()),
            Reply::Boolean(value) => self.put_token(Tag::Boolean, (*value).into()),
            Reply::Double(text) => self.put_text(Tag::Double, text.as_bytes()),
            Reply::BigNumber(digits) => self.put_text(Tag::BigNumber, digits.as_bytes()),
            Reply::Bulk(bytes) => self.put_text(Tag::Bulk, bytes),
            Reply::Verbatim { format, text } => {
                self.put_text(Tag::Verbatim, &[format, &text[..]].concat());
            }
            Reply::Null => self.put_token(Tag::Null, 0),
            Reply::NullArray => self.put_token(Tag::NullArray, 0),
            Reply::Array(items) => self.put_all(Shape::Array, items),
            Reply::Set(items) => self.put_all(Shape::Set, items),
            Reply::Map(pairs) => {
                self.put_list(Shape::Map, 2 * pairs.len());
                for (name, value) in pairs {
                    self.put(name);
                    self.put(value);
                }
            }
            Reply::Packed(shape, items) => {
                self.put_list(*shape, items.len);
                self.token_count += items.token_count;
                self.tokens.extend_from_slice(&items.tokens);
            }
            Reply::Encoded(bytes) => self.put_text(Tag::Encoded, bytes),
        }
    }

    fn put_all(&mut self, shape: Shape, items: &[Reply]) {
        self.put_list(shape, items.len());
        for item in items {
            self.put(item);
        }
    }
}

impl Extend<Reply> for Items {
    fn extend<I: IntoIterator<Item = Reply>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

impl FromIterator<Reply> for Items {
    fn from_iter<I: IntoIterator<Item = Reply>>(items: I) -> Self {
        let mut packed = Self::default();
        packed.extend(items);
        packed
    }
}

/// The reply that a token stands for, if it begins no list.
fn single_value(Token { tag, number, text }: Token<'_>) -> Reply {
    let string = || String::from_utf8_lossy(text).into_owned();
    match tag {
        Tag::Integer => Reply::Integer(number.cast_signed()),
        Tag::Boolean => Reply::Boolean(number == 1),
        Tag::Null => Reply::Null,
        Tag::NullArray => Reply::NullArray,
        Tag::Bulk => Reply::bulk(text),
        Tag::Status => Reply::Status(string()),
        Tag::Error => Reply::Error(string()),
        Tag::Double => Reply::Double(string()),
        Tag::BigNumber => Reply::BigNumber(string()),
        Tag::Verbatim => {
            let (format, text) = text.split_first_chunk().expect("the text begins with its format");
            Reply::Verbatim { format: *format, text: text.to_vec() }
        }
        Tag::Encoded => Reply::Encoded(text.to_vec()),
        Tag::Array | Tag::Set | Tag::Map => unreachable!("the caller takes lists apart"),
    }
}

impl From<Option<Bytes>> for Reply {
    /// A value as a byte string, and a missing value as null.
    fn from(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::bulk)
    }
}

impl From<CommandError> for Reply {
    fn from(error: CommandError) -> Self {
        Self::Error(error.to_string())
    }
}

/// Encodes replies, and appends them to a buffer.
#[derive(Debug)]
pub struct Writer<'a> {
    /// The buffer.
    pub out: &'a mut Vec<u8>,
    /// The version of the protocol that the client speaks.
    pub protocol: Protocol,
}

impl Writer<'_> {
    /// Writes a whole reply.
    pub fn reply(&mut self, reply: &Reply) {
        let is_resp3 = self.protocol == Protocol::Resp3;
        match reply {
            Reply::Status(text) => self.line(b'+', text.as_bytes()),
            Reply::Error(line) => self.error(line),
            Reply::Integer(number) => self.integer(*number),
            Reply::Boolean(value) if is_resp3 => self.line(b'#', if *value { b"t" } else { b"f" }),
            Reply::Boolean(value) => self.integer((*value).into()),
            Reply::Double(text) if is_resp3 => self.line(b',', text.as_bytes()),
            Reply::BigNumber(digits) if is_resp3 => self.line(b'(', digits.as_bytes()),
            Reply::Double(text) | Reply::BigNumber(text) => self.bulk(text.as_bytes()),
            Reply::Verbatim { format, text } if is_resp3 => {
                self.header(b'=', format.len() + ":".len() + text.len());
                self.out.extend_from_slice(format);
                self.line(b':', text);
            }
            Reply::Bulk(bytes) | Reply::Verbatim { text: bytes, .. } => self.bulk(bytes),
            Reply::NullArray if !is_resp3 => self.line(b'*', b"-1"),
            Reply::Null | Reply::NullArray => self.null(),
            Reply::Array(items) => self.list(Shape::Array, items),
            Reply::Set(items) => self.list(Shape::Set, items),
            Reply::Packed(shape, items) => self.packed(*shape, items),
            Reply::Map(pairs) => {
                self.begin_list(Shape::Map, 2 * pairs.len());
                for (name, value) in pairs {
                    self.reply(name);
                    self.reply(value);
                }
            }
            Reply::Encoded(bytes) => self.out.extend_from_slice(bytes),
        }
    }

    /// Writes the answer to an operation as a reply.
    pub fn answer(&mut self, answer: &Answer) {
        match answer {
            Answer::Reply(encoded) | Answer::Taken(encoded) => self.out.extend_from_slice(encoded),
            Answer::Leased(leased) => self.out.extend_from_slice(&leased.reply),
            Answer::Nil => self.null(),
            Answer::Ok => self.line(b'+', b"OK"),
            Answer::Integer(number) => self.integer(*number),
            Answer::Bytes(bytes) => self.bulk(bytes),
            Answer::List(items) => {
                let len =
                    |item: &Option<Bytes>| FRAMING_BYTES + item.as_deref().map_or(0, <[u8]>::len);
                self.out.reserve(FRAMING_BYTES + items.iter().map(len).sum::<usize>());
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
            Answer::Error(error) => self.error(CommandError::Store(*error)),
        }
    }

    /// Begins an array. The caller writes its items.
    pub fn array(&mut self, len: usize) {
        self.header(b'*', len);
    }

    /// Begins a push message, which is an array in RESP2. The caller writes its items.
    pub fn push(&mut self, len: usize) {
        self.header(if self.protocol == Protocol::Resp3 { b'>' } else { b'*' }, len);
    }

    /// Writes a byte string.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.header(b'$', bytes.len());
        // One reservation, so that the line end does not make a large buffer grow a second time.
        self.out.reserve(bytes.len() + LINE_END.len());
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(LINE_END);
    }

    /// Writes an integer.
    pub fn integer(&mut self, number: i64) {
        self.line(b':', number.format_into(&mut NumBuffer::new()).as_bytes());
    }

    /// Writes null.
    pub fn null(&mut self) {
        self.out.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes an error. A line break would end the reply early, so each becomes a space.
    pub fn error(&mut self, line: impl Display) {
        self.line(b'-', line.to_string().replace(['\r', '\n'], " ").as_bytes());
    }

    fn begin_list(&mut self, shape: Shape, len: usize) {
        match (shape, self.protocol) {
            (Shape::Set, Protocol::Resp3) => self.header(b'~', len),
            (Shape::Map, Protocol::Resp3) => self.header(b'%', len / 2),
            _ => self.array(len),
        }
    }

    fn packed(&mut self, shape: Shape, items: &Items) {
        self.begin_list(shape, items.len);
        let mut input = &items.tokens[..];
        while let Some(token) = Token::take(&mut input) {
            match token.list() {
                Some((shape, len)) => self.begin_list(shape, len),
                None if token.tag == Tag::Bulk => self.bulk(token.text),
                None => self.reply(&single_value(token)),
            }
        }
    }

    fn list(&mut self, shape: Shape, items: &[Reply]) {
        self.begin_list(shape, items.len());
        for item in items {
            self.reply(item);
        }
    }

    fn header(&mut self, type_byte: u8, len: usize) {
        self.line(type_byte, len.format_into(&mut NumBuffer::new()).as_bytes());
    }

    fn line(&mut self, type_byte: u8, text: &[u8]) {
        self.out.push(type_byte);
        self.out.extend_from_slice(text);
        self.out.extend_from_slice(LINE_END);
    }
}

const LINE_END: &[u8] = b"\r\n";

/// Enough bytes for any integer reply, and for the length prefix and line ends of a byte string.
const FRAMING_BYTES: usize = 24;

#[cfg(test)]
mod tests;
