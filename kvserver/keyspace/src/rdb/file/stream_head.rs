//! Encodes a stream's consumer groups, without its entries, as a payload for `RESTORE`.
//!
//! A stream that is too large for one `RESTORE` is created from this payload, and its entries are then added with
//! `XADD`. `RESTORE` is needed because no other command can set a consumer's times, or make a deleted entry pending.

use super::part::Part;
use crate::budget::Budget;
use crate::commands::stream::groups::Pending;
use crate::commands::stream::id::StreamId;
use crate::commands::stream::value::History;
use crate::operation::OpError;
use crate::rdb::format::value_type;
use crate::rdb::payload::{STREAM_VERSION, seal};
use crate::rdb::stream::{self, ConsumerHead};
use crate::rdb::writer::Writer;

/// Collects the groups and consumers of a stream, and its first pending entries.
#[derive(Default)]
pub struct StreamHead {
    groups: Vec<Group>,
    pending_count: usize,
}

struct Group {
    name: Vec<u8>,
    last_id: StreamId,
    entries_read: Option<u64>,
    consumers: Vec<(ConsumerHead, Vec<Pending>)>,
}

impl StreamHead {
    /// The maximum number of pending entries in the payload. They take at most 3.1 MiB.
    pub const PENDING_MAX: usize = 65_536;

    /// Adds the next part of the stream.
    pub fn add(&mut self, part: Part<'_>) {
        match (part, self.groups.last_mut()) {
            (Part::Group { name, last_id, entries_read }, _) => {
                let consumers = Vec::new();
                self.groups.push(Group {
                    name: name.into(),
                    last_id: last_id.0,
                    entries_read,
                    consumers,
                });
            }
            (Part::Consumer { name, seen_millis, active_millis }, Some(group)) => {
                let head = ConsumerHead { name: name.into(), seen_millis, active_millis };
                group.consumers.push((head, Vec::new()));
            }
            (Part::Pending { id, delivered_millis, delivery_count }, Some(group)) => {
                let has_room = self.pending_count < Self::PENDING_MAX;
                if let Some((_, owned)) = group.consumers.last_mut().filter(|_| has_room) {
                    owned.push(Pending { id: id.0, owner: 0, delivered_millis, delivery_count });
                    self.pending_count += 1;
                }
            }
            _ => {}
        }
    }

    /// The payload of a stream that has these groups, and has never had an entry.
    pub fn payload(&self) -> Vec<u8> {
        let budget = Budget::unlimited();
        let mut writer = Writer::new(&budget);
        self.write(&mut writer).expect("the budget has no limit");
        seal(writer.out, STREAM_VERSION)
    }

    fn write(&self, writer: &mut Writer<'_>) -> Result<(), OpError> {
        writer.bytes(&[value_type::STREAM_3])?;
        writer.count(0)?;
        stream::write_history(0, StreamId::MIN, History::default(), writer)?;

        writer.count(self.groups.len())?;
        for group in &self.groups {
            stream::write_group(&group.name, group.last_id, group.entries_read, writer)?;
            let all_pending = || group.consumers.iter().flat_map(|(_, owned)| owned);
            writer.count(all_pending().count())?;
            all_pending().try_for_each(|pending| stream::write_pending(pending, writer))?;

            writer.count(group.consumers.len())?;
            for (head, owned) in &group.consumers {
                stream::write_consumer(&head.name, head.seen_millis, head.active_millis, writer)?;
                writer.count(owned.len())?;
                owned.iter().try_for_each(|pending| writer.bytes(&pending.id.to_bytes()))?;
            }
        }
        Ok(())
    }
}
