//! How much snapshots slow down puts into a large state.
//!
//! The load runs in turns of one second. A turn is classified by whether a node wrote a snapshot
//! during it. The table compares both classes with a cluster that never takes a snapshot, and with
//! a bare writer on the same disk.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::document::{grouped, median};
use crate::harness::bare_writer::Latencies;
use crate::harness::load::{Figures, median_of};
use crate::harness::nodes::Nodes;

/// How often the nodes' directories are checked for a snapshot in progress.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// A turn counts as "during a snapshot" if one was in progress for more than this share of it.
const SNAPSHOT_SHARE_MIN: f64 = 0.9;

/// After this many turns the measurement ends, even if one class has too few.
const TURNS_MAX: usize = 50;

/// The turns of one cluster.
#[derive(Default)]
pub(super) struct Turns {
    all: Vec<Figures>,
    without_snapshot: Vec<Figures>,
    during_snapshot: Vec<Figures>,
    written_bytes: u64,
    elapsed: Duration,
}

/// The turns of the bare writer.
#[derive(Default)]
pub(super) struct DiskTurns {
    pub(super) alone: Vec<Latencies>,
    pub(super) beside_bulk_writer: Vec<Latencies>,
}

impl Turns {
    /// Runs `turn` `count` times, then waits until the nodes have finished their snapshots.
    pub(super) fn take(&mut self, nodes: &Nodes, count: usize, turn: impl Fn() -> Figures) {
        let began = Instant::now();
        let written_before = nodes.written_bytes();
        for _ in 0..count {
            // A turn in which a snapshot began or ended belongs to neither class.
            let (figures, share) = with_snapshot_share(nodes, &turn);
            if share == 0.0 {
                self.without_snapshot.push(figures.clone());
            } else if share > SNAPSHOT_SHARE_MIN {
                self.during_snapshot.push(figures.clone());
            }
            self.all.push(figures);
        }
        self.elapsed += began.elapsed();
        self.written_bytes += nodes.written_bytes() - written_before;

        nodes.wait_until_idle();
    }

    /// The rate at which the nodes wrote to disk during the turns.
    #[expect(clippy::cast_precision_loss, reason = "a rate needs few digits")]
    pub(super) fn written_bytes_per_second(&self) -> f64 {
        self.written_bytes as f64 / self.elapsed.as_secs_f64()
    }

    /// Whether each class has `wanted` turns, or the limit on turns is reached.
    pub(super) fn are_enough(&self, wanted: usize) -> bool {
        let smaller_class = self.without_snapshot.len().min(self.during_snapshot.len());
        smaller_class >= wanted || self.all.len() >= TURNS_MAX
    }
}

/// Returns the table. `usual` is of the cluster that takes snapshots, `never` of the other one.
pub(super) fn table(
    usual: &Turns,
    never: &Turns,
    disk: &DiskTurns,
    keys: u32,
    value_bytes: u32,
) -> String {
    let megabytes = usual.written_bytes_per_second() / 1e6;
    let mut table = format!(
        "### Puts into a large state\n\n\
         Two clusters with {keys} keys of {value_bytes} B alternate every ten seconds; one of them never \
         takes a snapshot. 64 clients put random keys, in turns of one second. The pause of a turn is \
         its longest time without any answer.\n\n\
         While the clusters are idle, a bare writer writes and syncs 4 KiB at a time; its pause is its \
         longest write. In the last row a bulk writer runs beside it, at the {megabytes:.0} MB a second \
         that the nodes with snapshots wrote. All columns but the last are medians of the turns.\n\n\
         | snapshots | turns | per second | p99 ms | pause ms | longest pause ms |\n\
         |---|---|---|---|---|---|\n"
    );

    let cluster_rows = [
        ("never", &never.all),
        ("as usual, all turns", &usual.all),
        ("as usual, between snapshots", &usual.without_snapshot),
        ("as usual, during a snapshot", &usual.during_snapshot),
    ];
    for (name, turns) in cluster_rows {
        if turns.is_empty() {
            _ = writeln!(table, "| {name} | 0 | | | | |");
            continue;
        }
        let longest = turns.iter().map(Figures::pause).fold(0.0, f64::max);
        _ = writeln!(
            table,
            "| {name} | {} | {} | {:.1} | {:.0} | {longest:.0} |",
            turns.len(),
            grouped(median_of(turns, |figures| figures.per_second("set"))),
            median_of(turns, |figures| figures.latency("set", "p99_ms")),
            median_of(turns, Figures::pause),
        );
    }

    let disk_rows =
        [("bare writer", &disk.alone), ("bare and bulk writer", &disk.beside_bulk_writer)];
    for (name, turns) in disk_rows {
        let longest = turns.iter().map(Latencies::longest_ms).fold(0.0, f64::max);
        let middle = |figure: fn(&Latencies) -> f64| median(turns.iter().map(figure).collect());
        _ = writeln!(
            table,
            "| {name} | {} | {} | {:.1} | {:.0} | {longest:.0} |",
            turns.len(),
            grouped(middle(Latencies::per_second)),
            middle(|latencies| latencies.permille_ms(990)),
            middle(Latencies::longest_ms),
        );
    }
    table
}

/// Runs a turn. Returns its figures, and the share of its time in which a node wrote a snapshot.
fn with_snapshot_share(nodes: &Nodes, turn: impl Fn() -> Figures) -> (Figures, f64) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let poller = scope.spawn(|| {
            let mut polls = 0.0;
            let mut hits = 0.0;
            while !is_over.load(Ordering::Relaxed) {
                polls += 1.0;
                hits += f64::from(u8::from(nodes.are_writing_snapshots()));
                std::thread::sleep(POLL_EVERY);
            }
            hits / f64::max(polls, 1.0)
        });

        let figures = turn();
        is_over.store(true, Ordering::Relaxed);
        (figures, poller.join().expect("the poller does not panic"))
    })
}
