//! Spilling: moves bytes out of memory into an unlinked temporary file, and memory-maps that file.
//!
//! Applied changes stay in memory until a snapshot has stored them. If a snapshot takes long and
//! memory is short, the thread that applies entries (the *applier*) spills large entries and
//! values.
//!
//! The kernel can evict mapped pages and read them back on demand. So spilled bytes do not count as
//! anonymous memory, and can be reclaimed under a cgroup's memory limit. A file's space is freed
//! after the last `Payload` that points into it is dropped, or when the process exits. Spilled data
//! need not survive a crash, because replaying the log recreates it.
//!
//! # Detecting corruption
//!
//! A spill file is not synced, because the applier would have to wait for that. A failed write-back
//! therefore goes unreported, and an evicted page may come back with the wrong content. To detect
//! this, a CRC of each page is kept in memory.
//!
//! **Corrupt spilled bytes must never enter a snapshot,** where they would get a valid checksum and
//! replace the correct data in the log. Verifying only the files that are still in use is not
//! enough, because a state machine may have copied bytes out of a file and then dropped it. Every
//! file that has been read since its last verification is therefore verified:
//!
//! - after it is dropped;
//! - before a snapshot is finished, if the file was created before that snapshot began;
//! - when the state machine requests it.
//!
//! After one checksum mismatch, every later snapshot fails until the directory is opened again,
//! because there is no way to know where the corrupt bytes were copied.
//!
//! A verification may have to read the file from disk. The last reference to a file is often
//! dropped by the applier, which should not wait for that read. Dropped files are therefore
//! verified by a background thread, which runs only while there are such files.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::directory::TEMP_SUFFIX;
use super::files::{File, Files};
use crate::fs::{OpenMode, PAGE_BYTES};
use crate::{Payload, SnapshotBytes, StorageError};

/// The maximum number of spill files that the process has at one time. Each needs a memory mapping,
/// and by default Linux allows a process 65,530 of those.
const FILES_MAX: usize = 16 << 10;

static FILES: AtomicUsize = AtomicUsize::new(0);

/// The spilled files of one directory.
pub(crate) struct Spills {
    dir: PathBuf,
    registry: Mutex<Registry>,
}

#[derive(Default)]
struct Registry {
    /// How many files there have been. They are numbered from 0.
    count: u64,
    files: BTreeMap<u64, Arc<Content>>,
    /// The numbers of the files that were dropped, and stay in `files` until they are verified.
    dropped: Vec<u64>,
    /// Whether a thread is currently verifying the files in `dropped`.
    has_checker: bool,
    /// The offset of the first corrupt page that was found, in any file. It is never reset.
    damaged_at: Option<usize>,
}

/// The content of one file.
struct Content {
    mapped: Arc<dyn SnapshotBytes>,
    /// The CRC that each page had in memory.
    crcs: Box<[u32]>,
    /// Whether the bytes were handed out since they were last verified.
    was_read: AtomicBool,
    /// Held during a verification. A verification clears `was_read` when it starts, so without this
    /// lock a second thread would consider the file verified before the result is known.
    verifying: Mutex<()>,
}

impl Content {
    /// Whether the file has not been read since its last verification. Returns false without
    /// waiting if a verification is in progress.
    fn is_verified(&self) -> bool {
        self.verifying.try_lock().is_some_and(|_verifying| !self.was_read.load(Ordering::Acquire))
    }

    /// The offset of the first page in `range` that has a wrong checksum.
    fn first_damage(&self, range: Range<usize>) -> Option<usize> {
        let bytes = self.mapped.bytes();
        let is_wrong = |nth: &usize| {
            let page = &bytes[nth * PAGE_BYTES..bytes.len().min((nth + 1) * PAGE_BYTES)];
            crc32fast::hash(page) != self.crcs[*nth]
        };
        let mut pages = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
        pages.find(is_wrong).map(|nth| nth * PAGE_BYTES)
    }
}

