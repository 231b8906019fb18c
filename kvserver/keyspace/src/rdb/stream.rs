//! A stream with its groups. Numbers have the encoding of lengths, and times are `i64`
//! milliseconds.
//!
//! ```text
//! stream:    the nodes (`stream_node`), the number of entries, the last id,
//!            since version 2: the first id, the highest deleted id, entries added;
//!            the number of groups, the groups;
//!            since version 4: two limits, the producers with their messages' ids, two counts
//! group:     name, last id, since version 2: entries read;
//!            the number of pending entries, for each: id in 16 bytes, delivery time and count;
//!            the number of consumers, the consumers;
//!            since version 5: the number of pending entries without a consumer, their ids
//! consumer:  name, seen time, since version 3: active time;
//!            the number of its pending entries, for each: id in 16 bytes
//! ```

use std::collections::BTreeMap;

use super::format::{DecodeError, require, value_type};
use super::reader::{Reader, Source};
use super::stream_node;
use super::writer::Writer;
use crate::collection::Closed;
use crate::commands::stream::groups::{ConsumerGroup, Pending};
use crate::commands::stream::id::StreamId;
use crate::commands::stream::lag::StreamSummary;
use crate::commands::stream::value::{History, Stream};
use crate::database::Database;
use crate::level::costs::Work;
use crate::level::sizes;
use crate::operation::OpError;

/// Stands for a count or a time that is not known: -1.
const UNKNOWN: u64 = u64::MAX;

/// The fields of a consumer group that precede its consumers.
pub(super) struct GroupHead {
    pub(super) name: Vec<u8>,
    pub(super) last_id: StreamId,
    pub(super) entries_read: Option<u64>,
    /// The pending entries whose consumers have not been read yet.
    unowned: BTreeMap<StreamId, Pending>,
}

/// The fields of a consumer that precede its pending entries.
pub(super) struct ConsumerHead {
    pub(super) name: Vec<u8>,
    pub(super) seen_millis: u64,
    pub(super) active_millis: Option<u64>,
}

/// Takes a stream from `reader`. `version` is one of the types of streams.
pub(super) fn decode(
    data: &Database<'_>,
    key: &[u8],
    version: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<Closed, DecodeError> {
    let mut stream = Stream::new(data, key)?;
    for _ in 0..reader.length()? {
        let master_id = take_master_id(reader)?;
        stream_node::decode(master_id, &reader.string()?, &data.budget, &mut |id, items| {
            require(id > stream.body.history.last_id)?;
            items
                .iter()
                .try_for_each(|item| stream.chunks.budget().check_lengths(&[], item.len()))?;
            Ok(stream.append(id, items)?)
        })?;
    }

    let len = stream.len() as u64;
    take_length(reader, version, len)?;
    let history = take_history(reader, version, len)?;
    require(history.last_id >= stream.body.history.last_id)?;
    stream.body.history = history;

    for _ in 0..reader.length()? {
        decode_group(&mut stream, version, reader)?;
    }
    skip_producers(reader, version)?;
    Ok(stream.close())
}

fn decode_group(
    stream: &mut Stream<'_>,
    version: u8,
    reader: &mut Reader<'_, '_>,
) -> Result<(), DecodeError> {
    let mut head = take_group(reader, version)?;
    let name = std::mem::take(&mut head.name);
    stream.chunks.budget().check_lengths(&[], name.len())?;
    if version == value_type::STREAM_1 {
        head.entries_read = StreamSummary::of(stream)?.added_up_to(head.last_id);
    }
    require(stream.group(&name)?.is_none())?;
    let group = stream.create_group(&name, head.last_id, head.entries_read)?;

    for _ in 0..reader.length()? {
        let ConsumerHead { name, seen_millis, active_millis } = take_consumer(reader, version)?;
        stream.chunks.budget().check_lengths(&[], name.len())?;
        require(stream.consumer(&group, &name)?.is_none())?;
        let mut consumer = stream.create_consumer(&group, &name, seen_millis)?;
        consumer.active_millis = active_millis;
        stream.put_consumer(&group, &consumer)?;

        for _ in 0..reader.length()? {
            let pending = head.take_pending(reader)?;
            stream.put_pending(&group, Pending { owner: consumer.number, ..pending })?;
        }
    }
    if head.finish(reader, version)? { Err(DecodeError::ReleasedEntries) } else { Ok(()) }
}

pub(super) fn take_master_id<'b>(reader: &mut impl Source<'b>) -> Result<StreamId, DecodeError> {
    (*reader.string()?).try_into().map(StreamId::from_bytes).map_err(|_| DecodeError::Damaged)
}

