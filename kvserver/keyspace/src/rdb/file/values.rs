//! Skips a value in a file, or splits it into its parts.

use std::io::{Read, Seek};

use super::part::{EntryId, Obstacle, Part};
use super::window::Input;
use super::zipmap;
use crate::commands::stream::id::StreamId;
use crate::commands::stream::value::History;
use crate::key::Kind;
use crate::rdb::decode::{Packing, kind_of, unpack_scored};
use crate::rdb::format::value_type::{HASH_EXPIRING, HASH_EXPIRING_LISTPACK, HASH_EXPIRING_VALKEY};
use crate::rdb::format::{DecodeError, require, value_type};
use crate::rdb::reader::{Reader, Source as _};
use crate::rdb::{expiring_hash, stream, stream_node};

/// A callback that receives each part of a value.
pub(super) type Visit<'f> = &'f mut dyn FnMut(Part<'_>) -> Result<(), DecodeError>;

/// Value types that occur in files, but that `RESTORE` does not accept.
const MODULE: u8 = 7;
const HASH_ZIPMAP: u8 = 9;
const ARRAY: u8 = 28;

/// A value type that only Oarlock uses, in files that it copies from a running server. It replaces a value whose type
/// is unknown. Its content is a single byte: the number of the unknown type.
pub(super) const PLACEHOLDER: u8 = 200;

/// Whether the reader can find the end of a value of this type. Valkey and Redis use different numbers for the types
/// added after Redis 7.2.
pub(super) fn is_known(value_type: u8, is_valkey: bool) -> bool {
    let is_of_server =
        value_type <= value_type::STREAM_3 || (value_type == HASH_EXPIRING_VALKEY) == is_valkey;
    is_of_server && (kind_in_file(value_type).is_some() || [MODULE, ARRAY].contains(&value_type))
}

/// The kind of the values of this type, if a store has that kind.
pub(super) fn kind_in_file(value_type: u8) -> Option<Kind> {
    match value_type {
        HASH_ZIPMAP => Some(Kind::Hash),
        _ => kind_of(value_type),
    }
}

/// What the reader can tell about a module's data without the module.
pub(super) struct SkippedModule {
    /// The name of the module's data type.
    pub(super) name: String,
    /// The number of items other than zeros and empty strings.
    pub(super) nonzero_items: u64,
}

impl<R: Read + Seek> Input<'_, R> {
    /// Skips a value without decompressing it. Returns whether it is a stream with message IDs of idempotent producers.
    pub(super) fn skip_value(&mut self, value_type: u8) -> Result<bool, DecodeError> {
        if kind_of(value_type) != Some(Kind::Stream) {
            return self.skip_non_stream(value_type).map(|()| false);
        }

        self.repeat(|input| input.skip_strings(2))?;
        self.length()?;
        stream::take_history(self, value_type, 0)?;
        self.visit_groups(value_type, &mut |_| Ok(()))?;
        stream::skip_producers(self, value_type)
    }

    fn skip_non_stream(&mut self, value_type: u8) -> Result<(), DecodeError> {
        match value_type {
            value_type::STRING
            | value_type::LIST_ZIPLIST
            | value_type::SET_INTSET
            | value_type::SET_LISTPACK
            | value_type::HASH_ZIPLIST
            | value_type::HASH_LISTPACK
            | value_type::SORTED_SET_ZIPLIST
            | value_type::SORTED_SET_LISTPACK
            | HASH_ZIPMAP => self.skip_strings(1),
            value_type::LIST | value_type::SET | value_type::LIST_QUICKLIST => {
                self.repeat(|input| input.skip_strings(1))
            }
            value_type::HASH => self.repeat(|input| input.skip_strings(2)),
            value_type::LIST_QUICKLIST_2 => {
                self.repeat(|input| input.length().and_then(|_| input.skip_strings(1)))
            }
            value_type::SORTED_SET => {
                self.repeat(|input| input.skip_strings(1).and_then(|()| input.skip_number()))
            }
            value_type::SORTED_SET_TEXT => self.repeat(Self::skip_text_scored),
            HASH_EXPIRING => {
                self.skip_number()?;
                self.repeat(|input| input.length().and_then(|_| input.skip_strings(2)))
            }
            HASH_EXPIRING_LISTPACK => self.skip_number().and_then(|()| self.skip_strings(1)),
            HASH_EXPIRING_VALKEY => {
                self.repeat(|input| input.skip_strings(2).and_then(|()| input.skip_number()))
            }
            MODULE => self.skip_module().map(drop),
            ARRAY => self.skip_array(),
            PLACEHOLDER => self.window.skip(1),
            _ => Err(DecodeError::UnknownType(value_type)),
        }
    }

    /// Skips the data of a module.
    pub(super) fn skip_module(&mut self) -> Result<SkippedModule, DecodeError> {
        const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        const END: u64 = 0;
        const SIGNED: u64 = 1;
        const UNSIGNED: u64 = 2;
        const FLOAT: u64 = 3;
        const DOUBLE: u64 = 4;
        const STRING: u64 = 5;

        // An id has nine letters of six bits each, and then a version.
        let id = self.length()?;
        let letter = |nth: u32| char::from(LETTERS[(id >> (58 - 6 * nth)) as usize % 64]);
        let mut module = SkippedModule { name: (0..9).map(letter).collect(), nonzero_items: 0 };
        loop {
            let item = match self.length()? {
                END => return Ok(module),
                SIGNED | UNSIGNED => self.length()?,
                FLOAT => u64::from(u32::from_le_bytes(self.array()?)),
                DOUBLE => u64::from_le_bytes(self.array()?),
                STRING => self.skip_string()?,
                _ => return Err(DecodeError::Damaged),
            };
            module.nonzero_items += u64::from(item != 0);
        }
    }

    /// Reads a count, and calls `take` that many times.
    fn repeat(
        &mut self,
        mut take: impl FnMut(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        (0..self.length()?).try_for_each(|_| take(self))
    }

    pub(super) fn skip_strings(&mut self, count: usize) -> Result<(), DecodeError> {
        (0..count).try_for_each(|_| self.skip_string().map(drop))
    }

    /// Skips a time or a score.
    fn skip_number(&mut self) -> Result<(), DecodeError> {
        self.window.skip(8)
    }

    fn skip_text_scored(&mut self) -> Result<(), DecodeError> {
        self.skip_strings(1)?;
        let [len] = self.array()?;
        // The three highest lengths stand for NaN and the infinities, which have no text.
        self.window.skip(if len < 253 { len.into() } else { 0 })
    }

    /// Skips a value of the type `ARRAY`. It consists of a count, optionally the index of the last insertion, and then
    /// an index, a tag and a value for each element.
    fn skip_array(&mut self) -> Result<(), DecodeError> {
        const STRING: u64 = 0;
        const INTEGER: u64 = 1;
        const DOUBLE: u64 = 2;
        const SHORT_STRING: u64 = 3;

        let count = self.length()?;
        if self.length()? != 0 {
            self.length()?;
        }
        (0..count).try_for_each(|_| match self.length().and_then(|_| self.length())? {
            STRING | SHORT_STRING => self.skip_strings(1),
            INTEGER | DOUBLE => self.skip_number(),
            _ => Err(DecodeError::Damaged),
        })
    }

    /// Calls `visit` with each part of a value.
    pub(super) fn visit_value(
        &mut self,
        value_type: u8,
        visit: Visit<'_>,
    ) -> Result<Option<Obstacle>, DecodeError> {
        match (value_type, kind_of(value_type), Packing::of(value_type)) {
            (MODULE, ..) => return Ok(Some(Obstacle::Module(self.skip_module()?.name))),
            (ARRAY, ..) => return Ok(Some(Obstacle::Array)),
            (PLACEHOLDER, ..) => return self.array().map(|[it]| Some(Obstacle::UnknownType(it))),
            (HASH_ZIPMAP, ..) => {
                let budget = self.budget;
                let block = self.string()?;
                zipmap::unpack(Reader::new(&block, budget), |field, value| {
                    visit(Part::Field(field, value))
                })?;
            }
            (HASH_EXPIRING | HASH_EXPIRING_LISTPACK | HASH_EXPIRING_VALKEY, ..) => {
                expiring_hash::unpack(value_type, self, |field, value, time| match time {
                    Some(unix_millis) => visit(Part::ExpiringField(field, value, unix_millis)),
                    None => visit(Part::Field(field, value)),
                })?;
            }
            (_, Some(Kind::Stream), _) => return self.visit_stream(value_type, visit),
            (_, Some(Kind::String), _) => visit(Part::Bytes(&self.string()?))?,
            (_, Some(Kind::SortedSet), _) => {
                unpack_scored(value_type, self, |member, score| {
                    require(!score.is_nan())?;
                    visit(Part::Scored(member, score))
                })?;
            }
            (_, Some(Kind::Hash), Some(packing)) => {
                packing.unpack_pairs(self, |field, value| visit(Part::Field(field, value)))?;
            }
            (_, _, Some(packing)) => packing.unpack(self, &mut |it| visit(Part::Bytes(it)))?,
            _ => return Err(DecodeError::UnknownType(value_type)),
        }
        Ok(None)
    }

    fn visit_stream(
        &mut self,
        version: u8,
        visit: Visit<'_>,
    ) -> Result<Option<Obstacle>, DecodeError> {
        let budget = self.budget;
        let mut len = 0;
        let mut top_id = StreamId::MIN;
        self.repeat(|input| {
            let master_id = stream::take_master_id(input)?;
            stream_node::decode(master_id, &input.string()?, budget, &mut |id, items| {
                require(id > top_id)?;
                top_id = id;
                len += 1;
                visit(Part::Entry(EntryId(id), items))
            })
        })?;

        stream::take_length(self, version, len)?;
        let History { last_id, max_deleted_id, entries_added } =
            stream::take_history(self, version, len)?;
        require(last_id >= top_id)?;
        let [last_id, max_deleted_id] = [last_id, max_deleted_id].map(EntryId);
        visit(Part::History { last_id, max_deleted_id, entries_added })?;
        let obstacle = self.visit_groups(version, visit)?;
        stream::skip_producers(self, version)?;
        Ok(obstacle)
    }

    fn visit_groups(
        &mut self,
        version: u8,
        visit: Visit<'_>,
    ) -> Result<Option<Obstacle>, DecodeError> {
        let mut has_released = false;
        self.repeat(|input| {
            let mut group = stream::take_group(input, version)?;
            let last_id = EntryId(group.last_id);
            visit(Part::Group { name: &group.name, last_id, entries_read: group.entries_read })?;

            input.repeat(|input| {
                let stream::ConsumerHead { name, seen_millis, active_millis } =
                    stream::take_consumer(input, version)?;
                visit(Part::Consumer { name: &name, seen_millis, active_millis })?;
                input.repeat(|input| {
                    let pending = group.take_pending(input)?;
                    visit(Part::Pending {
                        id: EntryId(pending.id),
                        delivered_millis: pending.delivered_millis,
                        delivery_count: pending.delivery_count,
                    })
                })
            })?;
            has_released |= group.finish(input, version)?;
            Ok(())
        })?;
        Ok(has_released.then_some(Obstacle::ReleasedEntries))
    }
}
