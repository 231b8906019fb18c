//! A node of a stream: a listpack with some entries.
//!
//! A node has a *master id* and *master fields*. Each entry stores its id as a difference from the master id, and omits
//! its field names if they equal the master fields.
//!
//! ```text
//! head:   live entries, deleted entries, the number of master fields, the master fields, 0
//! entry:  flags, the distances of the id's two parts,
//!         the values; or the number of fields, and fields and values in turn,
//!         the number of the entry's items before this one
//! ```

use std::borrow::Cow;

use super::dialect::BackLength;
use super::format::{DecodeError, require};
use super::item::{Block, Item};
use super::listpack::{Items, Listpack};
use super::writer::{Sink, Writer};
use crate::budget::Budget;
use crate::commands::stream::id::StreamId;
use crate::commands::stream::value::{Entry, Stream};
use crate::level::costs::Work;
use crate::operation::OpError;

const IS_DELETED: i64 = 1;
const HAS_MASTER_FIELDS: i64 = 2;

/// The flags and the two parts of the id.
const LEADING_ITEMS: usize = 3;

/// A node is full once it has this many entries, or this many bytes. These are Redis's defaults.
const ENTRIES_MAX: usize = 100;
const FULL_BYTES: usize = 4096;

/// The memory that one item (a field name or a value) takes while its stream entry is decoded. It includes the memory
/// of the corresponding master field.
const ITEM_MEMORY_BYTES: usize = 192;
const UNCHARGED_ITEMS_MAX: usize = 100;

/// A callback that receives each entry: its id, and its alternating fields and values.
type Add<'f> = &'f mut dyn FnMut(StreamId, &[Cow<'_, [u8]>]) -> Result<(), DecodeError>;

/// Calls `add` with each live entry of a node.
pub(super) fn decode(
    master_id: StreamId,
    block: &[u8],
    budget: &Budget,
    add: Add<'_>,
) -> Result<(), DecodeError> {
    let mut node = Listpack::open(block, budget)?;
    let live_count = take_count(&mut node)?;
    let deleted_count = take_count(&mut node)?;
    let field_count = take_count(&mut node)?;
    let master_fields = take_items(&mut node, field_count, budget)?;
    require(take_count(&mut node)? == 0)?;

    let mut added_count = 0;
    for _ in 0..live_count.saturating_add(deleted_count) {
        let flags = node.item()?.to_integer()?;
        let id = StreamId {
            millis: master_id.millis.wrapping_add_signed(node.item()?.to_integer()?),
            sequence: master_id.sequence.wrapping_add_signed(node.item()?.to_integer()?),
        };
        let items: Vec<_> = if flags & HAS_MASTER_FIELDS == 0 {
            let field_count = take_count(&mut node)?;
            take_items(&mut node, field_count.saturating_mul(2), budget)?
        } else {
            let values = take_items(&mut node, master_fields.len(), budget)?;
            master_fields.iter().zip(values).flat_map(|(field, value)| [*field, value]).collect()
        };
        take_count(&mut node)?;

        if flags & IS_DELETED == 0 {
            require(!items.is_empty())?;
            add(id, &items.iter().map(|item| item.to_bytes()).collect::<Vec<_>>())?;
            added_count += 1;
        }
    }
    require(node.next_item()?.is_none() && added_count == live_count)
}

fn take_count(node: &mut Listpack<'_>) -> Result<usize, DecodeError> {
    node.item()?.to_integer()?.try_into().map_err(|_| DecodeError::Damaged)
}

fn take_items<'a>(
    node: &mut Listpack<'a>,
    count: usize,
    budget: &Budget,
) -> Result<Vec<Item<'a>>, DecodeError> {
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(node.item()?);
        // The items of an entry are freed before the next entry is decoded. So their memory is charged to the budget
        // only if the entry has many items.
        if items.len() > UNCHARGED_ITEMS_MAX {
            budget.charge(Work::NewElement { len: ITEM_MEMORY_BYTES })?;
        }
    }
    Ok(items)
}

/// Appends the entries of `stream`: the number of nodes, and for each its master id and its
/// listpack.
pub(super) fn encode_all(stream: &Stream<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    // The format puts the number of nodes before the nodes. When writing a file, the nodes may not fit in memory. So
    // they are then encoded twice: once to count them, and once to write them.
    let discard = |_: &[u8]| Ok(());
    let sink = writer.sink.map(|_| &discard as Sink<'_>);
    let mut nodes = Writer { sink, dialect: writer.dialect, ..Writer::new(writer.budget) };
    writer.count(encode_nodes(stream, &mut nodes)?)?;
    if sink.is_some() { encode_nodes(stream, writer).map(drop) } else { writer.bytes(&nodes.out) }
}

/// Appends the nodes, and returns their number.
fn encode_nodes(stream: &Stream<'_>, writer: &mut Writer<'_>) -> Result<usize, OpError> {
    let back_length = writer.dialect.back_length;
    let mut node_count = 0;
    let mut entries = stream.entries(0..stream.len());
    while let Some(master) = entries.next().transpose()? {
        let mut body = Items::new(back_length);
        push_entry(&mut body, master, master, writer.budget)?;
        let mut entry_count = 1;
        while entry_count < ENTRIES_MAX
            && body.byte_len() < FULL_BYTES
            && let Some(entry) = entries.next().transpose()?
        {
            push_entry(&mut body, entry, master, writer.budget)?;
            entry_count += 1;
        }

        writer.string(&master.id.to_bytes())?;
        writer.string(&head(master, entry_count, back_length).into_listpack_with(&body))?;
        node_count += 1;
    }
    Ok(node_count)
}

fn head(master: Entry<'_>, entry_count: usize, back_length: BackLength) -> Items {
    let mut head = Items::new(back_length);
    for count in [entry_count, 0, fields_of(master).len()] {
        head.push_count(count);
    }
    fields_of(master).for_each(|field| head.push_bytes(field));
    head.push_count(0);
    head
}

fn push_entry(
    body: &mut Items,
    entry: Entry<'_>,
    master: Entry<'_>,
    budget: &Budget,
) -> Result<(), OpError> {
    budget.charge(Work::EncodeItem { len: 0 })?;
    entry.items().try_for_each(|item| budget.charge(Work::EncodeItem { len: item.len() }))?;
    let field_count = fields_of(entry).len();
    let has_master_fields = fields_of(entry).eq(fields_of(master));

    body.push_integer(if has_master_fields { HAS_MASTER_FIELDS } else { 0 });
    body.push_integer(entry.id.millis.wrapping_sub(master.id.millis).cast_signed());
    body.push_integer(entry.id.sequence.wrapping_sub(master.id.sequence).cast_signed());
    if has_master_fields {
        entry.items().skip(1).step_by(2).for_each(|value| body.push_bytes(value));
        body.push_count(LEADING_ITEMS + field_count);
    } else {
        body.push_count(field_count);
        entry.items().for_each(|item| body.push_bytes(item));
        body.push_count(LEADING_ITEMS + 1 + 2 * field_count);
    }
    Ok(())
}

fn fields_of(entry: Entry<'_>) -> impl ExactSizeIterator<Item = &[u8]> {
    entry.items().step_by(2)
}