/// A memory-mapped spill file. It counts toward the process-wide total in [`FILES`] until it is
/// removed from the `Registry`, which may be later than the drop of this value.
struct Spilled {
    number: u64,
    content: Arc<Content>,
    spills: Arc<Spills>,
}

impl SnapshotBytes for Spilled {
    fn bytes(&self) -> &[u8] {
        self.content.was_read.store(true, Ordering::Release);
        self.content.mapped.bytes()
    }

    fn check(&self, range: Range<usize>) -> Result<(), StorageError> {
        self.content.first_damage(range).map_or(Ok(()), |at| Err(self.spills.damaged(at)))
    }

    fn is_mapped(&self) -> bool {
        true
    }
}

impl Drop for Spilled {
    fn drop(&mut self) {
        if self.content.is_verified() {
            self.spills.forget(self.number);
        } else {
            self.spills.check_later(self.number);
        }
    }
}

impl Spills {
    pub(crate) fn new(files: &Files) -> Arc<Self> {
        Arc::new(Self { dir: files.dir().to_owned(), registry: Mutex::default() })
    }

    /// Writes `pieces` to a new spill file, and returns a memory-mapped copy of each. Returns
    /// `None` if the write fails, if the pieces total 4 GiB or more, or if the process already has
    /// `FILES_MAX` spill files.
    pub(crate) fn spill(self: &Arc<Self>, files: &Files, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
        let len: usize = pieces.iter().map(|piece| piece.len()).sum();
        if FILES.load(Ordering::Relaxed) >= FILES_MAX || u32::try_from(len).is_err() {
            return None;
        }

        let content = match pieces {
            [only] => write_and_map(files, only),
            several => write_and_map(files, &several.concat()),
        };
        let content =
            content.inspect_err(|error| log::debug!("{len} bytes stay in memory: {error}"));
        let whole: Arc<dyn SnapshotBytes> = Arc::new(self.register(Arc::new(content.ok()?)));

        let mut end = 0;
        let next_payload = |piece: &&[u8]| {
            let at = end;
            end += piece.len() as u32;
            Payload::part(Arc::clone(&whole), at, end - at)
        };
        Some(pieces.iter().map(next_payload).collect())
    }

    fn register(self: &Arc<Self>, content: Arc<Content>) -> Spilled {
        FILES.fetch_add(1, Ordering::Relaxed);
        let mut registry = self.registry.lock();
        let number = registry.count;
        registry.count += 1;
        registry.files.insert(number, Arc::clone(&content));
        Spilled { number, content, spills: Arc::clone(self) }
    }

    fn forget(&self, number: u64) {
        let content = self.registry.lock().files.remove(&number);
        // Unmapping may take long, so the lock is not held.
        drop(content);
        FILES.fetch_sub(1, Ordering::Relaxed);
    }

    /// Queues the dropped file `number` for verification in the background, after which it is
    /// unmapped.
    fn check_later(self: &Arc<Self>, number: u64) {
        let mut registry = self.registry.lock();
        registry.dropped.push(number);
        if std::mem::replace(&mut registry.has_checker, true) {
            return;
        }
        drop(registry);

        let spills = Arc::clone(self);
        let checker = Thread::optional("oarlock-check");
        if let Err(error) = checker.spawn_detached(move || spills.check_dropped()) {
            log::debug!("spilled files are verified without a thread of their own: {error}");
            self.check_dropped();
        }
    }

    fn check_dropped(&self) {
        loop {
            let mut registry = self.registry.lock();
            let Some(number) = registry.dropped.pop() else {
                registry.has_checker = false;
                return;
            };
            let content = Arc::clone(&registry.files[&number]);
            drop(registry);

            self.verify_if_read(&content);
            self.forget(number);
        }
    }

    /// How many files were spilled so far.
    pub(crate) fn count(&self) -> u64 {
        self.registry.lock().count
    }

