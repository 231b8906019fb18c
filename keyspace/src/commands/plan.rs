//! The commands that are an operation of the store: their words become an operation, and its answer becomes a reply. The store
//! executes the operation.

use crate::bytes::Bytes;
use crate::commands::spec::Words;
use crate::execute::parse_integer;
use crate::key::DATABASES;
use crate::operation::{Answer, Condition, Expiry, Op, OpError};
use crate::reply::{Reply, Writer};

/// A command on data: its operation, and how the answer becomes a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    pub op: Op,
    pub shape: Shape,
    /// The most that the answer takes of what a request may be answered.
    pub answer_bytes_max: usize,
}

/// How an answer becomes a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// As it is.
    Plain,
    /// 1 if done, 0 if not (`SETNX`).
    DoneAsInteger,
    /// A key that exists has a type (`TYPE`).
    TypeName,
    /// Milliseconds are rounded to seconds (`TTL`).
    Seconds,
}

impl Shape {
    /// The reply to a command whose operation was answered.
    pub fn reply(self, answer: Answer) -> Reply {
        match (self, answer) {
            (_, Answer::Error(error)) => Reply::error(error),
            (Self::DoneAsInteger, answer) => Reply::count(answer == Answer::Ok),
            (Self::TypeName, Answer::Integer(0)) => Reply::status("none"),
            (Self::TypeName, _) => Reply::status("string"),
            (Self::Seconds, Answer::Integer(n @ 0..)) => {
                Reply::Integer(n.saturating_add(500) / 1000)
            }
            (_, Answer::Nil) => Reply::Null,
            (_, Answer::Ok) => Reply::ok(),
            (_, Answer::Integer(n)) => Reply::Integer(n),
            (_, Answer::Bytes(bytes) | Answer::Reply(bytes)) => Reply::bulk(bytes),
            (_, Answer::List(items)) => Reply::Array(
                items.into_iter().map(|item| item.map_or(Reply::Null, Reply::bulk)).collect(),
            ),
            (_, Answer::Page { cursor, keys }) => {
                let keys = Reply::Array(keys.into_iter().map(Reply::bulk).collect());
                Reply::Array(vec![Reply::bulk(cursor.to_string()), keys])
            }
        }
    }

    /// Writes that reply, without a copy of any value.
    pub fn write(self, answer: &Answer, writer: &mut Writer<'_>) {
        match self {
            Self::Plain => writer.answer(answer),
            _ => writer.reply(&self.reply(answer.clone())),
        }
    }
}

/// The beginning of the error reply that an answer becomes, if it is an error.
pub fn error_of(answer: &Answer) -> Option<&str> {
    match answer {
        Answer::Error(_) => Some("ERR"),
        Answer::Reply(reply) => str::from_utf8(reply.strip_prefix(b"-")?.trim_ascii_end()).ok(),
        _ => None,
    }
}

/// Why a command is not understood: the text of an error reply.
pub type Refusal = String;

pub const SYNTAX: &str = "ERR syntax error";
const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
const COUNT_MAX: i64 = 100_000;

/// The words of a command behind its name, in order.
pub struct Rest(smallvec::IntoIter<[Bytes; 3]>);

impl Rest {
    pub fn new(words: Words) -> Self {
        let mut words = words.into_iter();
        words.next();
        Self(words)
    }

    /// The next word. The table of commands has checked that there are as many as must be.
    fn next(&mut self) -> Bytes {
        self.0.next().unwrap_or_default()
    }

    fn option(&mut self) -> Option<Bytes> {
        self.0.next()
    }

    fn value_of_option(&mut self) -> Result<Bytes, Refusal> {
        self.0.next().ok_or_else(|| SYNTAX.to_owned())
    }

    fn all(self) -> Vec<Bytes> {
        self.0.collect()
    }

    fn pairs(self, command: &str) -> Result<Vec<(Bytes, Bytes)>, Refusal> {
        if !self.0.len().is_multiple_of(2) {
            return Err(wrong_number(command));
        }
        let mut words = self.0;
        Ok(std::iter::from_fn(|| Some((words.next()?, words.next()?))).collect())
    }
}

/// The text for a command with too few or too many words.
pub fn wrong_number(command: &str) -> Refusal {
    format!("ERR wrong number of arguments for '{command}' command")
}

