//! Variable-length integers, and the other field encodings that snapshots use.

pub use oarlock_codec::fields::{Input, length};

/// Appends a number in LEB128: seven bits a byte, the lowest first.
pub(crate) fn put_varint(out: &mut impl Extend<u8>, mut number: u64) {
    while number >= 0x80 {
        out.extend([number as u8 | 0x80]);
        number >>= 7;
    }
    out.extend([number as u8]);
}

/// A buffer for up to three numbers that [`put_varint`] writes.
#[derive(Default)]
pub(crate) struct Varints {
    bytes: [u8; 30],
    len: usize,
}

impl Varints {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl Extend<u8> for Varints {
    #[inline]
    fn extend<I: IntoIterator<Item = u8>>(&mut self, bytes: I) {
        for byte in bytes {
            self.bytes[self.len] = byte;
            self.len += 1;
        }
    }
}

/// Takes a number that [`put_varint`] wrote from the beginning of a value that storage has verified.
#[inline]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> u64 {
    let (number, rest) = match *bytes {
        [low @ ..0x80, rest @ ..] => (u64::from(*low), rest),
        [low, high @ ..0x80, rest @ ..] => (u64::from(low & 0x7f) | u64::from(*high) << 7, rest),
        _ => split_long_varint(bytes),
    };
    *bytes = rest;
    number
}

fn split_long_varint(bytes: &[u8]) -> (u64, &[u8]) {
    let mut number = 0;
    for (nth, byte) in bytes.iter().enumerate() {
        number |= u64::from(byte & 0x7f) << (7 * nth);
        if *byte < 0x80 {
            return (number, &bytes[nth + 1..]);
        }
    }
    panic!("values are as they were written, but one ends within a number");
}
