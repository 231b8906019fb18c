//! The flags for accessing an S3 bucket, and the download of a backup for tools that need a local directory.

use std::path::{Path, PathBuf};

use oarlock_cli::exit::{Failure, WRONG_USAGE};
use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_server::BucketOptions;
use oarlock_server::backup::bucket::{Bucket, fetch_backup, refuse_copy_of_bucket};

use super::groups::scratch_beside;

// For an address such as s3://BUCKET/PREFIX in place of a directory.
#[derive(clap::Args)]
#[group(skip)]
pub struct BucketArgs {
    /// The endpoint URL for a bucket given as `s3://BUCKET/PREFIX` [default: `AWS_ENDPOINT_URL`, or
    /// Amazon's].
    #[arg(
        long = "s3-endpoint",
        id = "s3_endpoint",
        value_name = "URL",
        env = "OARLOCK_S3_ENDPOINT",
        help_heading = "Buckets"
    )]
    endpoint: Option<String>,
    /// The bucket's region [default: `AWS_REGION`, or us-east-1].
    #[arg(
        long = "s3-region",
        id = "s3_region",
        value_name = "NAME",
        env = "OARLOCK_S3_REGION",
        help_heading = "Buckets"
    )]
    region: Option<String>,
    /// A file with the bucket's access keys, in the format of ~/.aws/credentials. It is reread for
    /// each request [default: `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or
    /// ~/.aws/credentials].
    #[arg(
        long = "s3-keys-file",
        id = "s3_keys_file",
        value_name = "FILE",
        env = "OARLOCK_S3_KEYS_FILE",
        help_heading = "Buckets"
    )]
    keys_file: Option<PathBuf>,
    /// The certificate authorities (CAs) to trust for the endpoint, in PEM format [default:
    /// `AWS_CA_BUNDLE`, or those of the system].
    #[arg(
        long = "s3-ca",
        id = "s3_ca",
        value_name = "FILE",
        env = "OARLOCK_S3_CA",
        help_heading = "Buckets"
    )]
    authorities: Option<PathBuf>,
}

impl BucketArgs {
    pub fn options(&self) -> BucketOptions {
        let mut options = BucketOptions::default();
        options.endpoint = self.endpoint.clone().filter(|it| !it.is_empty());
        options.region = self.region.clone().filter(|it| !it.is_empty());
        options.keys_file.clone_from(&self.keys_file);
        options.authorities.clone_from(&self.authorities);
        options
    }

    /// The bucket that `path` names, unless it is a directory.
    pub fn open(&self, path: &Path) -> anyhow::Result<Option<Bucket>> {
        refuse_copy_of_bucket(path)?;
        let bucket = Bucket::is_address(path).then(|| Bucket::open(path, &self.options()));
        Ok(bucket.transpose().map_err(|error| Failure(WRONG_USAGE, error.to_string()))?)
    }
}

/// Downloads the backup at `address`, or the newest one under it, into the new directory `dir`. Returns the address of
/// that backup.
pub fn fetch(address: &Bucket, dir: &Path) -> anyhow::Result<PathBuf> {
    let progress = ProgressReporter::new(Stream::Stderr);
    let tell = |what: &str| progress.update(|| format!("{what}, {}", clock(progress.elapsed())));
    let fetched = fetch_backup(address, dir, &scratch_beside(dir), &tell);
    progress.erase();
    Ok(fetched?)
}
