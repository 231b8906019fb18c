//! Turns the store's answer into a [`Value`], by way of its encoding in RESP3.

use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Answer, Protocol};

use super::error::Error;
use super::value::Value;

/// Bounds the recursion. The reply of a script is nested at most 200 deep.
const DEPTH_MAX: usize = 256;

const LINE_END: &[u8] = b"\r\n";

/// The value of `answer`, or the error that it is.
pub fn value_of(answer: &Answer) -> Result<Value, Error> {
    let mut encoded = Vec::new();
    Writer { out: &mut encoded, protocol: Protocol::Resp3 }.answer(answer);

    let mut reader = Reader { rest: &encoded };
    match reader.value(0).filter(|_| reader.rest.is_empty()) {
        Some(Value::Error(error)) => Err(error),
        Some(value) => Ok(value),
        None => Err(Error::UnexpectedReply { expected: "RESP3", found: "other bytes".to_owned() }),
    }
}

/// Reads replies. Each method returns `None` if the bytes are malformed.
struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Option<Value> {
        let line_len = self.rest.windows(LINE_END.len()).position(|end| end == LINE_END)?;
        let (type_byte, line) = self.take(line_len)?.split_first()?;
        let text = String::from_utf8_lossy(line);

        Some(match type_byte {
            _ if depth > DEPTH_MAX => return None,
            b'_' => Value::Null,
            b'+' | b'(' => Value::Bytes(line.to_vec()),
            b'-' => Value::Error(Error::from_line(&text)),
            b':' => Value::Integer(text.parse().ok()?),
            b',' => Value::Double(text.parse().ok()?),
            b'#' => Value::Boolean(line == b"t"),
            b'$' => Value::Bytes(self.take(text.parse().ok()?)?.to_vec()),
            b'=' => Value::Bytes(self.take(text.parse().ok()?)?.get("txt:".len()..)?.to_vec()),
            b'*' | b'~' => {
                let items = (0..text.parse::<usize>().ok()?).map(|_| self.value(depth + 1));
                Value::Array(items.collect::<Option<_>>()?)
            }
            b'%' => {
                let pair = |_| Some((self.value(depth + 1)?, self.value(depth + 1)?));
                Value::Map((0..text.parse::<usize>().ok()?).map(pair).collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }

    /// The next `len` bytes, which a line end must follow.
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest.strip_prefix(LINE_END)?;
        Some(bytes)
    }
}
