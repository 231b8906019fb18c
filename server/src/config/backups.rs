//! Where and how often a node makes backups.

use std::path::PathBuf;
use std::time::Duration;

use oarlock_bucket::{Bucket, Options as BucketOptions};

/// Backups on a schedule. Give all nodes the same: they agree on who makes each backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupConfig {
    /// The directory for the backups. It must exist, and lie outside the node's own. Or a place in S3-compatible storage,
    /// as `s3://BUCKET/PREFIX`.
    pub dir: PathBuf,
    /// How such a bucket is reached.
    pub bucket: BucketOptions,
    /// The time between two backups, in whole seconds from one to a year. Default: one hour.
    pub every: Duration,
    /// How many scheduled backups stay in the directory, from 1. Default: 24.
    pub keep: u32,
    /// Whether the log is archived in the directory too, so that any moment can be restored. Default: `true`.
    pub archives_log: bool,
    /// The program `oarlock`, which then verifies each backup in a process of its own. Without it the node
    /// verifies them itself. That maps their files, so a failing disk for backups can end the node's process.
    pub verifier: Option<PathBuf>,
}

impl BackupConfig {
    /// Hourly backups in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            bucket: BucketOptions::default(),
            every: Duration::from_secs(3600),
            keep: 24,
            archives_log: true,
            verifier: None,
        }
    }

    /// Whether `period` is allowed as [`every`](Self::every).
    #[doc(hidden)]
    pub fn is_period(period: Duration) -> bool {
        const YEAR_SECONDS: u64 = 366 * 86_400;

        period.subsec_nanos() == 0 && (1..=YEAR_SECONDS).contains(&period.as_secs())
    }

    /// The bucket, if [`dir`](Self::dir) names one.
    pub(crate) fn open_bucket(&self) -> Result<Option<Bucket>, String> {
        let bucket = Bucket::is_address(&self.dir).then(|| Bucket::open(&self.dir, &self.bucket));
        bucket.transpose().map_err(|error| error.to_string())
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.dir.as_os_str().is_empty() {
            return Err("backups.dir is empty: name the directory for backups".to_owned());
        }
        if !Self::is_period(self.every) {
            return Err(format!(
                "backups.every is {:?}: give whole seconds, from one to a year",
                self.every
            ));
        }
        if self.keep == 0 {
            return Err("backups.keep is 0: keep one backup or more".to_owned());
        }
        self.open_bucket().map(drop)
    }
}
