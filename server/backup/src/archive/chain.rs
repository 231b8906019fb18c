//! Reads one group's log from archives, and switches to another file or object wherever one ends or is damaged.
//!
//! An archive may contain two different histories of one group, with different entries at the same indexes. That
//! happens after an abandoned bootstrap, or if all nodes were rolled back to earlier copies of their directories.
//! Consecutive indexes therefore do not prove that two files belong together.
//!
//! To link the files, a writer begins each file with a copy of the last entry of its previous file. The reader
//! continues in a file that contains the entry which it has just read. A file that merely begins at the next index is
//! used only as a last resort.

use std::cmp::Reverse;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use oarlock_bucket::Bucket;
use oarlock_storage::{Entry, EntryId, Payload};

use super::blocks::Reader;
use super::names::ArchiveFile;
use crate::bucket::log_objects::{LogCursor, mark_of};
use crate::error::Error;

/// The maximum number of times that the folders are listed to find one entry. One listing is not enough, because
/// running nodes rename and delete files.
const LISTINGS_MAX: usize = 3;

/// Where the log of one group is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Folders {
    pub(crate) on_disks: Vec<PathBuf>,
    pub(crate) in_buckets: Vec<Bucket>,
}

pub(crate) struct Chain {
    /// Empty if the chain reads only the files that it was given.
    folders: Vec<PathBuf>,
    files: Vec<ArchiveFile>,
    cursors: Vec<LogCursor>,
    reader: Option<Reader>,
    last: EntryId,
    /// The data of the last entry. `None` if that entry is known only from a snapshot.
    last_data: Option<Payload>,
    /// Why a file that should continue after the last entry could not be used.
    defect: Option<String>,
    /// The error for the first log object in a bucket that could not be read. It is recorded even if another object
    /// supplied the same entries.
    pub(crate) bucket_damage: Option<String>,
}

impl Chain {
    /// The entries in `folders` that follow the entry `last`.
    pub(crate) fn after(
        Folders { on_disks, in_buckets }: Folders,
        last: EntryId,
        last_data: Option<Payload>,
    ) -> Self {
        let cursors = in_buckets.into_iter().map(LogCursor::new).collect();
        Self {
            folders: on_disks,
            files: Vec::new(),
            cursors,
            reader: None,
            last,
            last_data,
            defect: None,
            bucket_damage: None,
        }
    }

    /// The entries in `files` from the index `first` on.
    pub(super) fn within(files: Vec<ArchiveFile>, first: u64) -> Self {
        Self { files, ..Self::at(Folders::default(), first) }
    }

    /// The entries in `folders` from the index `first` on.
    pub(crate) fn at(folders: Folders, first: u64) -> Self {
        Self::after(folders, EntryId::new(first - 1, 0), None)
    }

    /// Returns the first index after the gap at which the iteration stopped, if a file or object with later entries
    /// exists. Call this after the iterator has returned `None`.
    pub(crate) fn resumes_at(&self) -> Option<u64> {
        let in_files = self.files.iter().map(|file| file.first);
        let in_buckets = self.cursors.iter().filter_map(LogCursor::resumes_at);
        in_files.chain(in_buckets).filter(|first| *first > self.last.index + 1).min()
    }

    /// Lets the iteration continue with the objects that were uploaded since the buckets were last listed. Call this
    /// after the iterator has returned `None`.
    pub(crate) fn look_again(&mut self) {
        for cursor in &mut self.cursors {
            *cursor = LogCursor::new(cursor.log.clone());
        }
        self.defect = None;
    }