/// How a command gives the time at which a key expires.
#[derive(Clone, Copy, PartialEq)]
pub struct TimeForm {
    pub is_millis: bool,
    pub is_absolute: bool,
}

impl TimeForm {
    /// That of an option, in capitals.
    pub fn of(option: &[u8]) -> Option<Self> {
        matches!(option, b"EX" | b"PX" | b"EXAT" | b"PXAT")
            .then(|| Self { is_millis: option[0] == b'P', is_absolute: option.ends_with(b"AT") })
    }

    /// The expiry that `time` means. An error names `command`.
    pub fn expiry(self, time: i64, command: &str) -> Result<Expiry, Refusal> {
        // A Unix time of this century can be added to it.
        const AFTER_MAX: i64 = i64::MAX - (1 << 42);
        match time.checked_mul(if self.is_millis { 1 } else { 1000 }) {
            Some(..=0) => Ok(Expiry::AfterMillis(0)),
            Some(millis) if self.is_absolute => Ok(Expiry::AtUnixMillis(millis.unsigned_abs())),
            Some(millis @ 1..=AFTER_MAX) => Ok(Expiry::AfterMillis(millis.unsigned_abs())),
            _ => Err(invalid_time(command)),
        }
    }

    /// The same, for the commands that take no time below 1.
    pub fn positive(self, time: &[u8], command: &str) -> Result<Expiry, Refusal> {
        let time @ 1.. = integer(time)? else { return Err(invalid_time(command)) };
        self.expiry(time, command)
    }
}

fn invalid_time(command: &str) -> Refusal {
    format!("ERR invalid expire time in '{command}' command")
}

/// The number of a database.
pub fn database(word: &[u8]) -> Result<u8, Refusal> {
    let db = u8::try_from(integer(word)?).ok().filter(|db| *db < DATABASES);
    Ok(db.ok_or(OpError::NoSuchDatabase)?)
}

fn plain(op: Op) -> Result<Planned, Refusal> {
    shaped(op, Shape::Plain)
}

fn shaped(op: Op, shape: Shape) -> Result<Planned, Refusal> {
    Ok(Planned { answer_bytes_max: op.answer_bytes_max(), op, shape })
}

pub fn integer(word: &[u8]) -> Result<i64, Refusal> {
    parse_integer(word).ok_or_else(|| NOT_AN_INTEGER.to_owned())
}

pub fn get(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::Get { key: rest.next() })
}

pub fn set(mut rest: Rest) -> Result<Planned, Refusal> {
    let (key, value) = (rest.next(), rest.next());
    let mut condition = Condition::Always;
    let (mut get, mut keeps, mut time) = (false, false, None);
    while let Some(option) = rest.option() {
        let wanted = match option.to_ascii_uppercase().as_slice() {
            b"NX" => Condition::Absent,
            b"XX" => Condition::Present,
            b"IFEQ" => Condition::Equals(rest.value_of_option()?),
            b"IFNE" => Condition::Differs(rest.value_of_option()?),
            b"GET" => {
                get = true;
                continue;
            }
            b"KEEPTTL" => {
                keeps = true;
                continue;
            }
            option => {
                let form = TimeForm::of(option).ok_or(SYNTAX)?;
                if time.replace((form, rest.value_of_option()?)).is_some_and(|old| old.0 != form) {
                    return Err(SYNTAX.to_owned());
                }
                continue;
            }
        };
        if condition != Condition::Always && condition != wanted {
            return Err(SYNTAX.to_owned());
        }
        condition = wanted;
    }
    let expiry = match time {
        Some(_) if keeps => return Err(SYNTAX.to_owned()),
        Some((form, time)) => form.positive(&time, "set")?,
        None if keeps => Expiry::Keep,
        None if condition == Condition::Always && !get => return plain(Op::Put { key, value }),
        None => return plain(Op::Set { key, value, condition, get }),
    };
    plain(Op::SetExpiring { key, value, condition, get, expiry })
}

pub fn setex(rest: Rest) -> Result<Planned, Refusal> {
    set_for(rest, false, "setex")
}

pub fn psetex(rest: Rest) -> Result<Planned, Refusal> {
    set_for(rest, true, "psetex")
}

fn set_for(mut rest: Rest, is_millis: bool, command: &str) -> Result<Planned, Refusal> {
    let (key, time, value) = (rest.next(), rest.next(), rest.next());
    let expiry = TimeForm { is_millis, is_absolute: false }.positive(&time, command)?;
    plain(Op::SetExpiring { key, value, condition: Condition::Always, get: false, expiry })
}

