//! Decompresses LZF, with which Redis shortens strings.
//!
//! Each item begins with a control byte. If its upper three bits are 0, literal bytes follow.
//! Otherwise the item repeats earlier bytes: the upper bits give the length, and the lower five
//! bits begin the distance.

/// The maximum expansion factor: three compressed bytes can produce 264 bytes.
pub(super) const EXPANSION_MAX: usize = 88;

/// With this length in the control byte, the next byte adds to the length.
const LONG_MATCH: usize = 7;
const MATCH_LEN_OFFSET: usize = 2;

/// The bytes that `compressed` stands for. It stops early once it has more than `len_max` of them.
pub(super) fn decompress(mut compressed: &[u8], len_max: usize) -> Option<Vec<u8>> {
    let mut value = Vec::new();
    while !compressed.is_empty() && value.len() <= len_max {
        let mut next_byte = || compressed.split_off_first().map(|byte| usize::from(*byte));
        let control = next_byte()?;
        let upper_bits = control >> 5;
        let lower_bits = control & 0x1f;
        if upper_bits == 0 {
            value.extend(compressed.split_off(..=lower_bits)?);
            continue;
        }

        let extra_len = if upper_bits == LONG_MATCH { next_byte()? } else { 0 };
        let len = MATCH_LEN_OFFSET + upper_bits + extra_len;
        let distance = (lower_bits << 8) + next_byte()? + 1;
        // A match may overlap the bytes that it produces, so it is copied in several rounds.
        let start = value.len().checked_sub(distance)?;
        let end = value.len() + len;
        while value.len() < end {
            let count = (value.len() - start).min(end - value.len());
            value.extend_from_within(start..start + count);
        }
    }
    Some(value)
}
