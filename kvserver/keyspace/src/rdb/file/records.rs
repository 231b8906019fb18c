//! Reads an RDB file record by record. A value is skipped at first, and only decoded when the caller asks for its
//! parts.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read, Seek};
use std::ops::Range;

use super::part::{Obstacle, Part};
use super::values::{PLACEHOLDER, is_known, kind_in_file};
use super::window::{Input, WINDOW_BYTES, Window};
use super::{auxiliary, opcode};
use crate::budget::Budget;
use crate::key::Kind;
use crate::level::Level;
use crate::operation::{KEY_BYTES_MAX, OpError, VALUE_BYTES_MAX};
use crate::rdb::decode::kind_of;
use crate::rdb::expiring_hash;
use crate::rdb::format::{DecodeError, require, value_type};
use crate::rdb::payload::{CRC, STREAM_VERSION, TRAILER_BYTES, seal};
use crate::rdb::reader::Source as _;

/// The name of the format, and the version's digits.
const HEADER_BYTES: usize = 9;

/// Files end with a checksum from this version on.
const CHECKSUM_VERSION: u32 = 5;

/// The length of the end marker of a streamed snapshot. A server ends such a snapshot with this many random hexadecimal
/// digits, and `redis-cli --rdb -` includes them in its output.
const MARK_BYTES: usize = 40;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file does not begin like an RDB file.
    #[error("it is no RDB file: it does not begin with REDIS or VALKEY and a version")]
    NoRdbFile,
    /// The file ends too early.
    #[error(
        "it ends at offset {len}, within the record at offset {record}: the file is truncated, or a length in that record is corrupt"
    )]
    Cut {
        /// The file's length.
        len: u64,
        /// Where the last record begins.
        record: u64,
    },
    /// A record is malformed.
    #[error("it is damaged in the record at offset {record}, before offset {offset}")]
    Damaged {
        /// How far the record could be read.
        offset: u64,
        /// Where the record begins.
        record: u64,
    },
    /// A record has a type that this reader does not know, so its end is unknown too.
    #[error(
        "the record at offset {record} has the unknown type {number}: it is damaged, or needs a later version of Oarlock"
    )]
    UnknownType {
        /// The type or opcode.
        number: u8,
        /// Where the record begins.
        record: u64,
    },
    /// Slots were being migrated to the server, so the file has only some of their keys.
    #[error(
        "the record at offset {0} shows that slots were being migrated to the server; save the file again after the migration has finished"
    )]
    SlotsMoving(u64),
    /// The checksum at this offset is not that of the bytes before it.
    #[error("it is damaged: the checksum at offset {0} does not match the contents of the file")]
    Checksum(u64),
    /// Bytes follow the file's end, which is at this offset.
    #[error(
        "it has trailing data after the end of the RDB data at offset {0}; if it is an append-only file, load it with Redis and SAVE"
    )]
    Trailing(u64),
    /// Reading has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A record that holds data.
#[derive(Debug)]
#[non_exhaustive]
pub enum Record {
    /// A key and its value.
    Key(KeyRecord),
    /// A library of functions, with the first line of its code.
    Functions(String),
    /// Data of the module with this name that belongs to no key.
    ModuleData(String),
    /// A record of the module with this name that has only zeros and empty strings. Modules save such a record even if
    /// they were never used.
    EmptyModuleData(String),
    /// A script of the server's script cache.
    CachedScript,
    /// An auxiliary field with this name, which may hold data that the reader does not understand.
    UnknownField(String),
}

/// A key, and the location of its value in the file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KeyRecord {
    /// Where the record begins.
    pub offset: u64,
    /// The number of the key's database.
    pub db: u64,
    /// The key; empty if it is too long even to be read.
    pub key: Vec<u8>,
    /// The Unix time at which the key expires.
    pub expiry_millis: Option<u64>,
    /// About how many bytes the value has after decompression; at least as many as in the file.
    pub unpacked_bytes: u64,
    is_key_too_long: bool,
    value_type: u8,
    value: Range<u64>,
    /// The location of the fields in which KeyDB has saved the expiry times of the value's members. Usually empty.
    member_expiries: Range<u64>,
    /// Whether the value is a stream with message IDs of idempotent producers, which the store does not keep.
    pub has_producer_ids: bool,
    /// The longest value that the store takes.
    pub value_bytes_max: usize,
}

impl KeyRecord {
    /// The value's type; `None` if the store does not support it.
    pub fn kind(&self) -> Option<Kind> {
        kind_in_file(self.value_type)
    }

    /// Whether the value may have a [`Part::ExpiringField`].
    pub fn may_have_expiring_fields(&self) -> bool {
        expiring_hash::TYPES.contains(&self.value_type) || !self.member_expiries.is_empty()
    }

