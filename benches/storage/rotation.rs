//! Segment rotation: the time of a batch that begins a new segment, compared with an ordinary
//! batch.

use oarlock_storage::DiskOptions;

use crate::baseline::DiskBaseline;
use crate::document::median;
use crate::log::Log;
use crate::plan::{Plan, directory, seconds};

const ENTRIES: u64 = 16;
const VALUE: usize = 4096;

pub(crate) fn run(plan: &Plan) -> String {
    let dir = directory();
    let mut baseline = DiskBaseline::new(dir.path(), 16 << 20);
    let raw = vec![7; ENTRIES as usize * VALUE];
    let log_dir = dir.path().join("log");
    let mut log = Log::open(&log_dir, DiskOptions::new(1), VALUE);
    let mut batch = log.batch(ENTRIES);
    let segments = || {
        let names = std::fs::read_dir(&log_dir).expect("the log's directory");
        names.filter(|item| item.as_ref().is_ok_and(|item| is_segment(&item.file_name()))).count()
    };

    let mut baselines = Vec::new();
    let mut usual = Vec::new();
    let mut rotating = Vec::new();
    let wanted = if plan.is_test { 1 } else { 40 };
    let mut count = segments();
    while rotating.len() < wanted {
        baselines.push(seconds(|| baseline.append(&raw)));
        let took = seconds(|| log.append(&mut batch));
        let now = segments();
        if now > count {
            rotating.push(took);
        } else {
            usual.push(took);
        }
        count = now;
    }

    let [baseline, usual, rotating] = [baselines, usual, rotating].map(|times| median(times) * 1e6);
    let syncs = (rotating - usual) / baseline;
    format!(
        "| median of {ENTRIES} × {VALUE} B, over {wanted} segments of 16 MiB | µs |\n\
         |---|---|\n\
         | baseline | {baseline:.0} |\n\
         | ordinary batch | {usual:.0} |\n\
         | batch that begins a segment | {rotating:.0} |\n\n\
         A rotation costs as much as {syncs:.1} baseline batches.\n"
    )
}

fn is_segment(name: &std::ffi::OsStr) -> bool {
    name.to_string_lossy().starts_with("wal-")
}
