//! The flags for accessing an S3 bucket, and the download of a backup for tools that need a local directory.

use std::path::{Path, PathBuf};

use oarlock_backup::bucket::{Bucket, fetch_backup, refuse_copy_of_bucket};
use oarlock_cli::exit::{Failure, WRONG_USAGE};
use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_server::BucketOptions;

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
    /// each request [default: the credential chain of the AWS SDKs].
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
    /// Whether the bucket's name goes into the path or into the host name [default: virtual for
    /// Amazon's default endpoint, otherwise path].
    #[arg(
        long = "s3-addressing",
        id = "s3_addressing",
        value_name = "STYLE",
        value_parser = ["path", "virtual"],
        env = "OARLOCK_S3_ADDRESSING",
        help_heading = "Buckets"
    )]
    addressing: Option<String>,
    /// The server-side encryption that each upload requests [default: none, so the bucket's own
    /// default applies].
    #[arg(
        long = "s3-sse",
        id = "s3_sse",
        value_name = "ALGORITHM",
        value_parser = ["AES256", "aws:kms", "aws:kms:dsse"],
        env = "OARLOCK_S3_SSE",
        help_heading = "Buckets"
    )]
    encryption: Option<String>,
    /// The KMS key for server-side encryption. Without --s3-sse, it implies aws:kms.
    #[arg(
        long = "s3-sse-kms-key-id",
        id = "s3_sse_kms_key_id",
        value_name = "KEY",
        env = "OARLOCK_S3_SSE_KMS_KEY_ID",
        help_heading = "Buckets"
    )]
    kms_key_id: Option<String>,
    /// Use the role of the EC2 instance if no other credentials are configured. Without this flag,
    /// the instance metadata service is never contacted.
    #[arg(
        long = "s3-instance-role",
        id = "s3_instance_role",
        value_parser = clap::builder::BoolishValueParser::new(),
        env = "OARLOCK_S3_INSTANCE_ROLE",
        help_heading = "Buckets"
    )]
    uses_instance_role: bool,
}

impl BucketArgs {
    pub fn options(&self) -> BucketOptions {
        let mut options = BucketOptions::default();
        options.endpoint = self.endpoint.clone().filter(|it| !it.is_empty());
        options.region = self.region.clone().filter(|it| !it.is_empty());
        options.keys_file.clone_from(&self.keys_file);
        options.authorities.clone_from(&self.authorities);
        options.virtual_hosted = self.addressing.as_deref().map(|style| style == "virtual");
        options.encryption.clone_from(&self.encryption);
        options.kms_key_id = self.kms_key_id.clone().filter(|it| !it.is_empty());
        options.uses_instance_role = self.uses_instance_role;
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
