//! Values with versions, as the labs have them since 2025. The store holds `version:value`, with a decimal version,
//! so versions go along with snapshots and moves like any value.

use crate::error::Error;

/// The value and the version in what the store holds.
pub(crate) fn split(stored: &[u8]) -> Result<(&[u8], u64), Error> {
    let parts = stored.iter().position(|&byte| byte == b':').and_then(|colon| {
        let version = str::from_utf8(&stored[..colon]).ok()?.parse().ok()?;
        (1..u64::MAX).contains(&version).then_some((&stored[colon + 1..], version))
    });
    let why = "the key was written without a version; delete it, or use it without versions";
    parts.ok_or_else(|| Error::Invalid(why.to_owned()))
}

/// What the store is to hold in place of `stored` after a put of `value` at `version`.
pub(super) fn put(stored: Option<&[u8]>, value: &[u8], version: u64) -> Result<Vec<u8>, Error> {
    match stored.map(split).transpose()? {
        None if version > 0 => Err(Error::NoKey),
        Some((_, current)) if current != version => Err(Error::WrongVersion),
        _ => Ok([format!("{}:", version + 1).as_bytes(), value].concat()),
    }
}
