//! A simulated disk in memory, for tests. A power cut can lose any unsynced sector, and any
//! unsynced creation, rename or removal of a file. Any operation can be made to fail.
//!
//! The disk is deliberately harsher than a real file system: unsynced sectors and directory changes
//! survive a power cut in any combination. Only the write of one sector and a rename are atomic.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use oarlock_sync::Mutex;

use crate::fs::{Fs, FsFile, LockGuard, OpenMode};

const SECTOR: usize = 512;

/// A fault that can be injected at one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The machine crashes. This operation and all later ones fail and change nothing.
    Crash,
    /// Only this operation fails, with this error, and changes nothing. After a failed sync the
    /// data stays readable, but never becomes durable.
    Error(io::ErrorKind),
    /// The operation fails for lack of space. A write stores the first half of its bytes before it
    /// fails. If it would stop within existing data, it stops at the preceding sector boundary
    /// instead.
    Short,
}

/// A simulated file system with one directory. Cloning shares it.
#[derive(Clone, Default)]
pub struct SimFs(Arc<Mutex<Disk>>);

#[derive(Clone, Default)]
struct Disk {
    files: Vec<Inode>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    unsynced_names: Vec<NameChange>,
    is_locked: bool,
    /// How many changes were tried so far.
    operations: u64,
    /// How many syncs of files were tried.
    syncs: u64,
    written_bytes: u64,
    plan: Option<(u64, Fault)>,
    /// How many bytes fit, if that is limited.
    capacity: Option<usize>,
    /// The bytes that removed files still occupy. This is `Some` only after `free_late`, which
    /// makes removed files keep their space until the next restart.
    late_bytes: Option<usize>,
    /// How many reads will still succeed, if that is limited.
    reads_left: Option<u64>,
    /// The machine went down: nothing works any more.
    is_down: bool,
    /// Whether the planned fault has happened.
    failed: bool,
    /// The operations that were tried after it.
    after_failure: Vec<&'static str>,
    unmade: Option<Unmade>,
    /// The size of a physical sector; 0 means the same as a logical sector.
    block_bytes: usize,
    /// The ranges of files whose writeback was started, in order.
    #[cfg(test)]
    writebacks: Vec<std::ops::Range<u64>>,
}

#[derive(Clone, Default)]
struct Inode {
    /// The name under which the file was created.
    made_as: String,
    current: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
}

/// Syncs that the disk silently skips, to show that tests notice a missing sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmade {
    /// The syncs of directories.
    OfDirectories,
    /// The syncs of files that were created under a name with this prefix.
    OfFiles(&'static str),
}

#[derive(Clone)]
enum NameChange {
    Link(String, usize),
    Rename(String, String, usize),
    Unlink(String),
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Link(name, file) => _ = names.insert(name.clone(), *file),
            Self::Rename(from, to, file) => {
                // An earlier change of the old name may have been lost. Remove the name only if it
                // still refers to this file.
                if names.get(from) == Some(file) {
                    names.remove(from);
                }
                names.insert(to.clone(), *file);
            }
            Self::Unlink(name) => _ = names.remove(name),
        }
    }
}

impl SimFs {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// The same disk with physical sectors of `bytes` bytes.
    #[cfg(test)]
    #[must_use]
    pub fn with_blocks_of(self, bytes: usize) -> Self {
        self.0.lock().block_bytes = bytes;
        self
    }

    /// Schedules a fault for a later operation that modifies the disk. `operation` counts those
    /// operations from now, starting at 0.
    pub fn plan(&self, operation: u64, fault: Fault) {
        let mut disk = self.0.lock();
        let at = disk.operations + operation;
        disk.plan = Some((at, fault));
    }

    /// Limits the total size of all named files; `None` removes the limit. A write beyond the limit
    /// writes what fits, and fails.
    pub fn set_capacity(&self, bytes: Option<usize>) {
        self.0.lock().capacity = bytes;
    }

    /// Makes removed files keep their space until the next restart, as file systems with deferred
    /// freeing do.
    pub fn free_late(&self) {
        self.0.lock().late_bytes = Some(0);
    }

    /// How many bytes the files that have a name take.
    pub fn used_bytes(&self) -> usize {
        self.0.lock().used_bytes()
    }

    /// Cancels the planned fault.
    pub fn plan_nothing(&self) {
        self.0.lock().plan = None;
    }

    /// Lets `count` more reads succeed, and fails the one after them.
    pub fn plan_read_error(&self, count: u64) {
        self.0.lock().reads_left = Some(count);
    }

    /// Makes some syncs do nothing, on this disk and on the disks derived from it.
    pub fn leave_unmade(&self, unmade: Unmade) {
        self.0.lock().unmade = Some(unmade);
    }

    /// How many changes were tried so far.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// How many syncs of files were tried so far.
    pub fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// How many bytes were written to files so far.
    pub fn written_bytes(&self) -> u64 {
        self.0.lock().written_bytes
    }

