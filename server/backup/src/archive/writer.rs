//! The thread that appends a node's entries to the archive, and syncs them once a second.
//!
//! After an error it keeps the entries, and tries them again in a new file.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_storage::Entry;
use oarlock_sync::threads::Thread;

use super::blocks;
use super::names::{ArchiveFile, FILE_AGE_MAX, folder_of, unix_time};
use super::pruner::{self, Room};
use super::queue::{Entries, Queue};
use crate::error::Error;
use crate::incomplete::SUFFIX;
use crate::readers::Readers;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// A file is closed when it has this size.
const FILE_BYTES: u64 = 64 << 20;

pub(crate) struct Writer {
    queue: Arc<Queue>,
    archive: PathBuf,
    node: u64,
    /// The age at which a file is closed. It is at most one backup interval, so that a file can be deleted at about the
    /// same time as the backup that needs it.
    file_age: Duration,
    open: BTreeMap<u64, OpenFile>,
    /// The last entry of each group's most recently closed file, kept until it has been repeated at the start of the
    /// next file.
    links: BTreeMap<u64, Entry>,
}

struct OpenFile {
    name: ArchiveFile,
    file: File,
    began: Instant,
    bytes: u64,
    /// The last entry that is synced.
    last: Option<Entry>,
}

impl Writer {
    pub(crate) fn new(queue: Arc<Queue>, archive: PathBuf, node: u64, period: Duration) -> Self {
        let file_age = period.min(FILE_AGE_MAX / 2);
        Self { queue, archive, node, file_age, open: BTreeMap::new(), links: BTreeMap::new() }
    }

    /// `data` is the node's directory. Before each round, `claim` is asked whether the archive belongs to this cluster.
    /// The entries stay in memory until it returns `true`.
    pub(crate) fn run(mut self, data: &Path, claim: impl Fn() -> Result<bool, Error>) {
        let mut unwritten = Entries::new();
        let mut deadline = Instant::now();
        loop {
            Thread::checkpoint();
            let is_last = self.queue.wait_for_entries(&mut unwritten, deadline);
            deadline = Instant::now() + ROUND_INTERVAL;

            match claim() {
                Ok(true) => {
                    self.give_way_to(data);
                    self.round(&mut unwritten, is_last);
                }
                Ok(false) => {}
                Err(error) => self.queue.status.lock().error = Some(error.to_string()),
            }
            self.queue.end_round(&unwritten, is_last);
            if is_last {
                return;
            }
        }
    }

    /// Deletes old archive files if the node's data directory, `data`, is on the same disk and needs the space. The
    /// store's disk limit assumes that the archive frees its space in this way.
    fn give_way_to(&mut self, data: &Path) {
        let device_of = |path: &Path| Some(path.metadata().ok()?.dev());
        let is_beside = device_of(&self.archive).is_some_and(|own| Some(own) == device_of(data));
        let mut status = self.queue.status.lock();
        status.beside_data = is_beside.then(|| self.archive.clone());
        let store_bytes = status.store_bytes;
        drop(status);
        if !is_beside || Room::at(&self.archive, store_bytes) != Room::None {
            return;
        }

        // A file that cannot be closed stays.
        _ = self.close_files(true);
        let removed = pruner::give_way(&self.archive, store_bytes).inspect_err(|error| {
            log::warn!("cannot remove files of {}: {error}", self.archive.display());
        });
        for (group, file) in removed.unwrap_or_default() {
            let last = file.last.unwrap_or(file.first);
            log::warn!(
                "removed the archived log of group {group} up to entry {last}: the node's data needs the disk space"
            );
            self.queue.runs.lock().cut(group, last, file.committed_by());
            self.queue.status.lock().shortened_at = Some(Instant::now());
        }
    }

    pub(super) fn round(&mut self, unwritten: &mut Entries, is_last: bool) {
        let reserve_bytes = self.queue.status.lock().bytes_left_free();
        let is_full = Room::at(&self.archive, reserve_bytes) == Room::None;

        let mut outcome = self.close_files(false);
        for (&group, entries) in unwritten.iter_mut().filter(|_| !is_full) {
            outcome = outcome.and(self.write(group, entries));
        }
        unwritten.retain(|_, entries| !entries.is_empty());
        if is_last {
            outcome = outcome.and(self.close_files(true));
        }

        let error = outcome
            .err()
            .map(|error| format!("cannot write in {}: {error}", self.archive.display()));
        let mut status = self.queue.status.lock();
        match (&error, &status.error) {
            (Some(error), None) => log::error!("the log is not archived: {error}"),
            (None, Some(_)) if !is_full => log::info!("log archiving has resumed"),
            _ if is_full && !status.is_full => {
                log::error!("the log is not archived: the disk for backups is nearly full");
            }
            _ => {}
        }
        status.error = error;
        status.is_full = is_full;
    }

    /// Writes the `entries` of `group`, and removes those that are synced.
    fn write(&mut self, group: u64, entries: &mut Vec<Entry>) -> io::Result<()> {
        // Drop entries that the node's disk has corrupted, so that they are not archived under a new, valid checksum.
        entries.retain(|entry| entry.data.check().is_ok());

        while let Some(run) = entries.chunk_by(is_followed_by).next() {
            if let Err(error) = self.append(group, run) {
                self.abandon(group);
                return Err(error);
            }
            let count = run.len();
            self.queue.runs.lock().add(group, run[0].id.index, run[count - 1].id.index);
            entries.drain(..count);
        }
        Ok(())
    }