    /// Verifies the first `count` spill files that were created, skipping any file that has not
    /// been read since its last verification. Fails if this or any earlier verification has found
    /// corruption.
    pub(crate) fn verify_first(&self, count: u64) -> Result<(), StorageError> {
        let contents: Vec<Arc<Content>> =
            self.registry.lock().files.range(..count).map(|(_, it)| Arc::clone(it)).collect();
        for content in contents {
            self.verify_if_read(&content);
        }
        self.registry.lock().damaged_at.map_or(Ok(()), |at| Err(self.damaged(at)))
    }

    fn verify_if_read(&self, content: &Content) {
        let _verifying = content.verifying.lock();
        if content.was_read.swap(false, Ordering::AcqRel)
            && let Some(at) = content.first_damage(0..content.mapped.bytes().len())
        {
            self.registry.lock().damaged_at.get_or_insert(at);
        }
    }

    fn damaged(&self, at: usize) -> StorageError {
        StorageError::Damaged {
            path: self.dir.clone(),
            offset: at as u64,
            what: "a temporary file has not kept the bytes that were written to it".to_owned(),
            cure: "check the disk, and start again; the log still has those bytes",
        }
    }
}

/// Creates an empty file and unlinks it, so that its space is freed once it is closed and unmapped.
pub(crate) fn create_unlinked(files: &Files) -> Result<File, StorageError> {
    let name = format!("spill-{:016x}{TEMP_SUFFIX}", fastrand::u64(..));
    let file = files.open(&name, OpenMode::Create)?;
    files.unlink(&name)?;
    Ok(file)
}

fn write_and_map(files: &Files, bytes: &[u8]) -> Result<Content, StorageError> {
    let file = create_unlinked(files)?;
    file.write_at(bytes, 0)?;
    Ok(Content {
        mapped: file.map(0, bytes.len())?,
        crcs: bytes.chunks(PAGE_BYTES).map(crc32fast::hash).collect(),
        was_read: AtomicBool::new(false),
        verifying: Mutex::new(()),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::ThreadId;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::fs::RealFs;

    fn wait_until_empty(spills: &Spills) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !spills.registry.lock().files.is_empty() {
            assert!(Instant::now() < deadline, "dropped files keep their space");
            std::thread::yield_now();
        }
    }

    /// A page that reports each thread that reads it.
    struct WatchedPage(Sender<ThreadId>);

    impl SnapshotBytes for WatchedPage {
        fn bytes(&self) -> &[u8] {
            self.0.send(std::thread::current().id()).unwrap();
            b"changed"
        }
    }

    #[test]
    fn the_thread_that_drops_a_file_does_not_verify_it() {
        let spills = Spills::new(&Files::new(Arc::new(RealFs), "unused".as_ref()));
        let (sender, readers) = channel();
        drop(spills.register(Arc::new(Content {
            mapped: Arc::new(WatchedPage(sender)),
            crcs: [crc32fast::hash(b"written")].into(),
            was_read: AtomicBool::new(true),
            verifying: Mutex::new(()),
        })));

        wait_until_empty(&spills);
        assert_ne!(readers.try_recv().unwrap(), std::thread::current().id());
        spills.verify_first(spills.count()).unwrap_err();
    }

    #[test]
    fn spilled_bytes_are_mapped_and_leave_no_name_behind() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(Arc::new(RealFs), dir.path());
        let spills = Spills::new(&files);
        for pieces in [&[&b"one"[..], b"", b"three"][..], &[b"alone"]] {
            let payloads = spills.spill(&files, pieces).unwrap();
            assert!(payloads.iter().map(|payload| &**payload).eq(pieces.iter().copied()));
            assert!(payloads.iter().all(|payload| payload.is_mapped() && payload.check().is_ok()));
            assert_eq!(files.list().unwrap(), [""; 0]);
        }
        spills.verify_first(spills.count()).unwrap();
        wait_until_empty(&spills);

        let missing = Files::new(Arc::new(RealFs), &dir.path().join("missing"));
        assert_eq!(spills.spill(&missing, &[b"one"]), None);
    }
}