    #[cfg(test)]
    pub(crate) fn writebacks(&self) -> Vec<std::ops::Range<u64>> {
        self.0.lock().writebacks.clone()
    }

    /// The operations that were tried after the planned fault.
    pub fn after_failure(&self) -> Vec<&'static str> {
        self.0.lock().after_failure.clone()
    }

    /// Whether the scheduled fault has occurred.
    pub fn has_failed(&self) -> bool {
        self.0.lock().failed
    }

    /// The disk as a new process finds it after the old one died: the page cache is still there.
    #[must_use]
    pub fn after_kill(&self) -> Self {
        let mut disk = self.0.lock().clone();
        disk.restart();
        disk.drop_unnamed();
        Self(Arc::new(Mutex::new(disk)))
    }

    /// Returns the state of the disk after a power cut. `survives` is called for each unsynced
    /// sector and each unsynced directory change, and decides whether it is kept.
    #[must_use]
    pub fn after_power_cut(&self, mut survives: impl FnMut() -> bool) -> Self {
        let old = self.0.lock();
        let mut disk = Disk {
            names: old.durable_names.clone(),
            unmade: old.unmade,
            block_bytes: old.block_bytes,
            ..Disk::default()
        };
        for change in &old.unsynced_names {
            if survives() {
                change.apply(&mut disk.names);
            }
        }

        disk.files = vec![Inode::default(); old.files.len()];
        for file in disk.names.values() {
            let inode = &old.files[*file];
            let mut content = inode.durable.clone();
            for sector in &inode.dirty {
                if survives() {
                    write_sector(&mut content, &inode.current, *sector);
                }
            }
            disk.files[*file] = Inode {
                made_as: inode.made_as.clone(),
                current: content.clone(),
                durable: content,
                dirty: BTreeSet::new(),
            };
        }
        disk.durable_names = disk.names.clone();
        Self(Arc::new(Mutex::new(disk)))
    }

    /// The disk after a power cut that destroys a physical sector.
    ///
    /// The destroyed sector is the `nth` of the unsynced physical sectors, not counting temporary
    /// files. It is filled with the byte `fill`. All other unsynced changes are kept if `survives`
    /// is true, and lost otherwise. Returns `None` if there are not that many unsynced sectors.
    #[cfg(test)]
    pub fn after_torn_block(&self, nth: usize, fill: u8, survives: bool) -> Option<Self> {
        let old = self.0.lock();
        let block_bytes = old.block_bytes.max(SECTOR);
        let in_service = old.durable_names.iter().filter(|(name, _)| !name.contains(".tmp"));
        let blocks: BTreeSet<(usize, usize)> = in_service
            .flat_map(|(_, file)| {
                let block_of = |sector: &usize| (*file, sector * SECTOR / block_bytes);
                old.files[*file].dirty.iter().map(block_of)
            })
            .collect();
        drop(old);
        let (inode, block) = *blocks.iter().nth(nth)?;
        let after = self.after_power_cut(|| survives);
        {
            let mut disk = after.0.lock();
            let Inode { current, durable, .. } = &mut disk.files[inode];
            let end = current.len().min((block + 1) * block_bytes);
            current[block * block_bytes..end].fill(fill);
            durable.clone_from(current);
        }
        Some(after)
    }

    /// How many independent choices [`after_power_cut`](Self::after_power_cut) has.
    pub fn choices(&self) -> usize {
        let disk = self.0.lock();
        let dirty: usize = disk.files.iter().map(|inode| inode.dirty.len()).sum();
        dirty + disk.unsynced_names.len()
    }

    /// The content of a file, as a reader sees it.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let disk = self.0.lock();
        disk.names.get(name).map(|file| disk.files[*file].current.clone())
    }

    /// All files, as a reader sees them.
    pub fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        let disk = self.0.lock();
        disk.names
            .iter()
            .map(|(name, file)| (name.clone(), disk.files[*file].current.clone()))
            .collect()
    }

    /// Flips a bit of a file, durably, as a failing disk does.
    pub fn flip(&self, name: &str, bit: usize) {
        let mut disk = self.0.lock();
        let file = disk.names[name];
        let Inode { current, durable, .. } = &mut disk.files[file];
        current[bit / 8] ^= 1 << (bit % 8);
        durable[bit / 8] ^= 1 << (bit % 8);
    }

    /// Whether a reader sees exactly `contents`.
    pub fn holds(&self, contents: &BTreeMap<String, Vec<u8>>) -> bool {
        let disk = self.0.lock();
        disk.names.len() == contents.len()
            && contents.iter().all(|(name, content)| {
                disk.names.get(name).is_some_and(|file| disk.files[*file].current == *content)
            })
    }

    /// A disk that holds exactly `contents`, durably.
    pub fn holding(contents: &BTreeMap<String, Vec<u8>>) -> Self {
        let mut disk = Disk::default();
        for (name, content) in contents {
            disk.names.insert(name.clone(), disk.files.len());
            disk.files.push(Inode {
                made_as: name.clone(),
                current: content.clone(),
                durable: content.clone(),
                dirty: BTreeSet::new(),
            });
        }
        disk.durable_names = disk.names.clone();
        Self(Arc::new(Mutex::new(disk)))
    }
}

