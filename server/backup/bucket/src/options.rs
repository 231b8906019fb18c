//! The connection options for a bucket. Unset options are taken from the environment variables and files that other S3
//! clients use.

use std::path::PathBuf;

/// The connection options for a bucket.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The server, such as `https://s3.example.com`. Default: `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`,
    /// `~/.aws/config`, or Amazon's (Google's for `gs://`).
    pub endpoint: Option<String>,
    /// Default: `AWS_REGION`, `AWS_DEFAULT_REGION`, `~/.aws/config`, or `us-east-1`.
    pub region: Option<String>,
    /// A PEM file with the CA certificates for verifying the server, which is reloaded when it changes. Default:
    /// `AWS_CA_BUNDLE`, `~/.aws/config`, or the system's trust store.
    pub authorities: Option<PathBuf>,
    /// A file with the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, which is read for each request.
    /// Default: the credential chain of the AWS SDKs, without the instance role.
    pub keys_file: Option<PathBuf>,
    /// Whether the credential chain ends with the role of the EC2 instance. Only then is the instance metadata service
    /// contacted. Default: `false`.
    pub uses_instance_role: bool,
    /// Whether the bucket's name goes into the host name, instead of the path. Default: `~/.aws/config`, or only if no
    /// endpoint is given.
    pub virtual_hosted: Option<bool>,
    /// The server-side encryption that each upload requests, such as `AES256` or `aws:kms`. Default: `aws:kms` if
    /// `kms_key_id` is set, and otherwise none, so that the bucket's own default applies.
    pub encryption: Option<String>,
    /// The KMS key for server-side encryption.
    pub kms_key_id: Option<String>,
}

impl Options {
    /// Returns the `oarlock` flags that are needed to read a bucket with these options, for suggesting a command to the
    /// user. An endpoint that may contain a password is omitted.
    pub fn flags(&self) -> Vec<String> {
        let shown = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let style =
            self.virtual_hosted.map(|is_virtual| if is_virtual { "virtual" } else { "path" });
        let values = [
            ("endpoint", self.endpoint.clone().filter(|it| !it.contains('@'))),
            ("region", self.region.clone()),
            ("keys-file", shown(&self.keys_file)),
            ("ca", shown(&self.authorities)),
            ("addressing", style.map(str::to_owned)),
        ];
        let pairs = values.into_iter().filter_map(|(name, it)| Some([format!("--s3-{name}"), it?]));
        let switch = self.uses_instance_role.then(|| "--s3-instance-role".to_owned());
        pairs.flatten().chain(switch).collect()
    }

    /// The headers with which an upload requests server-side encryption.
    pub(crate) fn encryption_headers(&self) -> Vec<(&'static str, String)> {
        let implied = || self.kms_key_id.as_ref().map(|_| "aws:kms".to_owned());
        let headers = [
            ("x-amz-server-side-encryption", self.encryption.clone().or_else(implied)),
            ("x-amz-server-side-encryption-aws-kms-key-id", self.kms_key_id.clone()),
        ];
        headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}
