//! The simulated disk's open files and its lock.

use std::io;
use std::sync::Arc;

use oarlock_sync::Mutex;

use super::{Disk, Fault, SECTOR, Unmade, write_sector};
use crate::SnapshotBytes;
use crate::fs::{FsFile, LockGuard};

/// The directory's lock. It is only a flag here, without a file or an owner's text.
pub(super) struct SimLock(pub(super) Arc<Mutex<Disk>>);

impl LockGuard for SimLock {
    fn describe(&self, _text: &str) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.0.lock().is_locked = false;
    }
}

/// An open file.
pub(super) struct SimFile {
    pub(super) disk: Arc<Mutex<Disk>>,
    pub(super) file: usize,
    pub(super) is_writable: bool,
}

impl FsFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.lock().files[self.file].current.len() as u64)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        match &mut disk.reads_left {
            Some(0) => {
                disk.reads_left = None;
                disk.failed = true;
                return Err(io::Error::other("the disk cannot read it"));
            }
            Some(left) => *left -= 1,
            None => {}
        }

        let content = &disk.files[self.file].current;
        let start = offset as usize;
        let found = content.get(start..start + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(found);
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        assert!(self.is_writable, "opened to read");
        let mut disk = self.disk.lock();
        let fault = disk.change("write")?;
        let fits = disk.len_max(self.file).saturating_sub(offset as usize).min(bytes.len());
        let done = match fault {
            None => fits,
            Some(_) => disk.files[self.file].short_of(offset as usize, fits.min(bytes.len() / 2)),
        };
        disk.written_bytes += done as u64;
        let is_short = done < bytes.len();
        let bytes = &bytes[..done];
        let inode = &mut disk.files[self.file];
        let start = offset as usize;
        let end = offset as usize + done;
        if inode.current.len() < end {
            inode.current.resize(end, 0);
        }

        inode.current[start..end].copy_from_slice(bytes);
        inode.dirty.extend(start / SECTOR..end.div_ceil(SECTOR));
        if is_short { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// This does not count as an operation for planned faults. It fails if the space is missing.
    fn allocate(&self, len: u64) -> io::Result<()> {
        assert!(self.is_writable, "opened to read");
        let len = len as usize;
        let mut disk = self.disk.lock();
        if disk.is_down {
            return Err(io::Error::other("the machine is down"));
        }
        if len > disk.len_max(self.file) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        // The new length survives a power cut if the last sector does.
        let inode = &mut disk.files[self.file];
        inode.current.resize(len, 0);
        inode.dirty.insert((len - 1) / SECTOR);
        Ok(())
    }

    #[cfg(test)]
    fn start_writeback(&self, range: std::ops::Range<u64>) {
        self.disk.lock().writebacks.push(range);
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.syncs += 1;
        let fault = disk.change("sync")?;
        let unmade = disk.unmade;
        let inode = &mut disk.files[self.file];
        if let Some(Unmade::OfFiles(prefix)) = unmade
            && inode.made_as.starts_with(prefix)
        {
            return Ok(());
        }

        let dirty = std::mem::take(&mut inode.dirty);
        if let Some(Fault::Error(kind)) = fault {
            return Err(kind.into());
        }

        for sector in dirty {
            write_sector(&mut inode.durable, &inode.current, sector);
        }
        Ok(())
    }

    fn set_read_only(&self) -> io::Result<()> {
        Ok(())
    }

    fn map(&self, offset: u64, len: usize) -> io::Result<Arc<dyn SnapshotBytes>> {
        let mut content = vec![0; len];
        self.read_exact_at(&mut content, offset)?;
        Ok(Arc::new(content))
    }
}