fn write_sector(to: &mut Vec<u8>, from: &[u8], sector: usize) {
    let start = sector * SECTOR;
    let end = from.len().min(start + SECTOR);
    if to.len() < end {
        to.resize(end, 0);
    }
    to[start..end].copy_from_slice(&from[start..end]);
}

impl Inode {
    /// How many bytes are written if a write at `offset` is cut short after `len` bytes.
    fn short_of(&self, offset: usize, len: usize) -> usize {
        let end = offset + len;
        if end < self.current.len() { (end / SECTOR * SECTOR).saturating_sub(offset) } else { len }
    }
}

impl Disk {
    fn used_bytes(&self) -> usize {
        let named: usize = self.names.values().map(|file| self.files[*file].current.len()).sum();
        named + self.late_bytes.unwrap_or(0)
    }

    /// How long the file may grow.
    fn len_max(&self, file: usize) -> usize {
        let Some(capacity) = self.capacity else { return usize::MAX };
        self.files[file].current.len() + capacity.saturating_sub(self.used_bytes())
    }

    fn restart(&mut self) {
        self.is_locked = false;
        self.plan = None;
        self.reads_left = None;
        self.late_bytes = None;
        self.is_down = false;
        self.failed = false;
        self.after_failure.clear();
    }

    /// Frees the content of each file that has no name now, and could not get one back through a
    /// power cut that undoes directory changes.
    fn drop_unnamed(&mut self) {
        let mut named: BTreeSet<usize> =
            self.names.values().chain(self.durable_names.values()).copied().collect();
        named.extend(self.unsynced_names.iter().filter_map(|change| match change {
            NameChange::Link(_, file) | NameChange::Rename(_, _, file) => Some(*file),
            NameChange::Unlink(_) => None,
        }));
        for (file, inode) in self.files.iter_mut().enumerate() {
            if !named.contains(&file) {
                *inode = Inode::default();
            }
        }
    }

    /// Counts a change, and returns the fault to inject into it, if any.
    fn change(&mut self, what: &'static str) -> io::Result<Option<Fault>> {
        if self.failed {
            self.after_failure.push(what);
        }

        if self.is_down {
            return Err(io::Error::other("the machine is down"));
        }

        let operation = self.operations;
        self.operations += 1;
        match self.plan {
            Some((at, fault)) if at == operation => {
                self.failed = true;
                self.is_down = fault == Fault::Crash;
                match fault {
                    Fault::Crash => Err(io::Error::other("the machine went down")),
                    Fault::Error(_) if what == "sync" => Ok(Some(fault)),
                    Fault::Error(kind) => Err(kind.into()),
                    Fault::Short if what == "write" => Ok(Some(fault)),
                    Fault::Short => Err(io::ErrorKind::StorageFull.into()),
                }
            }
            _ => Ok(None),
        }
    }

    fn rename_now(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.unsynced_names.push(change);
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().expect("a file in the directory").to_string_lossy().into_owned()
}

impl Fs for SimFs {
    fn block_bytes(&self) -> usize {
        self.0.lock().block_bytes.max(SECTOR)
    }

    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn FsFile>> {
        let mut disk = self.0.lock();
        let name = name_of(path);
        if mode.creates() {
            disk.change("create")?;
            let file = disk.files.len();
            disk.files.push(Inode { made_as: name.clone(), ..Inode::default() });
            disk.rename_now(NameChange::Link(name.clone(), file));
        }

        let file = *disk.names.get(&name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(file::SimFile {
            disk: Arc::clone(&self.0),
            file,
            is_writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.change("rename")?;
        let from = name_of(from);
        let to = name_of(to);
        let file = *disk.names.get(&from).ok_or(io::ErrorKind::NotFound)?;
        disk.rename_now(NameChange::Rename(from, to, file));
        Ok(())
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.change("unlink")?;
        let name = name_of(path);
        let Some(&file) = disk.names.get(&name) else {
            return Err(io::ErrorKind::NotFound.into());
        };

        let len = disk.files[file].current.len();
        if let Some(late_bytes) = &mut disk.late_bytes {
            *late_bytes += len;
        }
        disk.rename_now(NameChange::Unlink(name));
        Ok(())
    }

    fn list(&self, _dir: &Path) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.change("sync_dir")?;
        if disk.unmade == Some(Unmade::OfDirectories) {
            return Ok(());
        }
        disk.durable_names = disk.names.clone();
        disk.unsynced_names.clear();
        Ok(())
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn LockGuard>> {
        let mut disk = self.0.lock();
        if disk.is_locked {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        disk.is_locked = true;
        Ok(Box::new(file::SimLock(Arc::clone(&self.0))))
    }

    fn lock_to_read(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        self.lock(path).map(Some)
    }
}
