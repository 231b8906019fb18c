//! Group commit: several writers share one log. All queued batches go into one write, as in a peer's
//! log writer. The baseline gets the same queue and the same threads.

use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::Instant;

use oarlock_storage::{Batch, DiskOptions};

use crate::baseline::DiskBaseline;
use crate::log::{KEPT_BYTES, Log};
use crate::plan::{Plan, Round, directory};

/// The most batches of one writer in a turn.
const TURN_BATCHES_MAX: u64 = 40;
/// The most bytes of all writers together in a turn.
const TURN_BYTES_MAX: u64 = 32 << 20;

/// A batch to write, and the channel that returns it to its writer once it is durable.
type Request = (Batch, SyncSender<Batch>);

/// Measures `writers` threads that each wait for their batch before they send the next.
pub(crate) fn run(plan: &Plan, writers: u64, entries: u64, value: usize) -> Vec<Round> {
    let dir = directory();
    let mut baseline = DiskBaseline::new(dir.path(), KEPT_BYTES);
    let mut log = Log::open(&dir.path().join("log"), DiskOptions::new(1), value);
    let raw = vec![7; (writers * entries) as usize * value];
    let blank = log.batch(entries);
    let bytes = raw.len() as u64;
    let batches = (TURN_BYTES_MAX / bytes).clamp(1, TURN_BATCHES_MAX);

    plan.run_rounds(|round| {
        round.baseline += turn(writers, batches, &blank, |group| {
            baseline.append(&raw[..group.entries.len() * value]);
        });
        round.ours += turn(writers, batches, &blank, |group| log.append(group));
        log.compact_if_due();
        round.batches += writers * batches;
    })
}

/// Runs `writers` threads, each of which submits `batches` copies of the batch `blank` and waits
/// for each copy. The function `sync` makes them durable. Returns the elapsed seconds.
fn turn(writers: u64, batches: u64, blank: &Batch, mut sync: impl FnMut(&mut Batch)) -> f64 {
    let (queue, requests) = channel::<Request>();
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..writers {
            let queue = queue.clone();
            let mut batch = blank.clone();
            scope.spawn(move || {
                let (sender, durable) = sync_channel(1);
                for _ in 0..batches {
                    queue.send((batch, sender.clone())).expect("the log is there");
                    batch = durable.recv().expect("the log answers");
                }
            });
        }
        drop(queue);
        serve(&requests, &mut sync);
    });
    began.elapsed().as_secs_f64()
}

/// The log writer's loop: takes all queued batches, syncs them together, and answers their writers.
fn serve(requests: &Receiver<Request>, sync: &mut impl FnMut(&mut Batch)) {
    let mut group = Batch::default();
    while let Ok(first) = requests.recv() {
        let mut waiting = Vec::new();
        for (mut batch, sender) in std::iter::once(first).chain(requests.try_iter()) {
            waiting.push((batch.entries.len(), sender));
            group.entries.append(&mut batch.entries);
        }

        sync(&mut group);

        let mut entries = group.entries.drain(..);
        for (count, sender) in waiting {
            let batch =
                Batch { entries: entries.by_ref().take(count).collect(), ..Batch::default() };
            sender.send(batch).expect("the writer waits");
        }
    }
}