/// Reads the number of entries, which must be `len`. A wrong number is tolerated in the oldest stream format, because
/// Redis before 5.0 wrote wrong ones.
pub(super) fn take_length<'b>(
    reader: &mut impl Source<'b>,
    version: u8,
    len: u64,
) -> Result<(), DecodeError> {
    let may_be_wrong =
        version == value_type::STREAM_1 && reader.budget().rules.restores_all_dialects;
    require(reader.length()? == len || may_be_wrong)
}

/// Takes what follows the number of entries, which is `len`.
pub(super) fn take_history<'b>(
    reader: &mut impl Source<'b>,
    version: u8,
    len: u64,
) -> Result<History, DecodeError> {
    let last_id = take_id(reader)?;
    if version == value_type::STREAM_1 {
        return Ok(History { last_id, max_deleted_id: StreamId::MIN, entries_added: len });
    }
    let _first_id = take_id(reader)?;
    Ok(History { last_id, max_deleted_id: take_id(reader)?, entries_added: reader.length()? })
}

pub(super) fn take_group<'b>(
    reader: &mut impl Source<'b>,
    version: u8,
) -> Result<GroupHead, DecodeError> {
    let name = reader.string()?.into_owned();
    let last_id = take_id(reader)?;
    let entries_read = if version >= value_type::STREAM_2 { reader.length()? } else { UNKNOWN };
    let entries_read = Some(entries_read).filter(|read| *read != UNKNOWN);

    let mut unowned = BTreeMap::new();
    for _ in 0..reader.length()? {
        let id = StreamId::from_bytes(reader.array()?);
        let delivered_millis = take_time(reader)?.unwrap_or(0);
        let pending = Pending { id, owner: 0, delivered_millis, delivery_count: reader.length()? };
        let len = 2 * (sizes::STREAM_ID_BYTES + sizes::PENDING_BYTES);
        reader.budget().charge(Work::NewElement { len })?;
        require(unowned.insert(id, pending).is_none())?;
    }
    Ok(GroupHead { name, last_id, entries_read, unowned })
}

impl GroupHead {
    /// Takes the id of one of a consumer's pending entries, and returns that entry.
    pub(super) fn take_pending<'b>(
        &mut self,
        reader: &mut impl Source<'b>,
    ) -> Result<Pending, DecodeError> {
        self.unowned.remove(&StreamId::from_bytes(reader.array()?)).ok_or(DecodeError::Damaged)
    }

    /// Takes what follows the consumers. Returns whether any pending entry has no consumer.
    pub(super) fn finish<'b>(
        mut self,
        reader: &mut impl Source<'b>,
        version: u8,
    ) -> Result<bool, DecodeError> {
        let released_count = if version >= value_type::STREAM_5 { reader.length()? } else { 0 };
        (0..released_count).try_for_each(|_| self.take_pending(reader).map(drop))?;
        require(self.unowned.is_empty()).map(|()| released_count > 0)
    }
}

pub(super) fn take_consumer<'b>(
    reader: &mut impl Source<'b>,
    version: u8,
) -> Result<ConsumerHead, DecodeError> {
    let name = reader.string()?.into_owned();
    let seen = take_time(reader)?;
    let active_millis = if version >= value_type::STREAM_3 { take_time(reader)? } else { seen };
    Ok(ConsumerHead { name, seen_millis: seen.unwrap_or(0), active_millis })
}

