//! Snapshot files. They are written under a temporary name, synced and renamed, and are completely
//! verified before use.

mod content;
mod reader;
mod writer;

pub(crate) use reader::{files_of, open, open_alone, scrub};
pub(crate) use writer::{DiskStage, extent_of, publish};

use crate::EntryId;

/// The name of the snapshot up to `last_included`.
pub(crate) fn name(last_included: EntryId) -> String {
    format!("snapshot-{:020}-{:020}.snap", last_included.index, last_included.term)
}

/// The last entry of the snapshot with this name.
pub(crate) fn id_of(name: &str) -> Option<EntryId> {
    let (index, term) = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?.split_once('-')?;
    let number = |digits: &str| {
        let is_number = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_number { digits.parse().ok() } else { None }
    };
    Some(EntryId::new(number(index)?, number(term)?))
}
