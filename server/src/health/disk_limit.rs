//! Keeps the store's capacity up to date, and reports how close a node's data is to the size that its disk can hold.

use super::finding::{Finding, Kind};
use super::monitor::{Gauge, Monitor, Notes};
use crate::capacity::Meter;

/// A finding is raised when the data exceeds this percentage of the disk limit. From about that size on, the disk has
/// no space to receive a snapshot from the leader while it still holds the node's own snapshot.
const NEAR_PERCENT: u64 = 66;

/// Measures the machine's capacity in each of the `monitor`'s rounds, and passes it to the store.
pub(crate) fn watch(monitor: &Monitor, meter: Meter) {
    let me = monitor.node();
    let first = monitor.first();
    monitor.add_source(move |notes| {
        first.set_capacity(meter.measure());
        if let Some((state_bytes, limit_bytes)) = first.disk_usage() {
            note(me, state_bytes, limit_bytes, first.client().settings().wants_disk_limit(), notes);
        }
    });
}

#[expect(clippy::cast_precision_loss, reason = "the size of a disk has fewer than 52 bits")]
fn note(me: u64, state_bytes: u64, limit_bytes: u64, is_enforced: bool, notes: &mut Notes) {
    notes.gauges.extend([
        Gauge {
            name: "disk_limit_bytes",
            help: "The size of the data for which this node's disk has room",
            value: limit_bytes as f64,
        },
        Gauge {
            name: "disk_limit_used_bytes",
            help: "The size of this node's data, as the disk limit counts it",
            value: state_bytes as f64,
        },
    ]);

    if is_enforced && state_bytes > limit_bytes / 100 * NEAR_PERCENT {
        let [state_mib, limit_mib] = [state_bytes >> 20, limit_bytes >> 20];
        let sentence = format!(
            "Node {me} has {state_mib} MiB of data, and its disk has room for {limit_mib} MiB."
        );
        let fix = "Delete keys, or enlarge the disk. Writes are refused once a majority of the nodes is out of \
             space. A node this full that falls far behind may have to be replaced.";
        let finding = Finding::new(Kind::DiskLimitNear, sentence, fix);
        notes.findings.push(Finding { node: Some(me), ..finding });
    }
}
