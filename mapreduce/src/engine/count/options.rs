//! The options of a count, and how its threads share the memory.

use std::path::PathBuf;
use std::thread;
use std::time::Instant;

use super::keys::Keys;
use crate::engine::memory;

/// The free memory that is assumed if the system does not report it.
const AVAILABLE_BYTES_ASSUMED: usize = 2 << 30;

/// The memory that the program and its buffers need in addition to the hash tables.
const OTHER_BYTES: usize = 24 << 20;

/// With a smaller table, a thread would do little but spill.
const TABLE_BYTES_MIN: usize = 4 << 20;

/// The upper limit for the length of a record. Offsets within a block are 32-bit numbers, and a block also needs space
/// for rewritten keys after its records.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// The address space that a thread reserves: its stack, and the 64 MiB of its arena in glibc.
const THREAD_ADDRESS_BYTES: usize = 66 << 20;

/// How to count.
pub struct Options<'a> {
    /// What is counted. Default: words.
    pub keys: Keys,
    /// The number of threads. Default: one for each processor.
    pub threads: usize,
    /// The bytes of memory that the process may take; only a very long record takes more. Default:
    /// half of [`memory::available`].
    pub memory: usize,
    /// The folder for counts that do not fit into memory. Their files have no names, and vanish
    /// with the process. Default: the system's folder for temporary files.
    pub folder: PathBuf,
    /// Called with the number of bytes each time a thread has read some from a file.
    pub on_read: &'a (dyn Fn(u64) + Sync),
    /// Called each time a thread has finished a step.
    pub on_step: &'a (dyn Fn(Step) + Sync),
}

/// A span of time in which a thread did one thing.
#[derive(Clone, Debug)]
pub struct Step {
    /// The number of the thread, from 0.
    pub thread: usize,
    /// The file that the thread counted, or `None` if it sorted its counts.
    pub file: Option<PathBuf>,
    /// When the step began.
    pub began: Instant,
    /// When the step ended.
    pub ended: Instant,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            keys: Keys::Words,
            threads: thread::available_parallelism().map_or(1, usize::from),
            memory: memory::available().unwrap_or(AVAILABLE_BYTES_ASSUMED) / 2,
            folder: std::env::temp_dir(),
            on_read: &|_| (),
            on_step: &|_| (),
        }
    }
}

/// The threads of a count, and the memory of each.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) threads: usize,
    pub(super) table_bytes: usize,
    pub(super) record_bytes_max: usize,
}

impl Budget {
    /// Divides the memory in `options` among the threads. If the process has an address space limit (`ulimit -v`), the
    /// number of threads and the memory are reduced to fit, because exceeding that limit would abort the process.
    pub(super) fn new(options: &Options) -> Self {
        let mut threads = options.threads.max(1);
        let mut memory = options.memory;
        let mut record_bytes_max = RECORD_BYTES_MAX;

        if let Some(space) = memory::address_space() {
            threads = threads.min(space / 2 / THREAD_ADDRESS_BYTES).max(1);
            let space = space.saturating_sub(threads * THREAD_ADDRESS_BYTES).max(space / 4);
            // A vector that grows reserves up to twice the memory that it uses.
            memory = memory.min(space / 2);
            // A record is copied four times: into the block, the hash table, the merge and the output. Each of those is
            // a vector that may reserve twice what it uses.
            record_bytes_max = record_bytes_max.min(space / threads / 12);
        }

        let table_bytes = (memory.saturating_sub(OTHER_BYTES) / threads).max(TABLE_BYTES_MIN);
        Self { threads, table_bytes, record_bytes_max: record_bytes_max.min(table_bytes / 2) }
    }
}