    /// Whether `RESTORE` supports the value's encoding and accepts a payload of its length, and the payload holds the
    /// whole value.
    pub fn fits_restore(&self) -> bool {
        /// The size of the length prefix of the longest string that the store accepts.
        const LENGTH_BYTES: usize = 5;

        let len = self.value.end - self.value.start;
        kind_of(self.value_type).is_some()
            && self.member_expiries.is_empty()
            && len <= (self.value_bytes_max + LENGTH_BYTES) as u64
    }
}

/// Reads an RDB file of Redis 2.6 to 8, of Valkey or of KeyDB. It treats the file as untrusted.
pub struct RdbReader<R> {
    window: Window<R>,
    budget: Budget,
    is_valkey: bool,
    has_checksum: bool,
    is_append_only_base: bool,
    library_code: Vec<u8>,
    db: u64,
    /// The expiry time of the next key. An auxiliary field can be returned between that time and its key.
    next_expiry_millis: Option<u64>,
    /// Where the next record begins.
    next: u64,
}

impl<R: Read + Seek> RdbReader<R> {
    /// Reads the file's header.
    pub fn open(file: R) -> Result<Self, FileError> {
        let mut reader = Self::new(file)?;
        let Ok(header) = reader.input().array::<HEADER_BYTES>() else {
            let failure = reader.window.failure.take();
            let failure = failure.filter(|error| error.kind() != io::ErrorKind::UnexpectedEof);
            return Err(failure.map_or(FileError::NoRdbFile, FileError::Io));
        };
        let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse::<u32>().ok());

