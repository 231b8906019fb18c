//! Byte strings: the words of a command, keys, values, and what is answered.
//!
//! Most are short and lie where a pointer to longer ones would be, so that to copy or compare them touches no other
//! memory. A longer key or value that came with an entry of the log may stay in that entry: the log keeps its entries in
//! memory until a snapshot covers them, and the store needs its newest writes for about as long.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use oarlock_storage::Payload;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The longest byte string that takes no memory of its own.
const SHORT_MAX: usize = 22;

/// An entry of the log, if keys and values may stay in it.
pub type Entry<'a> = Option<&'a Arc<Payload>>;

/// A byte string: keys and values are any bytes at all. A short one, of up to 22 bytes, takes no memory of its own.
#[derive(Clone)]
pub struct Bytes(Repr);

#[derive(Clone)]
enum Repr {
    Short {
        len: u8,
        bytes: [u8; SHORT_MAX],
    },
    #[expect(clippy::box_collection, reason = "most are short, and would be larger without it")]
    Own(Box<Vec<u8>>),
    InEntry {
        entry: Arc<Payload>,
        at: u32,
        len: u32,
    },
}

impl Repr {
    fn short(bytes: &[u8]) -> Option<Self> {
        let mut place = [0; SHORT_MAX];
        place.get_mut(..bytes.len())?.copy_from_slice(bytes);
        Some(Self::Short { len: u8::try_from(bytes.len()).ok()?, bytes: place })
    }
}

impl Bytes {
    /// The same as `bytes`. If they lie in `entry` they stay there, unless they are short.
    pub fn in_entry(bytes: &[u8], entry: Entry<'_>) -> Self {
        if bytes.len() > SHORT_MAX
            && let Some(entry) = entry
            && let Some(at) = entry.position_of(bytes)
            && let (Ok(at), Ok(len)) = (at.try_into(), bytes.len().try_into())
        {
            return Self(Repr::InEntry { entry: Arc::clone(entry), at, len });
        }
        bytes.into()
    }

    /// The same, in no entry of the log.
    pub fn out_of_entry(self) -> Self {
        if let Repr::InEntry { .. } = self.0 { self.to_vec().into() } else { self }
    }

    /// The same in memory of its own, copied only if it has none.
    pub fn into_vec(self) -> Vec<u8> {
        match self.0 {
            Repr::Own(bytes) => *bytes,
            Repr::Short { .. } | Repr::InEntry { .. } => self.to_vec(),
        }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Short { len, bytes } => &bytes[..usize::from(*len)],
            Repr::Own(bytes) => bytes,
            Repr::InEntry { entry, at, len } => &entry[*at as usize..][..*len as usize],
        }
    }
}

impl Default for Bytes {
    fn default() -> Self {
        [].as_slice().into()
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        Self(Repr::short(bytes).unwrap_or_else(|| Repr::Own(Box::new(bytes.to_vec()))))
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Repr::short(&bytes).unwrap_or_else(|| Repr::Own(Box::new(bytes))))
    }
}

impl<const N: usize> From<&[u8; N]> for Bytes {
    fn from(bytes: &[u8; N]) -> Self {
        bytes.as_slice().into()
    }
}

impl From<&str> for Bytes {
    fn from(text: &str) -> Self {
        text.as_bytes().into()
    }
}

impl From<Bytes> for Vec<u8> {
    fn from(bytes: Bytes) -> Self {
        bytes.into_vec()
    }
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for Bytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl PartialOrd for Bytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Bytes {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for Bytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Bytes {
    /// As the literal in a program.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(BytesVisitor)
    }
}

struct BytesVisitor;

impl Visitor<'_> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(bytes.into())
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests;
