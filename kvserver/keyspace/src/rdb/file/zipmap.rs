//! Zipmaps: the small hashes of Redis before 2.6.
//!
//! ```text
//! u8   the number of fields, if it is below 254
//!      for each: the field's length, the field, the value's length, u8 unused bytes, the value, the unused bytes
//! u8   255
//! ```

use crate::rdb::format::DecodeError;
use crate::rdb::reader::Reader;

/// This byte is followed by a length of 32 bits. A lower one is the length.
const LONG_LENGTH: u8 = 254;
const END: u8 = 255;

/// Calls `add` with each field and its value.
pub(super) fn unpack(
    mut block: Reader<'_, '_>,
    mut add: impl FnMut(&[u8], &[u8]) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let _count = block.byte()?;
    while block.rest != [END] {
        let field_len = take_length(&mut block)?;
        let field = block.bytes(field_len)?;
        let value_len = take_length(&mut block)?;
        let unused_len = block.byte()?;
        add(field, block.bytes(value_len)?)?;
        block.bytes(unused_len.into())?;
    }
    Ok(())
}

fn take_length(block: &mut Reader<'_, '_>) -> Result<usize, DecodeError> {
    match block.byte()? {
        END => Err(DecodeError::Damaged),
        LONG_LENGTH => Ok(u32::from_le_bytes(block.array()?) as usize),
        len => Ok(len.into()),
    }
}
