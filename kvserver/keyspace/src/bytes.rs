//! Byte strings: the arguments of a command, keys, values and answers.
//!
//! Most byte strings are short. These are stored inline, so copying or comparing one touches no other
//! memory.
//!
//! A longer key or value that arrived in a log entry may point into that entry instead of being copied. That takes no
//! additional memory: the log keeps an entry in memory until a snapshot covers it, and the memtable needs the key and
//! the value for about as long. Similarly, a large value may point into a memory-mapped file, which is a snapshot or a
//! file that the value was spilled to.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use oarlock_storage::Payload;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The longest byte string that is stored inline.
const INLINE_BYTES_MAX: usize = 22;

/// The memory of an allocation besides its bytes.
const ALLOCATION_OVERHEAD_BYTES: u64 = 16;

/// The memory of a growable byte string besides its bytes: the `Arc`, and the headers of two allocations.
const GROWABLE_OVERHEAD_BYTES: u64 = 64;

/// From this length on, clones share the bytes instead of copying them.
const SHARED_BYTES_MIN: usize = 64 << 10;

/// The log entry that contains a request, if keys and values may point into it.
pub type LogEntry<'a> = Option<&'a Arc<Payload>>;

/// A byte string of any bytes. One of up to 22 bytes needs no allocation.
#[derive(Clone)]
pub struct Bytes(Repr);

#[derive(Clone)]
enum Repr {
    /// The bytes after `len` are zeros.
    Inline {
        len: u8,
        bytes: [u8; INLINE_BYTES_MAX],
    },
    Exact(Box<[u8]>),
    /// Bytes that are very long or have spare capacity. They take two allocations, one for the `Arc` and one for the
    /// vector. Clones share the vector, so a long reply is not copied on its way to the client.
    Growable(Arc<Vec<u8>>),
    InEntry {
        entry: Arc<Payload>,
        at: u32,
        len: u32,
    },
}

impl Repr {
    #[inline]
    fn inline(bytes: &[u8]) -> Option<Self> {
        let mut inline = [0; INLINE_BYTES_MAX];
        inline.get_mut(..bytes.len())?.copy_from_slice(bytes);
        Some(Self::Inline { len: u8::try_from(bytes.len()).ok()?, bytes: inline })
    }

    fn owning(bytes: Vec<u8>) -> Self {
        if bytes.len() == bytes.capacity() && bytes.len() < SHARED_BYTES_MIN {
            Self::Exact(bytes.into())
        } else {
            Self::Growable(Arc::new(bytes))
        }
    }
}

impl Bytes {
    /// A byte string equal to `bytes`. If they are long and lie in `entry`, it points into the entry.
    pub(crate) fn in_entry(bytes: &[u8], entry: LogEntry<'_>) -> Self {
        if bytes.len() > INLINE_BYTES_MAX
            && let Some(entry) = entry
            && let Some(at) = entry.position_of(bytes)
            && let (Ok(at), Ok(len)) = (at.try_into(), bytes.len().try_into())
        {
            return Self(Repr::InEntry { entry: Arc::clone(entry), at, len });
        }
        bytes.into()
    }

    /// A byte string that points into `mapped`, a range of a file.
    pub(crate) fn mapped(mapped: Payload) -> Self {
        let whole = Arc::new(mapped);
        Self::in_entry(&whole, Some(&whole))
    }

    /// Whether it points into a mapped file.
    pub(crate) fn is_mapped(&self) -> bool {
        matches!(&self.0, Repr::InEntry { entry, .. } if entry.is_mapped())
    }

    /// About how much memory it has allocated for itself.
    pub(crate) fn heap_bytes(&self) -> u64 {
        match &self.0 {
            Repr::Exact(bytes) => bytes.len() as u64 + ALLOCATION_OVERHEAD_BYTES,
            Repr::Growable(bytes) => bytes.capacity() as u64 + GROWABLE_OVERHEAD_BYTES,
            Repr::Inline { .. } | Repr::InEntry { .. } => 0,
        }
    }

    /// The same bytes, copied if they point into a log entry or a mapped file.
    pub(crate) fn detached(self) -> Self {
        if let Repr::InEntry { .. } = self.0 { self.to_vec().into() } else { self }
    }

    /// The bytes as a vector. They are copied unless this byte string is the sole owner of a heap allocation.
    pub fn into_vec(self) -> Vec<u8> {
        match self.0 {
            Repr::Exact(bytes) => bytes.into(),
            Repr::Growable(bytes) => Arc::unwrap_or_clone(bytes),
            Repr::Inline { .. } | Repr::InEntry { .. } => self.to_vec(),
        }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Repr::Exact(bytes) => bytes,
            Repr::Growable(bytes) => bytes,
            Repr::InEntry { entry, at, len } => part_of(entry, *at, *len),
        }
    }
}

/// Returns the `len` bytes at offset `at` of `entry`. This is a separate function so that [`Bytes::deref`] stays short
/// enough to be inlined everywhere.
#[inline(never)]
fn part_of(entry: &Payload, at: u32, len: u32) -> &[u8] {
    &entry[at as usize..][..len as usize]
}

/// Prefetches the first KiB of `bytes` by reading one byte of each cache line, so that the CPU loads the lines in
/// parallel.
///
/// Parsing length-prefixed data would otherwise wait for each line in turn.
#[inline]
pub(crate) fn warm(bytes: &[u8]) {
    const LINE_BYTES: usize = 64;
    const LINES: usize = 16;
    let bytes = &bytes[..bytes.len().min(LINES * LINE_BYTES)];

    // `bytes` rarely starts at the beginning of a line, so the last byte usually lies in a line that the steps miss.
    let last = bytes.last().copied().unwrap_or_default();
    std::hint::black_box(bytes.iter().step_by(LINE_BYTES).fold(last, |all, byte| all | byte));
}

impl Default for Bytes {
    fn default() -> Self {
        [].as_slice().into()
    }
}

impl From<&[u8]> for Bytes {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Self(Repr::inline(bytes).unwrap_or_else(|| Repr::owning(bytes.to_vec())))
    }
}

impl From<Vec<u8>> for Bytes {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        Self(Repr::inline(&bytes).unwrap_or_else(|| Repr::owning(bytes)))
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
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for Bytes {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Bytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Repr::Inline { len, bytes }, Repr::Inline { len: other_len, bytes: other_bytes }) => {
                len == other_len && bytes == other_bytes
            }
            _ => **self == **other,
        }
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
    /// Shows the bytes as a literal of Rust.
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
