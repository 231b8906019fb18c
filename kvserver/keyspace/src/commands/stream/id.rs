//! The id of a stream's entry: in arguments, in replies, and as bytes.

use std::fmt::NumBuffer;

use crate::commands::prelude::*;
use crate::encoding::{put_varint, take_varint};

/// The maximum length of an id's text.
const TEXT_BYTES_MAX: usize = 127;

/// The id of an entry. Clients write it as `millis-sequence`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId {
    pub(crate) millis: u64,
    pub(crate) sequence: u64,
}

impl StreamId {
    /// `0-0`, which no entry has.
    pub(crate) const MIN: Self = Self { millis: 0, sequence: 0 };
    pub(crate) const MAX: Self = Self { millis: u64::MAX, sequence: u64::MAX };

    /// The id as big-endian bytes, which sort as ids do.
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.to_number().to_be_bytes()
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Self::from_number(u128::from_be_bytes(bytes))
    }

    /// The id at the end of the key of a tree element.
    pub(super) fn ending(key: &[u8]) -> Self {
        Self::from_bytes(*key.last_chunk().expect("the key ends with an id"))
    }

    /// Takes an id from `input`, where [`write`](Self::write) has put it.
    pub(super) fn take(input: &mut &[u8]) -> Self {
        Self { millis: take_varint(input), sequence: take_varint(input) }
    }

    pub(super) fn write(self, out: &mut impl Extend<u8>) {
        put_varint(out, self.millis);
        put_varint(out, self.sequence);
    }

    pub(super) fn next(self) -> Option<Self> {
        self.to_number().checked_add(1).map(Self::from_number)
    }

    fn previous(self) -> Option<Self> {
        self.to_number().checked_sub(1).map(Self::from_number)
    }

    pub(super) fn to_number(self) -> u128 {
        (u128::from(self.millis) << u64::BITS) | u128::from(self.sequence)
    }

    fn from_number(number: u128) -> Self {
        Self { millis: (number >> u64::BITS) as u64, sequence: number as u64 }
    }

    /// Parses `millis-sequence`, or `millis` alone for the sequence number 0.
    pub(super) fn parse(argument: &[u8]) -> CommandResult<Self> {
        Self::parse_with_default(argument, 0)
    }

    /// Like [`parse`](Self::parse), but also takes `-` and `+` for the lowest and the highest id.
    pub(super) fn parse_bound(argument: &[u8], default_sequence: u64) -> CommandResult<Self> {
        match argument {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with_default(argument, default_sequence),
        }
    }

    /// Parses the start of an interval, and returns the first id in it. `(` excludes the given id.
    pub(super) fn parse_start(argument: &[u8]) -> CommandResult<Self> {
        let Some(excluded) = argument.strip_prefix(b"(") else {
            return Self::parse_bound(argument, 0);
        };
        let first = Self::parse(excluded)?.next();
        first.ok_or_else(|| CommandError::new("invalid start ID for the interval"))
    }

    /// Parses the end of an interval, and returns the last id in it.
    pub(super) fn parse_end(argument: &[u8]) -> CommandResult<Self> {
        let Some(excluded) = argument.strip_prefix(b"(") else {
            return Self::parse_bound(argument, u64::MAX);
        };
        let last = Self::parse_with_default(excluded, u64::MAX)?.previous();
        last.ok_or_else(|| CommandError::new("invalid end ID for the interval"))
    }

    fn parse_with_default(argument: &[u8], default_sequence: u64) -> CommandResult<Self> {
        let number = |text: &str| text.trim_ascii_start().parse().ok();
        let parse = |text: &str| match text.split_once('-') {
            Some((millis, sequence)) => number(millis).zip(number(sequence)),
            None => number(text).zip(Some(default_sequence)),
        };

        let short = (argument.len() <= TEXT_BYTES_MAX).then_some(argument);
        let parts = short.and_then(|short| parse(str::from_utf8(short).ok()?));
        let (millis, sequence) = parts.ok_or_else(invalid_id)?;
        Ok(Self { millis, sequence })
    }

    /// The id as clients write it.
    pub(super) fn to_text(self) -> Vec<u8> {
        let [mut millis, mut sequence] = [NumBuffer::new(), NumBuffer::new()];
        [self.millis.format_into(&mut millis), "-", self.sequence.format_into(&mut sequence)]
            .concat()
            .into_bytes()
    }
}

impl From<StreamId> for Reply {
    fn from(id: StreamId) -> Self {
        Self::Bulk(id.to_text())
    }
}

pub(super) fn invalid_id() -> CommandError {
    CommandError::new("Invalid stream ID specified as stream command argument")
}