    /// Describes the damage or the gap at which the iteration stopped. Returns `None` if the archive simply has no
    /// later entries. Call this after the iterator has returned `None`.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let archive =
            self.cursors.first().map_or("the archive".to_owned(), |it| it.log.to_string());
        let lacking =
            |next| format!("{archive} lacks the entries {} to {}", self.last.index + 1, next - 1);
        self.defect.clone().or_else(|| self.resumes_at().map(lacking))
    }

    /// Whether the iteration stopped because a file or a folder could not be read.
    pub(crate) fn is_defective(&self) -> bool {
        self.defect.is_some()
    }

    /// Returns a file that was never closed and that has a torn write after the last entry read: an incomplete or
    /// damaged block. Call this after the iterator has returned `None`.
    pub(crate) fn torn_file(&self) -> Option<PathBuf> {
        let is_torn = |file: &&ArchiveFile| {
            let is_next_damaged = || {
                Reader::open(&file.path())
                    .is_ok_and(|mut it| it.entry_at(self.last.index + 1).is_err())
            };
            Reader::open(&file.path()).is_ok_and(|mut reader| {
                reader.last_index().unwrap_or(u64::MAX) >= self.last.index
                    && (reader.is_torn() || is_next_damaged())
            })
        };
        let mut written_last =
            self.files.iter().filter(|it| it.last.is_none() && !self.is_abandoned(it));
        written_last.find(is_torn).map(ArchiveFile::path)
    }

    /// Whether `file` was never closed, and its node has since begun another. Such a file may end with a torn write
    /// from a crash.
    fn is_abandoned(&self, file: &ArchiveFile) -> bool {
        file.last.is_none()
            && self.files.iter().any(|it| it.node == file.node && it.time > file.time)
    }

    fn change_object(&mut self) -> Option<Entry> {
        for nth in 0..self.cursors.len() {
            let mut foreign_marks = Vec::new();
            loop {
                match self.try_object(nth, &mut foreign_marks) {
                    Ok(Tried::Follows(reader, entry)) => {
                        self.reader = Some(reader);
                        self.defect = None;
                        return Some(entry);
                    }
                    Ok(Tried::OtherHistory) => {}
                    Ok(Tried::NoneLeft) => break,
                    Err(error) => {
                        self.defect = Some(error.to_string());
                        if matches!(error, Error::Unavailable(_)) {
                            break;
                        }
                        self.bucket_damage.get_or_insert(error.to_string());
                    }
                }
            }
        }
        None
    }

    /// Tries to continue the log in the next candidate object of the `nth` bucket. `foreign_marks` collects the
    /// checksums (`mark_of`) of entries that have the next index but belong to a different history of the group.
    fn try_object(&mut self, nth: usize, foreign_marks: &mut Vec<u32>) -> Result<Tried, Error> {
        let next = self.last.index + 1;
        let Some(object) = self.cursors[nth].take(next)? else {
            return Ok(Tried::NoneLeft);
        };
        let reader = self.cursors[nth].open(&object)?;
        // An object repeats the last entry of its predecessor. If that entry belongs to another history, so does this
        // object.
        let is_foreign =
            |entry: &Entry| object.first == next && foreign_marks.contains(&mark_of(entry));
        match self.go_on_in(reader, object.first, Some(object.last)) {
            Ok(Some((reader, entry))) if !is_foreign(&entry) => Ok(Tried::Follows(reader, entry)),
            Ok(_) => {
                foreign_marks.extend((object.last == next).then_some(object.mark));
                Ok(Tried::OtherHistory)
            }
            Err(reason) => Err(Error::io(self.cursors[nth].address_of(&object), reason)),
        }
    }

    fn change_file(&mut self) -> Option<Entry> {
        if self.folders.is_empty() && self.files.is_empty() {
            return None;
        }
        let mut found = self.try_files();
        for _ in 0..LISTINGS_MAX {
            if found.is_some() || self.folders.is_empty() {
                break;
            }
            match ArchiveFile::list(&self.folders) {
                Ok(files) if files == self.files => break,
                Ok(files) => self.files = files,
                Err(error) => {
                    self.defect = Some(error.to_string());
                    break;
                }
            }
            found = self.try_files();
        }
        found
    }

    fn try_files(&mut self) -> Option<Entry> {
        let next = self.last.index + 1;
        let may_have_next =
            |file: &&ArchiveFile| file.first <= next && file.last.is_none_or(|last| last >= next);
        let mut files: Vec<_> = self.files.iter().filter(may_have_next).collect();
        files.sort_by_key(|file| (file.first == next, Reverse(file.time)));

        let mut defect = None;
        for file in files {
            match self.try_file(file) {
                Ok(Some((reader, entry))) => {
                    self.reader = Some(reader);
                    self.defect = None;
                    return Some(entry);
                }
                Err(error) if !self.is_abandoned(file) => {
                    defect = Some(format!("{}: {error}", file.path().display()));
                }
                _ => {}
            }
        }
        self.defect = defect;
        None
    }

    /// The next entry, if `file` has it and is of the same history.
    fn try_file(&self, file: &ArchiveFile) -> io::Result<Option<(Reader, Entry)>> {
        self.go_on_in(Reader::open(&file.path())?, file.first, file.last)
    }

    /// Returns the next entry and the `reader`, if the reader's file or object contains that entry and belongs to the
    /// same history as the entries read so far. `first` and `last` are the indexes in the name of the file or object.
    fn go_on_in(
        &self,
        mut reader: Reader,
        first: u64,
        last: Option<u64>,
    ) -> io::Result<Option<(Reader, Entry)>> {
        let promised = last.or(reader.synced).filter(|last| *last > self.last.index);
        // A loss of power may leave any bytes after the synced entries of an open file.
        let may_be_torn = reader.synced.is_some() && promised.is_none();
        let mut entry_at = |index| match (reader.entry_at(index), promised) {
            (Err(error), _) if may_be_torn && error.kind() == ErrorKind::InvalidData => Ok(None),
            (Ok(None), Some(last)) => {
                let why = format!("it is truncated; it originally had the entries up to {last}");
                Err(io::Error::new(ErrorKind::UnexpectedEof, why))
            }
            (entry, _) => entry,
        };

        // Check that the file has the same entry as the one read last. This is skipped if the term of that entry is
        // unknown, which is represented as term 0.
        if first <= self.last.index && self.last.term != 0 {
            let is_same = |entry: Entry| {
                entry.id == self.last
                    && self.last_data.as_ref().is_none_or(|data| *data == entry.data)
            };
            if !entry_at(self.last.index)?.is_some_and(is_same) {
                return Ok(None);
            }
        }
        let next = entry_at(self.last.index + 1)?.filter(|entry| entry.id.term >= self.last.term);
        Ok(next.map(|entry| (reader, entry)))
    }
}

enum Tried {
    Follows(Reader, Entry),
    OtherHistory,
    NoneLeft,
}

impl Iterator for Chain {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        // A read error is ignored here. `change_file` tries the same file again along with the others, and records the
        // error then.
        let in_same_file =
            self.reader.as_mut().and_then(|reader| reader.entry_at(self.last.index + 1).ok()?);
        let entry = in_same_file.or_else(|| self.change_file()).or_else(|| self.change_object())?;
        self.last = entry.id;
        self.last_data = Some(entry.data.clone());
        Some(entry)
    }
}
