//! Reads segments and verifies their checksums.
//!
//! A segment's header contains everything that is needed to verify it, so several segments can be
//! read in parallel. Verification uses `read` and not a memory mapping, so that a disk failure
//! produces an error instead of `SIGBUS`. A segment is mapped only afterward, up to the end of its
//! last valid batch. The last segment is copied into memory instead, because its file may still be
//! replaced or appended to.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use oarlock_sync::threads::Thread;

use super::replay::{SegmentBytes, Split, split_entries};
use super::scan::{Defect, End, Scan};
use super::window::Window;
use crate::disk::files::{File, Files};
use crate::disk::segment::{self, BatchesEnd};
use crate::format::{
    BatchHeader, BlockError, HEAD_BYTES, Identity, SECTOR_BYTES, SectorSums, SegmentHead, is_zero,
    sums_bytes,
};
use crate::{Entry, StorageError};

/// A segment whose first batch number exceeds this is considered corrupt. The limit ensures that
/// incrementing batch numbers cannot overflow.
const BATCH_NUMBER_MAX: u64 = 1_000_000_000_000_000_000;

/// A log of at least this size is read by [`THREADS_MAX`] threads.
const THREADED_BYTES_MIN: u64 = 32 << 20;
const THREADS_MAX: usize = 2;

/// The number of threads to use for reading `segments` segments of `segment_bytes` each.
pub(crate) fn threads_for(segments: usize, segment_bytes: u64) -> usize {
    let bytes = segment_bytes.saturating_mul(segments as u64);
    if bytes < THREADED_BYTES_MIN { 1 } else { THREADS_MAX }
}

/// A segment that has been read.
pub(crate) struct ReadSegment {
    pub(crate) head: SegmentHead,
    pub(crate) batches: Vec<ReadBatch>,
    /// The entries of all its batches, one after the other.
    pub(crate) entries: Vec<Entry>,
    pub(crate) end: BatchesEnd,
    /// What follows the last valid batch.
    pub(crate) found: Result<End, Defect>,
    /// The file up to the end of its last valid batch, if it is kept in memory.
    pub(crate) bytes: Option<Arc<Vec<u8>>>,
}

/// A batch whose checksums match.
pub(crate) struct ReadBatch {
    pub(crate) header: BatchHeader,
    /// The batch's offset in the file.
    pub(crate) at: u64,
    /// The result of splitting the batch into entries.
    pub(crate) split: Split,
}

/// Reads the segments of one directory.
pub(crate) struct SegmentReader<'a> {
    pub(crate) files: &'a Files,
    pub(crate) identity: Identity,
    /// Whether payloads point into memory-mapped files, instead of into copies in memory.
    pub(crate) map: bool,
}

