//! Appends lengths, strings and numbers to a reply that is being made, or to a file.

use super::dialect::Dialect;
use super::format::{LENGTH_14_BITS, LENGTH_32_BITS, LENGTH_64_BITS};
use crate::budget::Budget;
use crate::level::costs::Work;
use crate::operation::OpError;

/// A callback that receives the bytes of a file.
pub(super) type Sink<'a> = &'a dyn Fn(&[u8]) -> Result<(), OpError>;

/// An encoder that appends to `out`, and fails before it would exceed the request's reply limit.
pub(super) struct Writer<'a> {
    pub(super) out: Vec<u8>,
    pub(super) budget: &'a Budget,
    /// If set, it receives the bytes, and `out` stays empty.
    pub(super) sink: Option<Sink<'a>>,
    pub(super) dialect: Dialect,
}

impl<'a> Writer<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self { out: Vec::new(), budget, sink: None, dialect: Dialect::FOR_DUMP }
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) -> Result<(), OpError> {
        if let Some(sink) = self.sink {
            return sink(bytes);
        }
        if !self.budget.has_room_for_answer(self.out.len() + bytes.len()) {
            return Err(OpError::AnswerTooLarge);
        }
        self.budget.charge(Work::EncodeItem { len: bytes.len() })?;
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    /// A number in the encoding of lengths, in its shortest form.
    pub(super) fn length(&mut self, len: u64) -> Result<(), OpError> {
        let [.., a, b, c, d] = len.to_be_bytes();
        match len {
            ..0x40 => self.bytes(&[d]),
            0x40..0x4000 => self.bytes(&[LENGTH_14_BITS | c, d]),
            0x4000..=0xffff_ffff => self.bytes(&[LENGTH_32_BITS, a, b, c, d]),
            _ => self.bytes(&[LENGTH_64_BITS]).and_then(|()| self.bytes(&len.to_be_bytes())),
        }
    }

    pub(super) fn count(&mut self, count: usize) -> Result<(), OpError> {
        self.length(count as u64)
    }

    pub(super) fn string(&mut self, bytes: &[u8]) -> Result<(), OpError> {
        self.count(bytes.len())?;
        self.bytes(bytes)
    }
}