pub fn setnx(mut rest: Rest) -> Result<Planned, Refusal> {
    let (key, value) = (rest.next(), rest.next());
    let op = Op::Set { key, value, condition: Condition::Absent, get: false };
    shaped(op, Shape::DoneAsInteger)
}

pub fn getset(mut rest: Rest) -> Result<Planned, Refusal> {
    let (key, value) = (rest.next(), rest.next());
    plain(Op::Set { key, value, condition: Condition::Always, get: true })
}

pub fn getdel(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::GetDel { key: rest.next() })
}

pub fn append(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::Append { key: rest.next(), value: rest.next() })
}

pub fn strlen(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::StrLen { key: rest.next() })
}

pub fn del(rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::Del { keys: rest.all() })
}

/// `DELEX key [IFEQ value | IFNE value]`.
pub fn delex(mut rest: Rest) -> Result<Planned, Refusal> {
    let key = rest.next();
    let condition = match rest.option().map(|option| option.to_ascii_uppercase()).as_deref() {
        None => Condition::Always,
        Some(b"IFEQ") => Condition::Equals(rest.value_of_option()?),
        Some(b"IFNE") => Condition::Differs(rest.value_of_option()?),
        Some(_) => return Err(SYNTAX.to_owned()),
    };
    if rest.option().is_some() {
        return Err(SYNTAX.to_owned());
    }
    plain(Op::DelIf { key, condition })
}

/// `DELIFEQ key value`.
pub fn delifeq(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::DelIf { key: rest.next(), condition: Condition::Equals(rest.next()) })
}

pub fn exists(rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::Exists { keys: rest.all() })
}

pub fn incr(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::IncrBy { key: rest.next(), by: 1 })
}

pub fn decr(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::IncrBy { key: rest.next(), by: -1 })
}

pub fn incrby(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::IncrBy { key: rest.next(), by: integer(&rest.next())? })
}

pub fn decrby(mut rest: Rest) -> Result<Planned, Refusal> {
    let key = rest.next();
    let by = integer(&rest.next())?.checked_neg();
    plain(Op::IncrBy { key, by: by.ok_or("ERR decrement would overflow")? })
}

pub fn mget(rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::MGet { keys: rest.all() })
}

pub fn mset(rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::MSet { pairs: rest.pairs("mset")? })
}

pub fn msetnx(rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::MSetNx { pairs: rest.pairs("msetnx")? })
}

pub fn kind(mut rest: Rest) -> Result<Planned, Refusal> {
    shaped(Op::Exists { keys: vec![rest.next()] }, Shape::TypeName)
}

pub fn ttl(mut rest: Rest) -> Result<Planned, Refusal> {
    shaped(Op::TimeToLive { key: rest.next() }, Shape::Seconds)
}

pub fn pttl(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::TimeToLive { key: rest.next() })
}

pub fn keys(mut rest: Rest) -> Result<Planned, Refusal> {
    plain(Op::Keys { pattern: rest.next() })
}

pub fn dbsize(_: Rest) -> Result<Planned, Refusal> {
    plain(Op::DbSize)
}

/// `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`.
pub fn scan(mut rest: Rest) -> Result<Planned, Refusal> {
    let cursor = std::str::from_utf8(&rest.next()).ok().and_then(|text| text.parse().ok());
    let mut cursor = cursor.ok_or("ERR invalid cursor")?;
    let (mut count, mut pattern) = (10, None);
    while let Some(option) = rest.option() {
        let value = rest.value_of_option()?;
        match option.to_ascii_uppercase().as_slice() {
            b"MATCH" => pattern = Some(value),
            b"COUNT" => match integer(&value)? {
                n @ 1.. => count = n.min(COUNT_MAX).unsigned_abs(),
                _ => return Err(SYNTAX.to_owned()),
            },
            b"TYPE" if value.eq_ignore_ascii_case(b"string") => {}
            // There is no key of another type: a scan that is over at once says so.
            b"TYPE" => (cursor, pattern) = (u64::MAX, Some(Bytes::from(b"[]"))),
            _ => return Err(SYNTAX.to_owned()),
        }
    }
    plain(Op::Scan { cursor, count, pattern })
}

#[cfg(test)]
mod tests;
