//! Reads one object as a restore does, but without a bucket, for the fuzzer.

use std::sync::Arc;

use super::log_objects::LogObject;
use super::manifest::Manifest;
use crate::archive::blocks::Reader;
use crate::names::time_in;

/// Parses the decompressed `content` of the object `name`, which is a manifest or a log object. Returns its number of
/// entries, or `None` if it is invalid.
pub fn read_object(name: &str, content: &[u8]) -> Option<u64> {
    if time_in(name).is_some() {
        let manifest = Manifest::parse(content).ok()?;
        manifest.bytes();
        let counts = manifest.groups.values().map(|copy| copy.last_index - copy.base_index());
        return Some(counts.fold(0, u64::saturating_add));
    }

    let LogObject { first, last, .. } = LogObject::named(name.to_owned(), 0)?;
    let mut reader = Reader::from_bytes(Arc::new(content.to_vec()));
    for index in first..=last {
        assert_eq!(reader.entry_at(index).ok()??.id.index, index);
    }
    Some(last - first + 1)
}
