//! The Bloom filter of a block. It lets a lookup skip a block that does not contain the key, without reading the
//! block's index or records.
//!
//! A filter consists of 64-bit words. Each position sets up to five bits in a single word, so a lookup reads only one
//! word. The false positive rate is about 1 in 200.

const POSITIONS_PER_WORD: usize = 4;
const BITS_PER_POSITION: u32 = 5;

/// Builds the filter for these positions.
pub(super) fn of(positions: &[u64]) -> Vec<u8> {
    let mut words = vec![0_u64; positions.len().div_ceil(POSITIONS_PER_WORD)];
    for position in positions {
        let (nth, bits) = word_and_bits(*position, words.len());
        words[nth] |= bits;
    }
    words.into_iter().flat_map(u64::to_le_bytes).collect()
}

/// Whether `position` may be in `filter`. An empty filter matches every position.
pub(super) fn may_hold(filter: &[u8], position: u64) -> bool {
    let words = filter.as_chunks().0;
    let (nth, bits) = word_and_bits(position, words.len());
    words.get(nth).is_none_or(|word| u64::from_le_bytes(*word) & bits == bits)
}

/// The word and the bits of a position. This is part of the snapshot format, so it must never change.
fn word_and_bits(position: u64, words: usize) -> (usize, u64) {
    // The positions of chunks are consecutive numbers, so they are mixed first.
    let mix = |it: u64| (it ^ (it >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = mix(mix(position));
    let nth = (u128::from(hash) * words as u128) >> u64::BITS;

    let choices = mix(hash) >> 32;
    let bits = (0..BITS_PER_POSITION).fold(0, |bits, n| bits | (1 << ((choices >> (6 * n)) % 64)));
    (nth as usize, bits)
}
