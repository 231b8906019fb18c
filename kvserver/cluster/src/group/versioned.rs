//! Versioned values, as the labs have had them since 2025.
//!
//! The version is stored as part of the value, in the form `version:value` with a decimal version. So snapshots and
//! slot migrations preserve versions without any special handling.

use crate::error::Error;

const NOT_VERSIONED: &str =
    "the key was written without a version; delete it, or use it without versions";

/// Splits the bytes in the store into the value and its version.
pub(crate) fn split(stored: &[u8]) -> Result<(&[u8], u64), Error> {
    parse(stored).ok_or_else(|| Error::Invalid(NOT_VERSIONED.to_owned()))
}

fn parse(stored: &[u8]) -> Option<(&[u8], u64)> {
    let colon = stored.iter().position(|&byte| byte == b':')?;
    let version = str::from_utf8(&stored[..colon]).ok()?.parse().ok()?;
    let value = &stored[colon + 1..];

    // Version 0 means that a key does not exist, and `u64::MAX` could not be raised.
    (1..u64::MAX).contains(&version).then_some((value, version))
}

/// Checks that `stored` has the `expected` version, and returns the bytes that replace it: `value`
/// with the next version. `stored` is `None` if the key does not exist.
pub(super) fn put(stored: Option<&[u8]>, value: &[u8], expected: u64) -> Result<Vec<u8>, Error> {
    match stored.map(split).transpose()? {
        None if expected > 0 => Err(Error::NoKey),
        Some((_, current)) if current != expected => Err(Error::WrongVersion),
        _ => {
            let prefix = format!("{}:", expected + 1);
            Ok([prefix.as_bytes(), value].concat())
        }
    }
}
