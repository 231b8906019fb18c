//! [`Reply`] and [`Writer`], for programs that write replies of their own.
//!
//! The front end itself uses the reply type of `oarlock-keyspace`, which has all types of RESP3 and
//! may gain variants. The type in this module must stay as it was released, because programs match
//! on all its variants.

use oarlock_keyspace::{Answer, Protocol, reply};

/// A reply, independent of the version of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A short status, such as `OK`.
    Status(String),
    /// The line of an error. Its first word is a code that clients look at.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A byte string.
    Bulk(Vec<u8>),
    /// Text for people; a verbatim string in RESP3.
    Text(String),
    /// No value.
    Null,
    /// A list.
    Array(Vec<Reply>),
    /// A list whose order means nothing; an array in RESP2.
    Set(Vec<Reply>),
    /// Names and values; in RESP2 an array that has both in turn.
    Map(Vec<(Reply, Reply)>),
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

    /// An error with the general code `ERR`.
    pub fn error(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    /// A byte string.
    pub fn bulk(text: impl Into<Vec<u8>>) -> Self {
        Self::Bulk(text.into())
    }

    /// Whether the reply is an error.
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }

    fn convert(&self) -> reply::Reply {
        let convert_all = |items: &[Self]| items.iter().map(Self::convert).collect();
        let convert_pair = |(name, value): &(Self, Self)| (name.convert(), value.convert());
        match self {
            Self::Status(text) => reply::Reply::status(text),
            Self::Error(line) => reply::Reply::Error(line.clone()),
            Self::Integer(number) => reply::Reply::Integer(*number),
            Self::Bulk(bytes) => reply::Reply::Bulk(bytes.clone()),
            Self::Text(text) => reply::Reply::text(text.clone()),
            Self::Null => reply::Reply::Null,
            Self::Array(items) => reply::Reply::Array(convert_all(items)),
            Self::Set(items) => reply::Reply::Set(convert_all(items)),
            Self::Map(pairs) => reply::Reply::Map(pairs.iter().map(convert_pair).collect()),
        }
    }
}

/// Encodes replies, and appends them to a buffer.
///
/// ```
/// use oarlock_front_end::resp::{Protocol, Reply, Writer};
///
/// let mut out = Vec::new();
/// let pairs = vec![(Reply::bulk("a"), Reply::Set(vec![Reply::Text("b".to_owned())]))];
/// Writer { out: &mut out, protocol: Protocol::Resp3 }.reply(&Reply::Map(pairs));
/// assert_eq!(out, b"%1\r\n$1\r\na\r\n~1\r\n=5\r\ntxt:b\r\n");
/// ```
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
        self.encoder().reply(&reply.convert());
    }

    /// Writes the answer to an operation as a reply.
    pub fn answer(&mut self, answer: &Answer) {
        self.encoder().answer(answer);
    }

    /// Begins an array. The caller writes its items.
    pub fn array(&mut self, len: usize) {
        self.encoder().array(len);
    }

    /// Writes a byte string.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.encoder().bulk(bytes);
    }

    /// Writes an integer.
    pub fn integer(&mut self, n: i64) {
        self.encoder().integer(n);
    }

    /// Writes null.
    pub fn null(&mut self) {
        self.encoder().null();
    }

    /// Writes an error. A line break would end the reply early, so each becomes a space.
    pub fn error(&mut self, text: &str) {
        self.encoder().error(text);
    }

    fn encoder(&mut self) -> reply::Writer<'_> {
        reply::Writer { out: self.out, protocol: self.protocol }
    }
}
