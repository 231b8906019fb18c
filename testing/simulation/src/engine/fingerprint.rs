//! A fast hash of numbers and bytes that gives the same result in every process.

use oarlock_sync::random::mix;

/// Returns `fingerprint` extended by one number.
pub(crate) fn add_number(fingerprint: u64, number: u64) -> u64 {
    // The rotation makes the result depend on the order of the two values.
    mix(fingerprint.rotate_left(23) ^ number)
}

/// Returns `fingerprint` extended by `bytes` and their length.
pub(crate) fn add_bytes(mut fingerprint: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        fingerprint = add_number(fingerprint, u64::from_le_bytes(*word));
    }
    let last_word = rest.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte));
    add_number(add_number(fingerprint, last_word), bytes.len() as u64)
}
