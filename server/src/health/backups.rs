//! The findings and the metrics of scheduled backups, and of the archive.

use std::time::{Duration, UNIX_EPOCH};

use super::finding::{Finding, Kind, Severity};
use super::monitor::{Gauge, Notes};
use super::rules::bucket::{LAGGING, SYMPTOMS, UNUSABLE_DESTINATION};
use oarlock_backup::schedule::Schedule;
use oarlock_sync::display::listed;

/// If the archive lags by more than this, its disk is assumed to hang.
const ARCHIVE_LAG_MAX: Duration = Duration::from_secs(30);

/// If archiving to a bucket lags by more than this, that is reported. A write should reach the bucket within 5 s, and a
/// follower learns of the upload a few seconds later.
const BUCKET_LAG_MAX: Duration = Duration::from_secs(10);

/// A backup is reported as overdue once the newest one is older than two backup intervals plus this grace time. A node
/// also reports nothing for this long after its start, so that it can first learn about the other nodes' backups.
const BACKUP_GRACE: Duration = Duration::from_secs(60);

/// Adds what node `me` knows of its `schedule`, if it makes backups.
#[expect(clippy::cast_precision_loss, reason = "a Unix time in seconds has far fewer than 52 bits")]
pub(crate) fn note(me: u64, schedule: &Schedule, uptime: Duration, notes: &mut Notes) {
    let Some(every) = schedule.every else { return };
    let schedule_state = schedule.schedule_state();
    notes.backup_bucket = schedule.bucket.as_ref().map(ToString::to_string);
    notes.gauges.extend([
        Gauge {
            name: "backup_last_success_timestamp_seconds",
            help: "When the newest scheduled backup of any node began; 0 if none is known",
            value: schedule_state.newest.unwrap_or(0) as f64,
        },
        Gauge {
            name: "backup_period_seconds",
            help: "The time between two scheduled backups",
            value: every.as_secs_f64(),
        },
        Gauge {
            name: "backup_failed",
            help: "Whether this node's last attempt at a scheduled backup has failed",
            value: schedule_state.error.is_some().into(),
        },
    ]);

    let earlier_findings = notes.findings.len();
    note_archive(me, schedule, every, notes);
    note_place(me, schedule, notes);
    let age_of = |began| (UNIX_EPOCH + Duration::from_secs(began)).elapsed().unwrap_or_default();
    // A node with a wrong clock cannot tell the age of the other nodes' backups. Those nodes report it instead.
    if !schedule.has_wrong_clock() && is_overdue(schedule_state.newest.map(age_of), uptime, every) {
        let sentence = format!("Node {me} knows of no scheduled backup from the last two periods.");
        let fix = "The nodes' logs say what a backup waits for. If one takes that long, raise --backup-every.";
        notes
            .findings
            .push(Finding { node: Some(me), ..Finding::new(Kind::BackupOverdue, sentence, fix) });
    }
    if let Some(error) = schedule_state.error {
        let sentence = format!("A scheduled backup has failed at node {me}: {error}.");
        let fix = "The node retries automatically, and other nodes take over meanwhile. If its disk or its bucket \
             is the cause, check its --backup-dir.";
        notes
            .findings
            .push(Finding { node: Some(me), ..Finding::new(Kind::BackupFailed, sentence, fix) });
    }

    let mut own = notes.findings.split_off(earlier_findings);
    if schedule.bucket.is_some() || has_one_error(schedule) {
        keep_first_symptom(&mut own);
    }
    notes.findings.extend(own);
    notes.findings.extend(replaced(me, schedule).or_else(|| split_brain(me, schedule)));
    notes.findings.extend(started_empty(me, schedule));
}

