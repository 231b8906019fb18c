//! Names, writes and reads the objects in which a bucket stores one group's log. An object is named
//! `LAST-FIRST-TIME-NODE-MARK`: its last and first log index, the time of the upload, the uploading node, and a
//! checksum of its last entry. It contains blocks of entries, in the same format as an archive file.
//!
//! The name begins with the last index because S3 lists objects in name order. A listing that starts at a given index
//! therefore returns exactly the objects that contain that entry or later ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use oarlock_bucket::{Bucket, Listing, Object};
use oarlock_storage::Entry;
use serde::{Deserialize, Serialize};

use super::layout::{pack, unpack};
use super::parallel;
use crate::archive::blocks::{self, Reader};
use crate::archive::names::unix_time;
use crate::error::Error;

/// A reader prefetches at most this many objects, and at most `AHEAD_BYTES`.
const AHEAD_OBJECTS: usize = 32;
const AHEAD_BYTES: u64 = 16 << 20;

/// One object, with consecutive entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogObject {
    pub(super) name: String,
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The Unix time at which it was sent.
    pub(crate) time: Duration,
    /// See [`mark_of`].
    pub(crate) mark: u32,
    bytes: u64,
}

/// A range of consecutive entries that has been uploaded to the bucket.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Sent {
    pub(super) first: u64,
    pub(super) last: u64,
    /// See [`mark_of`].
    pub(super) mark: u32,
}

/// A checksum of an object's last `entry`. It distinguishes that entry from one with the same index in a diverged
/// history of the group.
pub(crate) fn mark_of(entry: &Entry) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&entry.id.term.to_le_bytes());
    hasher.update(&entry.data);
    hasher.finalize()
}

impl LogObject {
    /// Writes `entries`, which are consecutive, as `node`.
    pub(super) fn write(log: &Bucket, entries: &[Entry], node: u64) -> Result<Self, Error> {
        let (first, last) = (&entries[0], &entries[entries.len() - 1]);
        let name = format!(
            "{:020}-{:020}-{}-{node}-{:08x}",
            last.id.index,
            first.id.index,
            unix_time().as_micros(),
            mark_of(last)
        );
        let mut content = Vec::new();
        blocks::write(&mut content, entries)?;
        let packed = pack(&content);
        log.put(&name, &packed)?;
        Ok(Self::named(name, packed.len() as u64).expect("the name was made by the same rule"))
    }

    /// Parses an object's `name`. Returns `None` if it is not the name of a log object.
    pub(super) fn named(name: String, bytes: u64) -> Option<Self> {
        let [last, first, time, _node, mark] = name.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let last = last.parse().ok().filter(|last| *last < u64::MAX)?;
        Some(Self {
            first: first.parse().ok().filter(|first| (1..=last).contains(first))?,
            last,
            time: Duration::from_micros(time.parse().ok()?),
            mark: u32::from_str_radix(mark, 16).ok()?,
            bytes,
            name,
        })
    }
}

/// Lists a log's objects page by page, ordered by their last index, starting with those that reach a given index.
pub(super) struct Pages(Listing);

impl Pages {
    pub(super) fn from(log: &Bucket, index: u64) -> Self {
        Self(log.list(&format!("{index:020}")))
    }
}

impl Iterator for Pages {
    type Item = Result<Vec<LogObject>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let named = |object: Object| LogObject::named(object.name, object.bytes);
        let log_objects_in = |page: Vec<Object>| page.into_iter().filter_map(named).collect();
        Some(self.0.next()?.map(log_objects_in).map_err(Error::from))
    }
}

/// The length of all objects in `log`.
pub(crate) fn bytes_in(log: &Bucket) -> u64 {
    Pages::from(log, 0).flatten().flatten().map(|object| object.bytes).sum()
}

/// Finds and fetches the objects for a reader that goes forward through a log.
pub(crate) struct LogCursor {
    pub(crate) log: Bucket,
    /// The listing of the log's objects, or `None` until the first entry is requested. The log is listed only once.
    /// Otherwise a reader could never finish while a running cluster keeps uploading.
    pages: Option<Pages>,
    /// The listed objects that have not been read or skipped yet.
    listed: VecDeque<LogObject>,
    fetched: BTreeMap<String, Result<Vec<u8>, oarlock_bucket::Error>>,
}

impl LogCursor {
    pub(crate) fn new(log: Bucket) -> Self {
        Self { log, pages: None, listed: VecDeque::new(), fetched: BTreeMap::new() }
    }

    /// Removes and returns an object that contains the entry at `index`. It prefers an object that also contains the
    /// preceding entry, and then the newest.
    pub(crate) fn take(&mut self, index: u64) -> Result<Option<LogObject>, Error> {
        loop {
            while self.listed.front().is_some_and(|object| object.last < index) {
                self.listed.pop_front();
            }
            let with_entry = self.listed.iter().enumerate().filter(|(_, it)| it.first <= index);
            if let Some((at, _)) = with_entry.max_by_key(|(_, it)| (it.first < index, it.time)) {
                return Ok(self.listed.remove(at));
            }
            match self.pages.get_or_insert_with(|| Pages::from(&self.log, index)).next() {
                Some(page) => self.listed.extend(page?),
                None => return Ok(None),
            }
        }
    }

    /// Fetches `object`, and prefetches the following ones.
    pub(crate) fn open(&mut self, object: &LogObject) -> Result<Reader, Error> {
        if !self.fetched.contains_key(&object.name) {
            let mut bytes = object.bytes;
            let next = self.listed.iter().take(AHEAD_OBJECTS - 1).take_while(|it| {
                bytes += it.bytes;
                bytes <= AHEAD_BYTES
            });
            let fetch = |it: &LogObject| (it.name.clone(), self.log.get(&it.name));
            self.fetched =
                parallel::map([object].into_iter().chain(next), fetch).into_iter().collect();
        }
        let packed = self.fetched.remove(&object.name).expect("it was fetched")?;
        Ok(Reader::from_bytes(Arc::new(unpack(&self.log, &object.name, &packed)?)))
    }

    pub(crate) fn address_of(&self, object: &LogObject) -> String {
        self.log.address_of(&object.name)
    }

    /// Returns the first index after the gap, if the log has objects with later entries. Call this after
    /// [`take`](Self::take) has returned `None`.
    pub(crate) fn resumes_at(&self) -> Option<u64> {
        self.listed.iter().map(|object| object.first).min()
    }
}
