//! Cuts a large collection of a file into pieces, each of which fits one transaction.

use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{KeyRecord, Part};

use super::files::Reader;

/// A piece has at most so many words and bytes, unless its only element has more.
const WORDS_MAX: usize = 16_384;
const BYTES_MAX: usize = 1 << 20;

/// One element of a collection, as the arguments of the command that adds it. For a list or a set, that is the member.
/// For a hash it is the field and its value, and for a sorted set the score and the member. For a stream it is the
/// entry's id, followed by its fields and values.
pub(super) type Element = Vec<Vec<u8>>;

pub(super) enum Piece<'a> {
    /// Some elements, and the number of those before them.
    Elements { before: u64, elements: &'a [Element] },
    /// A part of a stream that is not an entry.
    Other(Part<'a>),
}

/// Calls `take` with each piece of a collection, in order. Returns the number of its elements.
/// Expiring fields are left to [`for_expiring_fields`].
pub(super) fn for_each(
    reader: &mut Reader,
    record: &KeyRecord,
    mut take: impl FnMut(Piece<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    // Each entry of a stream needs its own `XADD`, which repeats the key. So count the key's length once for each
    // entry.
    let bytes_per_element = if record.kind() == Some(Kind::Stream) { record.key.len() } else { 0 };
    let mut filling = Filling::default();
    reader.visit(record, |part| {
        // Skip hash fields that have an expiry time. The import checks the collection's length to write each piece
        // exactly once, and a field that expired would change that length.
        if matches!(part, Part::ExpiringField(..)) {
            return Ok(());
        }
        let Some(element) = element_of(part) else {
            filling.flush(&mut take)?;
            return take(Piece::Other(part));
        };

        let bytes = bytes_per_element + element.iter().map(Vec::len).sum::<usize>();
        if filling.words + element.len() > WORDS_MAX || filling.bytes + bytes > BYTES_MAX {
            filling.flush(&mut take)?;
        }
        filling.words += element.len();
        filling.bytes += bytes;
        filling.elements.push(element);
        Ok(())
    })?;
    filling.flush(&mut take)?;
    Ok(filling.before)
}

pub(super) struct ExpiringField {
    pub(super) name: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) unix_millis: u64,
}

/// Calls `take` with the expiring fields of a hash, some at a time. Each needs a command of its own.
pub(super) fn for_expiring_fields(
    reader: &mut Reader,
    record: &KeyRecord,
    mut take: impl FnMut(&[ExpiringField]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    const FIELDS_MAX: usize = 2048;

    if !record.may_have_expiring_fields() {
        return Ok(());
    }
    let mut fields = Vec::new();
    let mut bytes = 0;
    reader.visit(record, |part| {
        if let Part::ExpiringField(name, value, unix_millis) = part {
            bytes += record.key.len() + name.len() + value.len();
            fields.push(ExpiringField { name: name.into(), value: value.into(), unix_millis });
        }
        if fields.len() < FIELDS_MAX && bytes < BYTES_MAX {
            return Ok(());
        }
        bytes = 0;
        take(&std::mem::take(&mut fields))
    })?;
    take(&fields)
}

#[derive(Default)]
struct Filling {
    before: u64,
    elements: Vec<Element>,
    words: usize,
    bytes: usize,
}

impl Filling {
    fn flush(
        &mut self,
        take: &mut impl FnMut(Piece<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.elements.is_empty() {
            take(Piece::Elements { before: self.before, elements: &self.elements })?;
            *self = Self { before: self.before + self.elements.len() as u64, ..Self::default() };
        }
        Ok(())
    }
}

fn element_of(part: Part<'_>) -> Option<Element> {
    Some(match part {
        Part::Bytes(bytes) => vec![bytes.to_vec()],
        Part::Field(field, value) => vec![field.to_vec(), value.to_vec()],
        // This is the shortest text that gives the same number again.
        Part::Scored(member, score) => vec![format!("{score:e}").into_bytes(), member.to_vec()],
        Part::Entry(id, items) => {
            let items = items.iter().map(|item| item.to_vec());
            std::iter::once(id.to_string().into_bytes()).chain(items).collect()
        }
        _ => return None,
    })
}

/// The commands that add to a collection of this record's kind, and that count its elements.
pub(super) fn commands_for(record: &KeyRecord) -> (&'static [u8], &'static [u8]) {
    match record.kind() {
        Some(Kind::List) => (b"RPUSH", b"LLEN"),
        Some(Kind::Set) => (b"SADD", b"SCARD"),
        Some(Kind::Hash) => (b"HSET", b"HLEN"),
        Some(Kind::SortedSet) => (b"ZADD", b"ZCARD"),
        Some(Kind::Stream) => (b"XADD", b"XLEN"),
        other => unreachable!("a value of the kind {other:?} is never cut into pieces"),
    }
}
