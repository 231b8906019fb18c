//! A writer that does nothing but write a block and sync it, over and over.
//!
//! It runs alone, or beside a bulk writer that writes as many bytes a second as a store did. Its
//! latencies show which pauses are the disk's own. They are no lower bound for a store, which may
//! write in other patterns.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::disk_baseline::DiskBaseline;

const FILE_BYTES: u64 = 16 << 20;
const BLOCK_BYTES: usize = 4096;

/// The bulk writer writes and syncs this much at a time, as the snapshot thread does.
const PIECE_BYTES: usize = 2 << 20;
const PIECES_IN_FILE: u64 = 64;

/// Writes and syncs single blocks, and times each.
pub(crate) struct BareWriter {
    file: DiskBaseline,
    block: Vec<u8>,
    bulk: BulkWriter,
}

/// Writes large pieces, and starts over at the end of its file.
struct BulkWriter {
    file: File,
    piece: Vec<u8>,
    next: u64,
}

/// The timings of one run.
pub(crate) struct Latencies {
    /// The time of each write with its sync, shortest first.
    sorted: Vec<Duration>,
    elapsed: Duration,
}

impl BareWriter {
    /// Creates the files below `dir`.
    pub(crate) fn new(dir: &Path) -> Self {
        let dir = dir.join("bare");
        std::fs::create_dir_all(&dir).expect("the data directory can be created");
        let bulk = BulkWriter::new(&dir).expect("the bulk file can be created");
        Self { file: DiskBaseline::new(&dir, FILE_BYTES), block: vec![7; BLOCK_BYTES], bulk }
    }

    /// Writes for `seconds`, while the bulk writer writes `bytes_per_second`.
    pub(crate) fn write_beside(&mut self, seconds: f64, bytes_per_second: f64) -> Latencies {
        let Self { file, block, bulk } = self;
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let writes = scope.spawn(|| bulk.write(bytes_per_second, &is_over));
            let latencies = write(file, block, seconds);
            is_over.store(true, Ordering::Relaxed);
            writes.join().expect("the bulk writer does not panic").expect("the disk has room");
            latencies
        })
    }

    /// Writes alone for `seconds`.
    pub(crate) fn write(&mut self, seconds: f64) -> Latencies {
        write(&mut self.file, &self.block, seconds)
    }
}

fn write(file: &mut DiskBaseline, block: &[u8], seconds: f64) -> Latencies {
    let starts = Instant::now();
    let ends = starts + Duration::from_secs_f64(seconds);
    let mut all = Vec::new();
    while all.is_empty() || Instant::now() < ends {
        let began = Instant::now();
        file.append(block);
        all.push(began.elapsed());
    }
    all.sort_unstable();
    Latencies { sorted: all, elapsed: starts.elapsed() }
}

impl BulkWriter {
    fn new(dir: &Path) -> io::Result<Self> {
        let mut file = File::create(dir.join("long"))?;
        let piece = vec![9; PIECE_BYTES];
        (0..PIECES_IN_FILE).try_for_each(|_| file.write_all(&piece))?;
        file.sync_all()?;
        Ok(Self { file, piece, next: 0 })
    }

    /// Writes at an even pace until `is_over` is set.
    fn write(&mut self, bytes_per_second: f64, is_over: &AtomicBool) -> io::Result<()> {
        #[expect(clippy::cast_precision_loss, reason = "a small number")]
        let every = Duration::from_secs_f64(PIECE_BYTES as f64 / bytes_per_second.max(1.0));
        let mut due = Instant::now();
        while !is_over.load(Ordering::Relaxed) {
            self.file.write_all_at(&self.piece, self.next * PIECE_BYTES as u64)?;
            self.file.sync_data()?;
            self.next = (self.next + 1) % PIECES_IN_FILE;
            // After a delay the writer keeps its pace and does not catch up.
            due = (due + every).max(Instant::now());
            while !is_over.load(Ordering::Relaxed) && Instant::now() < due {
                thread::sleep((due - Instant::now()).min(Duration::from_millis(5)));
            }
        }
        Ok(())
    }
}

impl Latencies {
    /// Writes a second.
    pub(crate) fn per_second(&self) -> f64 {
        let writes = u32::try_from(self.sorted.len()).expect("a run takes seconds only");
        f64::from(writes) / self.elapsed.as_secs_f64()
    }

    /// The latency in milliseconds at a quantile: 990 is p99.
    pub(crate) fn permille_ms(&self, permille: usize) -> f64 {
        let at = self.sorted.len() * permille / 1000;
        self.sorted[at.min(self.sorted.len() - 1)].as_secs_f64() * 1e3
    }

    /// The longest latency, in milliseconds.
    pub(crate) fn longest_ms(&self) -> f64 {
        self.permille_ms(1000)
    }
}
