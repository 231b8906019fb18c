//! The reply to a command as a value, and its conversion to Rust's types.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash};
use std::str::FromStr;

use super::error::Error;

/// An error message quotes at most this many bytes of a reply.
const QUOTED_BYTES_MAX: usize = 40;

/// A reply, in the shape that it has in RESP3.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// No value, or the time-out of a blocking command.
    Null,
    /// An integer.
    Integer(i64),
    /// A floating-point number, such as a score.
    Double(f64),
    /// True or false. Only scripts reply so; other commands reply 1 or 0.
    Boolean(bool),
    /// A byte string, or a status such as `OK`.
    Bytes(Vec<u8>),
    /// A list or a set.
    Array(Vec<Value>),
    /// Names and values.
    Map(Vec<(Value, Value)>),
    /// An error within a script's reply. An error that is the whole reply is returned as `Err`.
    Error(Error),
}

impl Value {
    /// Converts the value. [`FromValue`] lists the types.
    pub fn to<T: FromValue>(self) -> Result<T, Error> {
        T::from_value(self)
    }

    /// The error for this value where an `expected` one should be.
    fn mismatch(self, expected: &'static str) -> Error {
        let found = match self {
            Self::Error(error) => return error,
            Self::Null => "null".to_owned(),
            Self::Integer(number) => format!("the integer {number}"),
            Self::Double(number) => format!("the double {number}"),
            Self::Boolean(value) => value.to_string(),
            Self::Bytes(bytes) => {
                let quoted = bytes[..bytes.len().min(QUOTED_BYTES_MAX)].escape_ascii();
                let dots = if bytes.len() > QUOTED_BYTES_MAX { "…" } else { "" };
                format!("\"{quoted}{dots}\"")
            }
            Self::Array(items) => format!("an array of length {}", items.len()),
            Self::Map(pairs) => format!("a map of length {}", pairs.len()),
        };
        Error::UnexpectedReply { expected, found }
    }

    /// The number that a byte string spells.
    fn parse<T: FromStr>(&self) -> Option<T> {
        let Self::Bytes(bytes) = self else { return None };
        str::from_utf8(bytes).ok()?.parse().ok()
    }

    /// The items of an array. Each pair of a map counts as an array of two.
    fn into_items(self) -> Result<Vec<Self>, Error> {
        match self {
            Self::Array(items) => Ok(items),
            Self::Map(pairs) => {
                Ok(pairs.into_iter().map(|(name, value)| Self::Array(vec![name, value])).collect())
            }
            other => Err(other.mismatch("an array")),
        }
    }

    fn collect<T: FromValue, C: FromIterator<T>>(self) -> Result<C, Error> {
        self.into_items()?.into_iter().map(Self::to).collect()
    }

    fn into_array<const N: usize>(self, expected: &'static str) -> Result<[Self; N], Error> {
        let Self::Array(items) = self else { return Err(self.mismatch(expected)) };
        items.try_into().map_err(|items| Self::Array(items).mismatch(expected))
    }
}

/// A type that [`Value::to`] converts to.
///
/// | type | from |
/// |---|---|
/// | integers of 16 bits and more, `f64` | a number that fits, or a byte string that spells one |
/// | `bool` | 1 or 0, true or false, `OK`; null is false, as for `SET … NX` |
/// | `Vec<u8>`, `String` | a byte string or a number; a `String` needs UTF-8 |
/// | `Option<T>` | null, or what `T` takes |
/// | `Vec<T>`, sets | an array, or a map as its pairs |
/// | maps | a map, or an array of pairs |
/// | `(A, B)`, `(A, B, C)` | an array of that length |
pub trait FromValue: Sized {
    /// Converts `value`, or fails with [`Error::UnexpectedReply`].
    fn from_value(value: Value) -> Result<Self, Error>;
}

impl FromValue for Value {
    fn from_value(value: Value) -> Result<Self, Error> {
        Ok(value)
    }
}