    fn append(&mut self, group: u64, run: &[Entry]) -> io::Result<()> {
        let last = self.open.get(&group).and_then(|open| open.last.as_ref());
        if !last.is_some_and(|last| is_followed_by(last, &run[0])) {
            self.close(group)?;
        }
        let link = self.links.get(&group).filter(|link| is_followed_by(link, &run[0])).cloned();
        if !self.open.contains_key(&group) {
            let first = link.as_ref().unwrap_or(&run[0]).id.index;
            self.open.insert(group, self.create(group, first)?);
        }

        let open = self.open.get_mut(&group).expect("the file is open");
        if open.last.is_none() {
            open.file.write_all(&blocks::mark(0))?;
        }
        open.bytes +=
            blocks::write(&mut open.file, link.as_slice())? + blocks::write(&mut open.file, run)?;
        open.file.sync_data()?;
        // Record the last synced index in the file's header. An error is ignored, because the old header names an
        // earlier index, which is synced too. The archive therefore also works on an append-only file system.
        _ = open.file.write_all_at(&blocks::mark(run[run.len() - 1].id.index), 0);
        if open.last.is_none() {
            open.name.folder.ancestors().take(3).try_for_each(|dir| File::open(dir)?.sync_all())?;
        }
        // Check that the file still has its name, because writes to a deleted or moved file would still succeed.
        if let Err(error) = open.name.path().metadata() {
            self.queue.runs.lock().lose(group);
            return Err(error);
        }
        open.last = run.last().cloned();
        self.links.remove(&group);
        Ok(())
    }

    fn create(&self, group: u64, first: u64) -> io::Result<OpenFile> {
        let folder = folder_of(&self.archive, group);
        // The backup directory itself is never created, because that could hide the fact that its disk is not mounted.
        self.make_dir(&self.archive).and_then(|()| self.make_dir(&folder))?;

        let name = ArchiveFile { first, last: None, time: unix_time(), node: self.node, folder };
        let file = self.make(&name.path(), |path| {
            File::options().write(true).create_new(true).mode(0o600).open(path)
        })?;
        Ok(OpenFile { name, file, began: Instant::now(), bytes: 0, last: None })
    }

    fn make_dir(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        // In a shared directory, another node may have just created it.
        let made = self.make(path, |path| DirBuilder::new().mode(0o700).create(path));
        made.or_else(|error| if path.is_dir() { Ok(()) } else { Err(error) })
    }

    /// Creates a private file or folder at `path` with `create`, and then grants read access to the Unix group that may
    /// read the backups.
    ///
    /// If the node's user is not a member of that Unix group, it cannot assign the group to a file. The file can only
    /// inherit the group from a folder that has the set-group-ID bit. The archive's own folders lose that bit when
    /// their mode is changed (see chmod(2)). So if the backup directory has the bit, the file is created there and then
    /// moved into the archive. If the move fails, for example because the archive is on another disk, the file is
    /// created in place.
    fn make<T>(&self, path: &Path, create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
        let Some(readers) = self.archive.parent().and_then(Readers::of) else {
            return create(path);
        };
        // Archiving continues even if the group cannot be given access.
        let admit = |path: &Path| readers.admit(path).unwrap_or_else(|why| log::warn!("{why}"));
        let create_at = |path: &Path| create(path).inspect(|_| admit(path));
        // A rename would overwrite an existing `path`, whereas `create` fails.
        if !readers.is_inherited || path.exists() {
            return create_at(path);
        }

        let temporary = self.archive.with_extension(format!("{}{SUFFIX}", self.node));
        let remove = || _ = fs::remove_file(&temporary).or_else(|_| fs::remove_dir(&temporary));
        remove();
        let moved =
            create_at(&temporary).and_then(|made| fs::rename(&temporary, path).map(|()| made));
        moved.or_else(|_| {
            remove();
            create_at(path)
        })
    }

    /// Closes the files that are old or large, or `all`.
    fn close_files(&mut self, all: bool) -> io::Result<()> {
        let is_due = |open: &OpenFile| {
            all || open.bytes >= FILE_BYTES || open.began.elapsed() >= self.file_age
        };
        let due: Vec<u64> =
            self.open.iter().filter(|(_, open)| is_due(open)).map(|(group, _)| *group).collect();
        due.into_iter().try_for_each(|group| self.close(group))
    }

    fn close(&mut self, group: u64) -> io::Result<()> {
        let Some(OpenFile { name, last, .. }) = self.open.remove(&group) else { return Ok(()) };
        let Some(last) = last else { return fs::remove_file(name.path()) };

        let closed = ArchiveFile { last: Some(last.id.index), time: unix_time(), ..name.clone() };
        // Copy the data, so that this entry does not keep a file of a removed replica mapped.
        self.links.insert(group, Entry { data: (*last.data).into(), ..last });
        fs::rename(name.path(), closed.path()).inspect_err(|_| self.queue.runs.lock().lose(group))
    }

    /// Closes the file after a failed write. If that fails too, readers can still use the blocks that were synced.
    fn abandon(&mut self, group: u64) {
        _ = self.close(group);
    }
}

fn is_followed_by(entry: &Entry, next: &Entry) -> bool {
    entry.id.index + 1 == next.id.index
}
