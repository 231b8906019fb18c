//! Numbers of variable length, beside the other fields that snapshots are made of.

pub use oarlock_codec::fields::{Input, length};

/// Appends a number in LEB128: seven bits a byte, the lowest first.
pub(crate) fn put_varint(out: &mut impl Extend<u8>, mut number: u64) {
    while number >= 0x80 {
        out.extend([number as u8 | 0x80]);
        number >>= 7;
    }
    out.extend([number as u8]);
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

#[cold]
fn split_long_varint(bytes: &[u8]) -> (u64, &[u8]) {
    let mut input = Input(bytes);
    let number = input.varint("number").expect("values are as they were written");
    (number, input.0)
}