macro_rules! integer_from_value {
    ($($type:ty),*) => {$(
        impl FromValue for $type {
            fn from_value(value: Value) -> Result<Self, Error> {
                let number = match value {
                    Value::Integer(number) => number.try_into().ok(),
                    Value::Double(number) => number.to_string().parse().ok(),
                    _ => value.parse(),
                };
                number.ok_or_else(|| value.mismatch(type_name::<Self>()))
            }
        }
    )*};
}

// `u8` is missing so that `Vec<u8>` can be a byte string.
integer_from_value!(i16, i32, i64, isize, u16, u32, u64, usize);

impl FromValue for f64 {
    fn from_value(value: Value) -> Result<Self, Error> {
        match value {
            Value::Double(number) => Ok(number),
            #[expect(
                clippy::cast_precision_loss,
                reason = "the caller asks for the nearest double"
            )]
            Value::Integer(number) => Ok(number as Self),
            _ => value.parse().ok_or_else(|| value.mismatch("f64")),
        }
    }
}

impl FromValue for bool {
    fn from_value(value: Value) -> Result<Self, Error> {
        match &value {
            Value::Boolean(truth) => Ok(*truth),
            Value::Null | Value::Integer(0) => Ok(false),
            Value::Integer(1) => Ok(true),
            Value::Bytes(bytes) if bytes == b"0" => Ok(false),
            Value::Bytes(bytes) if bytes == b"1" || bytes == b"OK" => Ok(true),
            _ => Err(value.mismatch("bool")),
        }
    }
}

impl FromValue for Vec<u8> {
    fn from_value(value: Value) -> Result<Self, Error> {
        match value {
            Value::Bytes(bytes) => Ok(bytes),
            Value::Integer(number) => Ok(number.to_string().into()),
            Value::Double(number) => Ok(number.to_string().into()),
            other => Err(other.mismatch("a byte string")),
        }
    }
}

impl FromValue for String {
    fn from_value(value: Value) -> Result<Self, Error> {
        Self::from_utf8(value.to()?)
            .map_err(|error| Value::Bytes(error.into_bytes()).mismatch("text in UTF-8"))
    }
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: Value) -> Result<Self, Error> {
        match value {
            Value::Null => Ok(None),
            other => other.to().map(Some),
        }
    }
}

impl<A: FromValue, B: FromValue> FromValue for (A, B) {
    fn from_value(value: Value) -> Result<Self, Error> {
        let [a, b] = value.into_array("an array of length 2")?;
        Ok((a.to()?, b.to()?))
    }
}

impl<A: FromValue, B: FromValue, C: FromValue> FromValue for (A, B, C) {
    fn from_value(value: Value) -> Result<Self, Error> {
        let [a, b, c] = value.into_array("an array of length 3")?;
        Ok((a.to()?, b.to()?, c.to()?))
    }
}

impl<T: FromValue> FromValue for Vec<T> {
    fn from_value(value: Value) -> Result<Self, Error> {
        value.collect::<T, _>()
    }
}

impl<T: FromValue + Ord> FromValue for BTreeSet<T> {
    fn from_value(value: Value) -> Result<Self, Error> {
        value.collect()
    }
}

impl<T: FromValue + Eq + Hash, S: BuildHasher + Default> FromValue for HashSet<T, S> {
    fn from_value(value: Value) -> Result<Self, Error> {
        value.collect()
    }
}

impl<K: FromValue + Ord, V: FromValue> FromValue for BTreeMap<K, V> {
    fn from_value(value: Value) -> Result<Self, Error> {
        value.collect()
    }
}

impl<K, V, S> FromValue for HashMap<K, V, S>
where
    K: FromValue + Eq + Hash,
    V: FromValue,
    S: BuildHasher + Default,
{
    fn from_value(value: Value) -> Result<Self, Error> {
        value.collect()
    }
}