impl SegmentReader<'_> {
    /// Reads the segments with the given `numbers` on `threads` threads, and passes them to the
    /// callback `take` in order. The last segment is copied into memory and never mapped. Stops at
    /// the first error.
    pub(crate) fn read_all(
        &self,
        numbers: &[u64],
        threads: usize,
        mut take: impl FnMut(u64, ReadSegment) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if threads < 2 {
            let mut buffer = Vec::new();
            return numbers.iter().enumerate().try_for_each(|(nth, number)| {
                take(*number, self.read(*number, nth + 1 == numbers.len(), &mut buffer)?)
            });
        }

        Thread::scope(|scope| {
            // Segments are assigned to the threads round-robin, so the receiving loop knows which
            // thread has the next segment. A thread blocks when it has read two segments that have
            // not been received yet, which bounds the memory.
            let (readers, receivers): (Vec<_>, Vec<_>) = (0..threads)
                .map(|first| {
                    let (sender, receiver) = sync_channel(1);
                    let read = move || {
                        let mut buffer = Vec::new();
                        for (nth, number) in numbers.iter().enumerate().skip(first).step_by(threads)
                        {
                            let is_last = nth + 1 == numbers.len();
                            if sender.send(self.read(*number, is_last, &mut buffer)).is_err() {
                                return;
                            }
                        }
                    };
                    let reader = Thread::optional("oarlock-open").spawn_scoped(scope, read);
                    reader.map(|reader| (reader, receiver))
                })
                .collect::<Result<_, _>>()
                .map_err(|error| self.files.io("start a thread for", error))?;
            let result = numbers.iter().enumerate().try_for_each(|(nth, number)| {
                // If a reader has panicked, its panic is raised below.
                match receivers[nth % threads].recv() {
                    Ok(segment) => take(*number, segment?),
                    Err(_) => Ok(()),
                }
            });

            // Dropping the receivers unblocks any reader that is still sending. Join the readers
            // explicitly, because the scope does not wait for their thread-local values to be
            // freed, and a leak checker would report those.
            drop(receivers);
            for reader in readers {
                reader.join().unwrap_or_else(|panic| resume_unwind(panic));
            }
            result
        })
    }

    /// Reads one segment. `buffer` is memory to reuse.
    fn read(
        &self,
        number: u64,
        is_last: bool,
        buffer: &mut Vec<u8>,
    ) -> Result<ReadSegment, StorageError> {
        let OpenedSegment { file, head, old_content } = self.open(number)?;
        // `open` has verified the header, and has checked that `file_bytes` is the file's length.
        let file_bytes = usize::try_from(head.file_bytes).expect("it was compared with the file's");
        let keep = is_last || !self.map;
        let mut window = Window::new(&file, file_bytes, keep, std::mem::take(buffer))?;
        let content = Arc::new(SegmentBytes::default());
        let mut batches = Vec::new();
        let mut entries = Vec::new();
        let mut scan = Scan::new(&head);
        let found = loop {
            let at = scan.at();
            let rest = window.rest(at);
            if let Some((header, batch)) = scan.batch(rest) {
                let split = split_entries(&header, at, batch, &content, &mut entries);
                batches.push(ReadBatch { header, at: at as u64, split });
            } else if window.is_complete() {
                break old_content.classify_end(&scan, rest);
            } else {
                window.read_more(at)?;
            }
        };

        let end =
            BatchesEnd { at: scan.at() as u64, next_batch: scan.number(), chain: scan.chain() };
        *buffer = window.into_buffer();
        let mut bytes = None;
        if keep {
            let mut kept = std::mem::take(buffer);
            kept.truncate(scan.at());
            kept.shrink_to_fit();
            bytes = Some(Arc::new(kept));
        }

        content.set(match &bytes {
            Some(bytes) => Arc::clone(bytes) as _,
            None => file.map(0, scan.at())?,
        });
        Ok(ReadSegment { head, batches, entries, end, found, bytes })
    }

    /// Opens a segment, and checks its number and length against its header.
    pub(crate) fn open(&self, number: u64) -> Result<OpenedSegment, StorageError> {
        let (file, head) = self.open_head(number)?;
        let files = self.files;
        let name = segment::name(number);
        let len = head.file_bytes;
        let old_content = OldContent(match head.sums_crc {
            None => None,
            Some(_) if len < head.batches_at() => {
                return Err(files.damaged(&name, len, "it is cut short"));
            }
            Some(crc) => {
                let sums = file.read_at(HEAD_BYTES as u64, sums_bytes(len))?;
                let sums = SectorSums::decode(&sums, len, crc);
                let what = "the checksums of the recycled file's old sectors are wrong";
                Some(sums.ok_or_else(|| files.damaged(&name, HEAD_BYTES as u64, what))?)
            }
        });
        Ok(OpenedSegment { file, head, old_content })
    }

    /// Like [`open`](Self::open), but reads only the header.
    pub(crate) fn open_head(&self, number: u64) -> Result<(File, SegmentHead), StorageError> {
        let files = self.files;
        let name = segment::name(number);
        let Some(file) = files.open_existing(&name)? else {
            return Err(files.damaged(&name, 0, "it is missing"));
        };

        let len = file.len()?;
        if len < HEAD_BYTES as u64 {
            return Err(files.damaged(&name, len, "it is cut short"));
        }

        let head = file.read_at(0, HEAD_BYTES as u64)?;
        let head = SegmentHead::decode(&head).map_err(|fault| match fault {
            BlockError::Newer(_) => files.foreign(&name, fault.to_string()),
            BlockError::Damaged => files.damaged(&name, 0, format!("the head: {fault}")),
        })?;
        if head.identity != self.identity {
            let Identity { cluster_id, node_id } = head.identity;
            let what = format!("it is from node {node_id} of cluster {cluster_id}");
            return Err(files.foreign(&name, what));
        }

        if head.number != number {
            let what = format!("it is segment {}, under another name", head.number);
            return Err(files.damaged(&name, 0, what));
        }

        if head.first_batch > BATCH_NUMBER_MAX {
            let what = format!("it begins with batch {}, which no log reaches", head.first_batch);
            return Err(files.damaged(&name, 0, what));
        }

        if head.file_bytes != len {
            let what = format!("it is {len} bytes long instead of {}", head.file_bytes);
            return Err(files.damaged(&name, len.min(head.file_bytes), what));
        }
        Ok((file, head))
    }
}

/// A segment whose header is valid.
pub(crate) struct OpenedSegment {
    pub(crate) file: File,
    pub(crate) head: SegmentHead,
    pub(crate) old_content: OldContent,
}

/// The checksums of what each sector held before the file was reused, without being zeroed, as a
/// *recycled* segment. `None` for a segment that was filled with zeros.
pub(crate) struct OldContent(Option<SectorSums>);

impl OldContent {
    /// Whether the padding `gap` after a batch is unchanged. `at` is the padding's offset in the
    /// file. Each sector must be all zeros or, in a recycled segment, still have its old content.
    pub(crate) fn is_padding_intact(&self, at: usize, gap: &[u8]) -> bool {
        let is_as_before = |(nth, sector): (usize, &[u8])| {
            let sums = self.0.as_ref();
            sums.is_some_and(|sums| sums.holds((at + nth * SECTOR_BYTES) as u64, sector))
        };
        let mut sectors = gap.chunks(SECTOR_BYTES).enumerate();
        sectors.all(|(nth, sector)| is_zero(sector) || is_as_before((nth, sector)))
    }

    /// Classifies `rest`, in which `scan` found no valid batch. Sectors of a recycled segment that
    /// still have their old content count as zeros.
    pub(crate) fn classify_end(&self, scan: &Scan, rest: &[u8]) -> Result<End, Defect> {
        match &self.0 {
            None => scan.classify_end(rest),
            Some(sums) => scan.classify_end(&sums.as_if_zero_filled(scan.at(), rest)),
        }
    }
}