        reader.has_checksum = version.ok_or(FileError::NoRdbFile)? >= CHECKSUM_VERSION;
        reader.is_valkey = header.starts_with(b"VALKEY");
        reader.next = HEADER_BYTES as u64;
        Ok(reader.for_values_of(VALUE_BYTES_MAX))
    }

    /// The same reader, for a store that takes values of up to `bytes_max`.
    #[must_use]
    pub fn for_values_of(mut self, bytes_max: usize) -> Self {
        self.budget.limits.value_bytes = bytes_max;
        self
    }

    fn new(file: R) -> io::Result<Self> {
        let window = Window::new(file)?;
        let mut budget = Budget::unlimited();
        budget.rules = Level::HIGHEST.rules();
        Ok(Self {
            window,
            budget,
            is_valkey: false,
            has_checksum: false,
            is_append_only_base: false,
            library_code: Vec::new(),
            db: 0,
            next_expiry_millis: None,
            next: 0,
        })
    }

    fn input(&mut self) -> Input<'_, R> {
        Input { window: &mut self.window, budget: &self.budget }
    }

    /// How many bytes of the file are before the next record.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// Whether the records so far mark the file as the base file of an append-only directory. Later writes are then in
    /// other files.
    pub fn is_append_only_base(&self) -> bool {
        self.is_append_only_base
    }

    /// The whole code of the last [`Record::Functions`].
    pub fn library_code(&self) -> &[u8] {
        &self.library_code
    }

    /// The next record, or `None` at the end of the file.
    pub fn next_record(&mut self) -> Result<Option<Record>, FileError> {
        loop {
            let offset = self.next;
            self.window.position = offset;
            let [first] = self.input().array().map_err(|error| self.explain(error, offset))?;
            if first == opcode::END {
                return Ok(None);
            }
            if first == opcode::SLOT_IMPORT && self.is_valkey {
                return Err(FileError::SlotsMoving(offset));
            }

            let record = self.take_record(first, offset);
            let record = record.map_err(|error| self.explain(error, offset))?;
            self.next = self.window.position;
            if record.is_some() {
                return Ok(record);
            }
        }
    }

    /// Reads the record that begins with the byte `first`. Returns `None` for a record that holds only metadata, such
    /// as the next key's expiry.
    fn take_record(&mut self, first: u8, offset: u64) -> Result<Option<Record>, DecodeError> {
        let mut input = Input { window: &mut self.window, budget: &self.budget };
        match first {
            opcode::SELECT => self.db = input.length()?,
            opcode::EXPIRY_MILLIS => {
                self.next_expiry_millis =
                    Some(i64::from_le_bytes(input.array()?).try_into().unwrap_or(0));
            }
            opcode::EXPIRY_SECONDS => {
                self.next_expiry_millis =
                    Some(1000 * u64::from(u32::from_le_bytes(input.array()?)));
            }
            opcode::PROPERTY => return self.take_auxiliary_field(),
            opcode::FREQUENCY => input.window.skip(1)?,
            opcode::IDLE_TIME => _ = input.length()?,
            opcode::DATABASE_SIZES => (0..2).try_for_each(|_| input.length().map(drop))?,
            opcode::SLOT_SIZES => (0..3).try_for_each(|_| input.length().map(drop))?,
            opcode::MODULE_DATA => {
                // The server itself writes the first item, which says whether the record precedes or follows the keys.
                let module = input.skip_module()?;
                return Ok(Some(if module.nonzero_items > 1 {
                    Record::ModuleData(module.name)
                } else {
                    Record::EmptyModuleData(module.name)
                }));
            }
            opcode::FUNCTIONS => {
                self.library_code = input.string()?.into_owned();
                let first_line =
                    self.library_code.split(|byte| *byte == b'\n').next().unwrap_or_default();
                return Ok(Some(Record::Functions(first_line.escape_ascii().to_string())));
            }
            opcode::SLOT_IMPORT.. => return Err(DecodeError::UnknownType(first)),
            value_type => {
                let expiry_millis = self.next_expiry_millis.take();
                return self.take_key(value_type, offset, expiry_millis).map(Some);
            }
        }
        Ok(None)
    }

    /// Reads the name and the value of an auxiliary field. Returns `None` for a field that holds only metadata.
    fn take_auxiliary_field(&mut self) -> Result<Option<Record>, DecodeError> {
        let name = self.input().string()?.into_owned();
        if name == auxiliary::APPEND_ONLY_BASE {
            let is_base = *self.input().string()? == *b"1";
            self.is_append_only_base = is_base;
            return Ok(None);
        }

        self.input().skip_strings(1)?;
        if name == auxiliary::CACHED_SCRIPT {
            return Ok(Some(Record::CachedScript));
        }
        let is_unknown = !auxiliary::is_metadata(&name);
        Ok(is_unknown.then(|| Record::UnknownField(name.escape_ascii().to_string())))
    }

    fn take_key(
        &mut self,
        value_type: u8,
        offset: u64,
        expiry_millis: Option<u64>,
    ) -> Result<Record, DecodeError> {
        if value_type != PLACEHOLDER && !is_known(value_type, self.is_valkey) {
            return Err(DecodeError::UnknownType(value_type));
        }

        let key = match self.input().string().map(std::borrow::Cow::into_owned) {
            Err(DecodeError::Store(_)) => None,
            key => Some(key?),
        };
        let begin = self.window.position;
        self.window.skipped_bytes = 0;
        let has_producer_ids = self.input().skip_value(value_type)?;

        let value = begin..self.window.position;
        let unpacked_bytes = self.window.skipped_bytes.max(value.end - value.start);
        let member_expiries = self.input().skip_member_expiries();
        Ok(Record::Key(KeyRecord {
            offset,
            db: self.db,
            value_bytes_max: self.budget.limits.value_bytes,
            is_key_too_long: key.as_ref().is_none_or(|key| key.len() > KEY_BYTES_MAX),
            key: key.unwrap_or_default(),
            expiry_millis,
            unpacked_bytes,
            value_type,
            value,
            member_expiries,
            has_producer_ids,
        }))
    }

    /// Reads the whole file again, and compares its checksum with the one stored at its end. Returns the checksum. Call
    /// this after the last record has been read.
    pub fn verify_checksum(&mut self) -> Result<u64, FileError> {
        let end = self.next + 1;
        let computed = self.checksum_up_to(end).map_err(|error| self.explain(error, self.next))?;
        if self.has_checksum {
            let stored = self.input().array().map_err(|error| self.explain(error, self.next))?;
            if ![0, computed].contains(&u64::from_le_bytes(stored)) {
                return Err(FileError::Checksum(end));
            }
        }
        let after_checksum = self.window.position;
        let has_mark = self.window.len - after_checksum == MARK_BYTES as u64
            && self.window.take(MARK_BYTES).is_ok_and(|it| it.iter().all(u8::is_ascii_hexdigit));
        if after_checksum < self.window.len && !has_mark {
            return Err(FileError::Trailing(after_checksum));
        }
        Ok(computed)
    }

    fn checksum_up_to(&mut self, end: u64) -> Result<u64, DecodeError> {
        let mut digest = CRC.digest();
        self.window.position = 0;
        while self.window.position < end {
            let len = (end - self.window.position).min(WINDOW_BYTES as u64);
            digest.update(self.window.take(len as usize)?);
        }
        Ok(digest.finalize())
    }

    /// Calls `visit` with each part of the value, and stops at the first error.
    ///
    /// If the store cannot hold the key, it returns the reason. `visit` may then have seen only some of the parts, or
    /// none.
    pub fn visit<E: From<FileError>>(
        &mut self,
        record: &KeyRecord,
        mut visit: impl FnMut(Part<'_>) -> Result<(), E>,
    ) -> Result<Option<Obstacle>, E> {
        if record.is_key_too_long {
            return Ok(Some(Obstacle::KeyTooLong));
        }
        if !record.member_expiries.is_empty() && record.kind() != Some(Kind::Hash) {
            return Ok(Some(Obstacle::ExpiringMembers));
        }
        let member_expiries = self.input().member_expiries(&record.member_expiries);
        let member_expiries = match member_expiries {
            Ok(expiries) => expiries,
            Err(error) => return self.obstacle_from(error, record).map_err(E::from),
        };

        let mut visitor_error = None;
        self.window.position = record.value.start;
        let visited = self.input().visit_value(record.value_type, &mut |part| {
            if longest_string(part) > record.value_bytes_max {
                return Err(OpError::ValueTooLong.into());
            }
            visitor_error = visit(with_expiry(part, &member_expiries)).err();
            require(visitor_error.is_none())
        });
        match (visited, visitor_error) {
            (_, Some(error)) => Err(error),
            (Ok(obstacle), _) => Ok(obstacle),
            (Err(error), _) => self.obstacle_from(error, record).map_err(E::from),
        }
    }

    /// Classifies an error in the value of `record`. An exceeded limit affects only that key, while any other error
    /// means that the file cannot be read.
    fn obstacle_from(
        &mut self,
        error: DecodeError,
        record: &KeyRecord,
    ) -> Result<Option<Obstacle>, FileError> {
        match error {
            DecodeError::Store(_) => Ok(Some(Obstacle::ValueTooLong(record.value_bytes_max))),
            _ => Err(self.explain(error, record.offset)),
        }
    }

    /// The reason why the store cannot hold the key, if there is one. The value is read only if its type and size are
    /// not enough to show that the store can hold it.
    pub fn obstacle(&mut self, record: &KeyRecord) -> Result<Option<Obstacle>, FileError> {
        let is_plain = kind_of(record.value_type).is_some()
            && record.value_type != value_type::STREAM_5
            && record.member_expiries.is_empty()
            && record.unpacked_bytes <= record.value_bytes_max as u64;
        if is_plain && !record.is_key_too_long {
            return Ok(None);
        }
        self.visit(record, |_| Ok(()))
    }

    /// The payload of `RESTORE` for a value that [fits](KeyRecord::fits_restore).
    pub fn payload(&mut self, record: &KeyRecord) -> Result<Vec<u8>, FileError> {
        assert!(record.fits_restore(), "the record at {} fits no RESTORE", record.offset);
        let len = (record.value.end - record.value.start) as usize;
        let mut payload = Vec::with_capacity(1 + len + TRAILER_BYTES);
        payload.push(record.value_type);

        self.window.position = record.value.start;
        let copied = self.window.take(len).map(|bytes| payload.extend_from_slice(bytes));
        copied.map_err(|error| self.explain(error, record.offset))?;
        Ok(seal(payload, STREAM_VERSION))
    }

    fn explain(&mut self, error: DecodeError, record: u64) -> FileError {
        match (self.window.failure.take(), error) {
            (Some(error), _) if error.kind() == io::ErrorKind::UnexpectedEof => {
                FileError::Cut { len: self.window.len, record }
            }
            (Some(error), _) => FileError::Io(error),
            (None, DecodeError::UnknownType(number)) => FileError::UnknownType { number, record },
            (None, _) => FileError::Damaged { offset: self.window.position, record },
        }
    }
}

