//! `oarlock backup list`: shows what can be restored.

use std::path::PathBuf;

use anyhow::ensure;
use oarlock_backup::restore::Sources;
use oarlock_backup::restore::survey::{Backup, Survey, survey};
use oarlock_cli::output::{remark, say};
use oarlock_cli::table::aligned;
use oarlock_migrate::backup::bucket::BucketArgs;
use oarlock_migrate::backup::groups::scratch_beside;
use serde_json::json;

use super::observer::TerminalObserver;

/// Read all backups and the archived log, and show what can be restored. Changes nothing.
#[derive(clap::Args)]
pub(super) struct Args {
    /// The nodes' --backup-dir. Name several if the machines do not share one.
    #[arg(required = true, value_name = "DIR", env = "OARLOCK_BACKUP_DIR")]
    dirs: Vec<PathBuf>,

    /// An additional directory, as for `oarlock restore`.
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,

    /// Print one JSON object for each cluster.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    bucket: BucketArgs,
}

pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    // Keep temporary files in the system's temporary directory, because the disk that holds the backups may be
    // read-only.
    let scratch = scratch_beside(&std::env::temp_dir().join("oarlock"));
    let mut defects = Vec::new();
    let mut newest_cluster_result = None;
    for sources in
        Sources::for_all_clusters(&[&*args.dirs, &args.with].concat(), &args.bucket.options())?
    {
        let survey = survey(&sources, &scratch, &TerminalObserver::new());
        say(if args.json {
            as_json(sources.cluster_id, &survey)
        } else {
            as_text(sources.cluster_id, &survey)
        })?;

        let defect_of = |it: Backup| {
            Some(format!("{} cannot be restored: {}", it.path.display(), it.keys.err()?))
        };
        defects.extend(survey.backups.into_iter().filter_map(defect_of));
        if let Some(earlier_result) = newest_cluster_result {
            remark(format_args!("warning: {earlier_result}"));
        }
        newest_cluster_result =
            survey.defect.map(|it| format!("cluster {}: {it}", sources.cluster_id));
    }
    defects.extend(newest_cluster_result);
    ensure!(defects.is_empty(), defects.join("\n"));
    Ok(())
}

fn as_text(cluster_id: u64, Survey { backups, archive_bytes, spans, .. }: &Survey) -> String {
    let mib = |bytes: u64| format!("{} MiB", bytes.div_ceil(1 << 20));
    let row = |Backup { path, bytes, time, keys }: &Backup| {
        let time = time.map_or("unknown".to_owned(), |time| time.to_string());
        [
            time,
            keys.as_ref().map_or("unusable".to_owned(), u64::to_string),
            mib(*bytes),
            path.display().to_string(),
        ]
    };
    let rows: Vec<_> = backups.iter().map(row).collect();

    let table = aligned(["time", "keys", "size", "backup"], &rows).trim_end().to_owned();
    let mut lines = vec![format!("cluster {cluster_id}"), table];
    lines.extend(archive_bytes.map(|bytes| format!("The archived log takes {}.", mib(bytes))));
    lines.extend(
        spans
            .iter()
            .map(|it| format!("Any moment from {} to {} can be restored.", it.start(), it.end())),
    );
    if spans.is_empty() {
        let line = match archive_bytes {
            None => "No archived log goes on from a backup here.",
            Some(_) if backups.is_empty() => {
                "No backup is here. `oarlock health` shows which nodes or buckets have any."
            }
            Some(_) => {
                "No log with times goes on from a backup here. An entry that `oarlock log dump` shows may still be restored by its index."
            }
        };
        lines.push(line.to_owned());
    }
    lines.join("\n")
}

fn as_json(cluster_id: u64, Survey { backups, archive_bytes, spans, .. }: &Survey) -> String {
    let backup = |Backup { path, bytes, time, keys }: &Backup| {
        let time = time.map(|time| time.to_string());
        json!({ "path": path.to_string_lossy(), "time": time, "bytes": bytes, "keys": keys.as_ref().ok() })
    };
    let backups: Vec<_> = backups.iter().map(backup).collect();
    let spans: Vec<_> = spans
        .iter()
        .map(|it| json!({ "from": it.start().to_string(), "to": it.end().to_string() }))
        .collect();
    json!({ "cluster_id_text": cluster_id.to_string(), "backups": backups, "archive_bytes": archive_bytes, "spans": spans }).to_string()
}