/// Skips the state that Redis keeps for `XADD … IDMP`, an option that this store does not support. Returns whether that
/// state includes the ID of any message.
pub(super) fn skip_producers<'b>(
    reader: &mut impl Source<'b>,
    version: u8,
) -> Result<bool, DecodeError> {
    if version < value_type::STREAM_4 {
        return Ok(false);
    }

    let mut has_ids = false;
    let _limits = [reader.length()?, reader.length()?];
    for _ in 0..reader.length()? {
        reader.string()?;
        for _ in 0..reader.length()? {
            reader.string()?;
            take_id(reader)?;
            has_ids = true;
        }
    }
    let _counts = [reader.length()?, reader.length()?];
    Ok(has_ids)
}

fn take_id<'b>(reader: &mut impl Source<'b>) -> Result<StreamId, DecodeError> {
    Ok(StreamId { millis: reader.length()?, sequence: reader.length()? })
}

/// A Unix time, or `None` for a negative one.
fn take_time<'b>(reader: &mut impl Source<'b>) -> Result<Option<u64>, DecodeError> {
    Ok(i64::from_le_bytes(reader.array()?).try_into().ok())
}

/// Appends the content of `stream`, in version 2 or 3.
pub(super) fn encode(stream: &Stream<'_>, writer: &mut Writer<'_>) -> Result<(), OpError> {
    stream_node::encode_all(stream, writer)?;

    let first_id = stream.first_entry()?.map_or(StreamId::MIN, |entry| entry.id);
    write_history(stream.len(), first_id, stream.body.history, writer)?;

    let mut groups = stream.groups()?;
    writer.count(groups.len())?;
    groups.try_for_each(|group| encode_group(stream, &group?, writer))
}

fn encode_group(
    stream: &Stream<'_>,
    group: &ConsumerGroup<'_>,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    write_group(group.name, group.last_id, group.entries_read, writer)?;

    let all_pending = stream.all_pending(group, None)?;
    writer.count(all_pending.len())?;
    for pending in all_pending {
        write_pending(&pending?, writer)?;
    }

    let consumers = stream.consumers(group)?;
    writer.count(consumers.len())?;
    for consumer in consumers {
        let consumer = consumer?;
        write_consumer(consumer.name, consumer.seen_millis, consumer.active_millis, writer)?;

        let mut owned = stream.all_pending(group, Some(&consumer))?;
        writer.count(owned.len())?;
        owned.try_for_each(|pending| writer.bytes(&pending?.id.to_bytes()))?;
    }
    Ok(())
}

pub(super) fn write_history(
    len: usize,
    first_id: StreamId,
    history: History,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    writer.count(len)?;
    for id in [history.last_id, first_id, history.max_deleted_id] {
        write_id(id, writer)?;
    }
    writer.length(history.entries_added)
}

/// Appends the fields of a consumer group that precede its pending entries.
pub(super) fn write_group(
    name: &[u8],
    last_id: StreamId,
    entries_read: Option<u64>,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    writer.string(name)?;
    write_id(last_id, writer)?;
    writer.length(entries_read.unwrap_or(UNKNOWN))
}

pub(super) fn write_pending(pending: &Pending, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.bytes(&pending.id.to_bytes())?;
    writer.bytes(&pending.delivered_millis.to_le_bytes())?;
    writer.length(pending.delivery_count)
}

/// Appends the fields of a consumer that precede its pending entries.
pub(super) fn write_consumer(
    name: &[u8],
    seen_millis: u64,
    active_millis: Option<u64>,
    writer: &mut Writer<'_>,
) -> Result<(), OpError> {
    writer.string(name)?;
    writer.bytes(&seen_millis.to_le_bytes())?;
    if writer.dialect.has_active_times {
        writer.bytes(&active_millis.unwrap_or(UNKNOWN).to_le_bytes())?;
    }
    Ok(())
}

fn write_id(id: StreamId, writer: &mut Writer<'_>) -> Result<(), OpError> {
    writer.length(id.millis)?;
    writer.length(id.sequence)
}