impl<'a> RdbReader<Cursor<&'a [u8]>> {
    /// Like [`visit`](Self::visit), for the value in a payload of `DUMP`. Returns the value's kind.
    pub fn visit_payload(
        payload: &'a [u8],
        mut visit: impl FnMut(Part<'_>),
    ) -> Result<Option<Kind>, FileError> {
        let mut reader = Self::new(Cursor::new(payload))?;
        let visited = reader.input().array().and_then(|[value_type]| {
            reader.input().visit_value(value_type, &mut |part| {
                visit(part);
                Ok(())
            })?;
            Ok(kind_in_file(value_type))
        });
        visited.map_err(|error| reader.explain(error, 0))
    }
}

/// Adds its expiry time to `part`, if it is a hash field that is listed in `expiries`.
fn with_expiry<'a>(part: Part<'a>, expiries: &BTreeMap<Vec<u8>, u64>) -> Part<'a> {
    let Part::Field(field, value) = part else { return part };
    expiries.get(field).map_or(part, |millis| Part::ExpiringField(field, value, *millis))
}

fn longest_string(part: Part<'_>) -> usize {
    match part {
        Part::Bytes(bytes) | Part::Scored(bytes, _) => bytes.len(),
        Part::Group { name, .. } | Part::Consumer { name, .. } => name.len(),
        Part::Field(field, value) | Part::ExpiringField(field, value, _) => {
            field.len().max(value.len())
        }
        Part::Entry(_, items) => items.iter().map(|item| item.len()).max().unwrap_or(0),
        Part::History { .. } | Part::Pending { .. } => 0,
    }
}