/// The finding for a cluster that was bootstrapped only because its nodes could not see the backups in their bucket.
fn started_empty(me: u64, schedule: &Schedule) -> Option<Finding> {
    let earlier = schedule.unchecked.earlier_clusters();
    let bucket = schedule.bucket.as_ref().filter(|_| !earlier.is_empty())?;
    let sentence = format!(
        "This cluster was started empty while node {me} could not read {bucket}, which has backups of {}.",
        listed("cluster", &earlier)
    );
    let fix = format!(
        "To recover that data, stop all nodes, move their directories aside, and run `oarlock restore {bucket} \
         --cluster-id ID` with the nodes' --s3 flags; `oarlock backup list {bucket}` shows the ids and times. Writes \
         to this cluster are not in those backups. To keep this cluster instead, delete the file {} at node {me}, and the \
         file of that name at each other node that reports this.",
        schedule.unchecked.file.display()
    );
    Some(Finding { node: Some(me), ..Finding::new(Kind::BackupPlaceFails, sentence, fix) })
}

/// The finding for a cluster that a promoted standby has replaced.
fn replaced(me: u64, schedule: &Schedule) -> Option<Finding> {
    let promotion = schedule.promotion()?;
    let fix = format!(
        "Point the clients at the new cluster, and stop all nodes of this one. Writes that this cluster has accepted \
         since the promotion are not in the new one. If the promotion was a mistake, stop the new cluster and delete \
         the object {}; writes then resume within about a minute.",
        promotion.address
    );
    let finding = Finding::new(Kind::WritesRefused, promotion.describe(), fix);
    Some(Finding { node: Some(me), severity: Severity::Critical, ..finding })
}

/// Whether the archive's writer and the scheduler report the same error.
fn has_one_error(schedule: &Schedule) -> bool {
    let archive_error =
        schedule.archive.as_ref().and_then(|queue| queue.status.lock().error.clone());
    archive_error.is_some() && archive_error == schedule.place_error()
}

/// Reduces the symptoms of a destination that the node cannot use to one finding. A single cause, such as a wrong key,
/// makes the uploads, the listings and the backups fail, and later makes a backup overdue.
fn keep_first_symptom(findings: &mut Vec<Finding>) {
    let first = SYMPTOMS.into_iter().find(|kind| findings.iter().any(|it| it.kind == *kind));
    findings.retain(|it| Some(it.kind) == first || !SYMPTOMS.contains(&it.kind));
}

/// The finding for other live clusters at the node's bucket prefix, if there are any.
fn split_brain(me: u64, schedule: &Schedule) -> Option<Finding> {
    let others = schedule.live_neighbours();
    let bucket = schedule.bucket.as_ref().filter(|_| !others.is_empty())?;
    let sentence = format!(
        "This cluster is not the only live one at {bucket}: node {me} has seen new writes by {}.",
        listed("cluster", &others)
    );
    let fix = "If one cluster was restored from the other, this is a split brain: stop the old one, and check which \
         clients still write to it. Otherwise, give each cluster its own prefix in --backup-dir.";
    Some(Finding { node: Some(me), ..Finding::new(Kind::BackupPlaceFails, sentence, fix) })
}

#[expect(clippy::cast_precision_loss, reason = "a Unix time in seconds has far fewer than 52 bits")]
fn note_place(me: u64, schedule: &Schedule, notes: &mut Notes) {
    notes.restorable = schedule.restorable();
    let moments = notes.restorable.as_ref().and_then(|it| it.from.zip(it.until));
    let (from, until) = moments.unwrap_or_default();
    notes.gauges.extend([
        Gauge {
            name: "restorable_from_timestamp_seconds",
            help: "The start of the point-in-time recovery window, over the backup destinations of all reachable \
                 nodes; 0 if there is none",
            value: from as f64,
        },
        Gauge { name: "restorable_until_timestamp_seconds", help: "The end of the point-in-time recovery window; 0 \
             if there is none", value: until as f64 },
    ]);

    let mut places = notes.restorable.iter().flat_map(|it| &it.places);
    if let Some(bucket) = places.find(|it| it.node.is_none()).filter(|_| schedule.bucket.is_none())
    {
        let sentence = format!(
            "Node {me} keeps its backups in a directory, and other nodes in {}. While those are down, the bucket gets no writes.",
            bucket.place
        );
        let fix = "Give all nodes the same --backup-dir, also in the folder of `oarlock init`.";
        notes.findings.push(Finding {
            node: Some(me),
            ..Finding::new(Kind::BackupPlaceFails, sentence, fix)
        });
    }

    if let Some(error) = schedule.place_error() {
        let sentence = format!("Node {me} {UNUSABLE_DESTINATION}: {error}.");
        let fix = match schedule.bucket {
            Some(_) => {
                "The node retries automatically. Check the bucket, and the node's keys and endpoint."
            }
            None => {
                "Check its --backup-dir. If a disk is not mounted, mount it. Until then, the backups and the archive \
                 are written to the disk that holds the mount point."
            }
        };
        notes.findings.push(Finding {
            node: Some(me),
            ..Finding::new(Kind::BackupPlaceFails, sentence, fix)
        });
    }
}

