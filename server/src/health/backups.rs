//! The finding and the metrics of scheduled backups.

use super::finding::{Finding, Kind};
use super::monitor::{Gauge, Notes};
use crate::backup::schedule::Schedule;

/// Adds what node `me` knows of its `schedule`, if it makes backups.
#[expect(clippy::cast_precision_loss, reason = "a Unix time in seconds has far fewer than 52 bits")]
pub(crate) fn note(me: u64, schedule: &Schedule, notes: &mut Notes) {
    let Some(every) = schedule.every else { return };
    let standing = schedule.standing();
    notes.gauges.extend([
        Gauge {
            name: "backup_last_success_timestamp_seconds",
            help: "When the newest scheduled backup of any node began; 0 if none is known",
            value: standing.newest.unwrap_or(0) as f64,
        },
        Gauge {
            name: "backup_period_seconds",
            help: "The time between two scheduled backups",
            value: every.as_secs_f64(),
        },
        Gauge {
            name: "backup_failed",
            help: "Whether this node's last attempt at a scheduled backup has failed",
            value: standing.error.is_some().into(),
        },
    ]);

    if let Some(error) = standing.error {
        let sentence = format!("A scheduled backup has failed at node {me}: {error}.");
        let cure = "The node tries again by itself, and other nodes stand in. If its disk is the \
                    cause, look at its --backup-dir.";
        notes
            .findings
            .push(Finding { node: Some(me), ..Finding::new(Kind::BackupFailed, sentence, cure) });
    }
}
