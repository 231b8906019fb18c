//! Password hashes. Passwords themselves are never stored in the log or in snapshots.

use std::fmt;

use sha2::{Digest as _, Sha256};

const HASH_BYTES: usize = 32;

/// The SHA-256 of a password, as Redis keeps it. It displays as 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, Eq)]
pub struct PasswordHash([u8; HASH_BYTES]);

impl PasswordHash {
    /// The hash of `password`.
    pub fn of(password: &[u8]) -> Self {
        Self(Sha256::digest(password).into())
    }

    /// Parses 64 hexadecimal digits in lower case.
    pub fn parse(digits: &str) -> Option<Self> {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if digits.len() != 2 * HASH_BYTES || !digits.bytes().all(is_digit) {
            return None;
        }

        let byte = |nth: usize| u8::from_str_radix(&digits[2 * nth..][..2], 16);
        Some(Self(std::array::from_fn(|nth| byte(nth).expect("two hexadecimal digits"))))
    }
}

impl PartialEq for PasswordHash {
    /// Compares in constant time, so that the timing does not reveal where two hashes differ.
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).fold(0, |differing, (a, b)| differing | (a ^ b)) == 0
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
