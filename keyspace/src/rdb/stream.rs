//! A stream with its groups. Numbers have the encoding of lengths, and times are `i64`
//! milliseconds.
//!
//! ```text
//! stream:    the nodes (`stream_node`), the number of entries, the last id,
//!            since version 2: the first id, the highest deleted id, entries added;
//!            the number of groups, the groups
//! group:     name, last id, since version 2: entries read;
//!            the number of pending entries, for each: id in 16 bytes, delivery time and count;
//!            the number of consumers, the consumers
//! consumer:  name, seen time, since version 3: active time;
//!            the number of its pending entries, for each: id in 16 bytes
//! ```

use std::collections::BTreeMap;

use super::format::{DecodeError, require, value_type};
use super::reader::Reader;
use super::stream_node;
use super::writer::Writer;
use crate::collection::Closed;
use crate::commands::stream::groups::{ConsumerGroup, Pending};
use crate::commands::stream::id::StreamId;
use crate::commands::stream::lag::Extent;
use crate::commands::stream::value::{History, Stream};
use crate::database::{Database, check_lengths};
use crate::level::prices::Work;
use crate::operation::OpError;

/// Stands for a count or a time that is not known: -1.
const UNKNOWN: u64 = u64::MAX;

/// The pending entries of a group whose consumers have not been read yet.
type Unowned = BTreeMap<StreamId, Pending>;

/// Takes a stream from `reader`. `version` is one of the three types of streams.
pub(super) fn decode(
    data: &Database<'_>,
    key: &[u8],
    version: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut stream = Stream::new(data, key)?;
    for _ in 0..reader.length()? {
        let master_id = (*reader.string()?).try_into().map_err(|_| DecodeError::Damaged)?;
        stream_node::decode(StreamId::from_bytes(master_id), &reader.string()?, &mut stream)?;
    }

    require(reader.length()? == stream.len() as u64)?;
    let mut history = History { last_id: take_id(reader)?, ..stream.body.history };
    require(history.last_id >= stream.body.history.last_id)?;
    if version >= value_type::STREAM_2 {
        let _first_id = take_id(reader)?;
        history.max_deleted_id = take_id(reader)?;
        history.entries_added = reader.length()?;
    }
    stream.body.history = history;

    for _ in 0..reader.length()? {
        decode_group(&mut stream, version, reader)?;
    }
    Ok(stream.close())
}

fn decode_group(
    stream: &mut Stream<'_>,
    version: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<(), DecodeError> {
    let name = reader.string()?;
    check_lengths(&[], name.len())?;
    let last_id = take_id(reader)?;
    let entries_read = if version >= value_type::STREAM_2 {
        Some(reader.length()?).filter(|read| *read != UNKNOWN)
    } else {
        Extent::of(stream)?.added_up_to(last_id)
    };
    require(stream.group(&name)?.is_none())?;
    let group = stream.create_group(&name, last_id, entries_read)?;

    let mut unowned = Unowned::new();
    for _ in 0..reader.length()? {
        let id = StreamId::from_bytes(reader.array()?);
        let delivered_millis = take_time(reader)?.unwrap_or(0);
        let pending = Pending { id, owner: 0, delivered_millis, delivery_count: reader.length()? };
        reader.budget.charge(Work::NewElement { len: 2 * size_of::<(StreamId, Pending)>() })?;
        require(unowned.insert(id, pending).is_none())?;
    }

    for _ in 0..reader.length()? {
        decode_consumer((stream, &group), &mut unowned, version, reader)?;
    }
    require(unowned.is_empty())
}

fn decode_consumer(
    (stream, group): (&mut Stream<'_>, &ConsumerGroup<'_>),
    unowned: &mut Unowned,
    version: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<(), DecodeError> {
    let name = reader.string()?;
    check_lengths(&[], name.len())?;
    let seen_millis = take_time(reader)?;
    require(stream.consumer(group, &name)?.is_none())?;

    let mut consumer = stream.create_consumer(group, &name, seen_millis.unwrap_or(0))?;
    consumer.active_millis =
        if version >= value_type::STREAM_3 { take_time(reader)? } else { seen_millis };
    stream.put_consumer(group, &consumer)?;

    for _ in 0..reader.length()? {
        let id = StreamId::from_bytes(reader.array()?);
        let pending = unowned.remove(&id).ok_or(DecodeError::Damaged)?;
        stream.put_pending(group, Pending { owner: consumer.number, ..pending })?;
    }
    Ok(())
}

fn take_id(reader: &mut Reader<'_, '_>) -> Result<StreamId, DecodeError> {
    Ok(StreamId { millis: reader.length()?, sequence: reader.length()? })
}

/// A Unix time, or `None` for a negative one.
fn take_time(reader: &mut Reader<'_, '_>) -> Result<Option<u64>, DecodeError> {
    Ok(i64::from_le_bytes(reader.array()?).try_into().ok())
}

/// Appends the type and the content of `stream`, in version 3.
pub(super) fn encode(stream: &Stream<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.bytes(&[value_type::STREAM_3])?;
    stream_node::encode_all(stream, writer)?;

    let History { last_id, max_deleted_id, entries_added } = stream.body.history;
    let first_id = stream.first_entry()?.map_or(StreamId::MIN, |entry| entry.id);
    writer.count(stream.len())?;
    for id in [last_id, first_id, max_deleted_id] {
        write_id(id, writer)?;
    }
    writer.length(entries_added)?;

    let mut groups = stream.groups()?;
    writer.count(groups.len())?;
    groups.try_for_each(|group| encode_group(stream, &group?, writer))
}

fn encode_group(
    stream: &Stream<'_>,
    group: &ConsumerGroup<'_>,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    writer.string(group.name)?;
    write_id(group.last_id, writer)?;
    writer.length(group.entries_read.unwrap_or(UNKNOWN))?;

    let all_pending = stream.all_pending(group, None)?;
    writer.count(all_pending.len())?;
    for pending in all_pending {
        let pending = pending?;
        writer.bytes(&pending.id.to_bytes())?;
        writer.bytes(&pending.delivered_millis.to_le_bytes())?;
        writer.length(pending.delivery_count)?;
    }

    let consumers = stream.consumers(group)?;
    writer.count(consumers.len())?;
    for consumer in consumers {
        let consumer = consumer?;
        writer.string(consumer.name)?;
        writer.bytes(&consumer.seen_millis.to_le_bytes())?;
        writer.bytes(&consumer.active_millis.unwrap_or(UNKNOWN).to_le_bytes())?;

        let mut owned = stream.all_pending(group, Some(&consumer))?;
        writer.count(owned.len())?;
        owned.try_for_each(|pending| writer.bytes(&pending?.id.to_bytes()))?;
    }
    Ok(())
}

fn write_id(id: StreamId, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.length(id.millis)?;
    writer.length(id.sequence)
}