/// `age` is that of the newest backup, if there is one.
fn is_overdue(age: Option<Duration>, uptime: Duration, period: Duration) -> bool {
    uptime > BACKUP_GRACE && age.unwrap_or(uptime).saturating_sub(BACKUP_GRACE) / 2 > period
}

fn note_archive(me: u64, schedule: &Schedule, period: Duration, notes: &mut Notes) {
    let Some(queue) = &schedule.archive else { return };
    let status = queue.status.lock().clone();
    let lag = queue.lag();
    notes.gauges.push(Gauge {
        name: "archive_lag_seconds",
        help: "For how long the oldest entry that this node has not archived yet has waited",
        value: lag.as_secs_f64(),
    });
    let mut find = |kind, sentence: String, fix: &str| {
        notes.findings.push(Finding { node: Some(me), ..Finding::new(kind, sentence, fix) });
    };

    if status.is_full || status.shortened_at.is_some_and(|at| at.elapsed() < period) {
        let effect = if status.is_full {
            "archives no log"
        } else {
            "removes archived log that old backups need"
        };
        let reserve_mib = status.reserve_bytes >> 20;
        let sentence = format!(
            "Node {me} {effect}, to keep more than {reserve_mib} MiB free for the next backup."
        );
        find(
            Kind::ArchiveFull,
            sentence,
            "Free space on the disk of its --backup-dir, or lower --backup-keep.",
        );
    }
    let lag_max = if schedule.bucket.is_some() { BUCKET_LAG_MAX } else { ARCHIVE_LAG_MAX };
    let hang = (lag > lag_max && !status.is_full).then(|| match &schedule.bucket {
        Some(bucket) => format!("{bucket} {LAGGING}"),
        None => "its disk for backups does not answer".to_owned(),
    });
    if let Some(error) = status.error.or(hang) {
        let sentence = format!("Node {me} cannot archive its log: {error}.");
        let fix = if schedule.bucket.is_some() {
            "The node retries automatically. Check the bucket, and the node's --s3-endpoint and --s3-keys-file."
        } else {
            "The node retries automatically. Check its --backup-dir."
        };
        find(Kind::ArchiveFailed, sentence, fix);
    }

    let gaps = schedule.archive_gaps();
    if !gaps.is_empty() {
        let sentence = format!(
            "The archive of {} has a gap, so the latest writes could not be restored.",
            listed("group", &gaps)
        );
        find(
            Kind::ArchiveGap,
            sentence,
            "The next backup fixes this. The nodes start one immediately, unless they have just done so.",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_symptoms_of_one_unusable_destination_are_one_finding() {
        let kinds =
            [Kind::BackupOverdue, Kind::ArchiveGap, Kind::BackupPlaceFails, Kind::BackupFailed];
        let mut findings = Vec::from(kinds.map(|kind| Finding::new(kind, "", "")));
        keep_first_symptom(&mut findings);
        let kept: Vec<_> = findings.iter().map(|it| it.kind).collect();
        assert_eq!(kept, [Kind::ArchiveGap, Kind::BackupPlaceFails]);
    }

    #[test]
    fn a_backup_is_overdue_after_two_periods_even_if_none_has_failed() {
        let seconds = Duration::from_secs;
        for (age, uptime, expected) in [
            (Some(250), 900, false),
            (Some(270), 900, true),
            (Some(9000), 5, false),
            (None, 250, false),
            (None, 270, true),
        ] {
            assert_eq!(
                is_overdue(age.map(seconds), seconds(uptime), seconds(100)),
                expected,
                "{age:?}, {uptime}"
            );
        }
    }
}
