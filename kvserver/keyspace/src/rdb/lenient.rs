//! The payload decoder of feature level 1. It accepts only strings, and validates compressed ones less strictly.

use super::format::{COMPRESSED, DecodeError, LENGTH_64_BITS, require, value_type};
use super::lzf;
use super::reader::Reader;
use crate::budget::Budget;
use crate::commands::context::CommandResult;
use crate::commands::error::CommandError;
use crate::operation::VALUE_BYTES_MAX;

/// The string in `encoded`, which is a type and a value.
pub(super) fn string(encoded: &[u8], budget: &Budget) -> CommandResult<Vec<u8>> {
    match encoded {
        [value_type::STRING, COMPRESSED, rest @ ..] => Ok(compressed(Reader::new(rest, budget))?),
        [value_type::STRING, rest @ ..] => Ok(uncompressed(Reader::new(rest, budget))?),
        _ => Err(CommandError::new("Bad data format: only strings can be restored")),
    }
}

fn uncompressed(mut reader: Reader<'_, '_>) -> Result<Vec<u8>, DecodeError> {
    refuse_64_bits(&reader)?;
    let value = reader.string()?;
    reader.finish().map(|()| value.into_owned())
}

fn compressed(mut reader: Reader<'_, '_>) -> Result<Vec<u8>, DecodeError> {
    let mut take_length = || refuse_64_bits(&reader).and_then(|()| reader.length());
    let _compressed_len = take_length()?;
    let len = take_length()?;

    // A value that is too long is truncated here. The store then refuses it for its length.
    let value = lzf::decompress(reader.rest, VALUE_BYTES_MAX).ok_or(DecodeError::Damaged)?;
    require(value.len() as u64 == len || value.len() > VALUE_BYTES_MAX).map(|()| value)
}

fn refuse_64_bits(reader: &Reader<'_, '_>) -> Result<(), DecodeError> {
    require(reader.rest.first() != Some(&LENGTH_64_BITS))
}
