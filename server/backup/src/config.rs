//! Where and how often a node makes backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use oarlock_bucket::{Bucket, Options as BucketOptions};

/// Settings for scheduled backups. Give all nodes the same settings: they agree among themselves which node makes each
/// backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupConfig {
    /// The directory for the backups, which must exist and be outside the node's data directory. Alternatively, a
    /// location in S3-compatible storage, written as `s3://BUCKET/PREFIX`.
    pub dir: PathBuf,
    /// The connection options for the bucket, if `dir` names one.
    pub bucket: BucketOptions,
    /// The time between two backups, in whole seconds from one to a year. Default: one hour.
    pub every: Duration,
    /// How many scheduled backups are retained, at least 1. Default: 24.
    pub keep: u32,
    /// Whether the log is also archived there, which enables point-in-time recovery. Default: `true`.
    pub archives_log: bool,
    /// The path of the `oarlock` program. If set, each backup is verified in a separate process.
    ///
    /// Otherwise the node verifies backups itself. Verification memory-maps their files, so a failing backup disk can
    /// then crash the node's process.
    pub verifier: Option<PathBuf>,
}

/// What backups need to know of a node's configuration.
#[derive(Clone, Copy)]
pub struct NodeConfig<'a> {
    /// The data directory.
    pub dir: &'a Path,
    pub backups: Option<&'a BackupConfig>,
    /// Whether the cluster is to get its first users from this node. No backup is made before it has them.
    pub awaits_users: bool,
    /// The program's name, for the commands that messages suggest.
    pub program: &'a str,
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
    #[doc(hidden)]
    pub fn open_bucket(&self) -> Result<Option<Bucket>, String> {
        let bucket = Bucket::is_address(&self.dir).then(|| Bucket::open(&self.dir, &self.bucket));
        bucket.transpose().map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    pub fn check(&self) -> Result<(), String> {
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
