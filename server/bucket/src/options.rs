//! The connection options for a bucket. Unset options are taken from the environment variables that other S3 clients
//! use.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rusty_s3::UrlStyle;
use ureq::tls::{Certificate, RootCerts};

use crate::error::Error;

const DEFAULT_REGION: &str = "us-east-1";

/// The connection options for a bucket.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The server, such as `https://s3.example.com`. Default: `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`, or Amazon's.
    pub endpoint: Option<String>,
    /// Default: `AWS_REGION`, `AWS_DEFAULT_REGION`, or `us-east-1`.
    pub region: Option<String>,
    /// A PEM file with the CA certificates for verifying the server. Default: `AWS_CA_BUNDLE`, or the system's trust
    /// store.
    pub authorities: Option<PathBuf>,
    /// A file with the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, which is read for each request.
    /// Default: the variables of those names in capitals, `AWS_SHARED_CREDENTIALS_FILE`, or `~/.aws/credentials`.
    pub keys_file: Option<PathBuf>,
}

/// The ASCII text of a file, also if it was saved with a byte order mark or as UTF-16.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    Ok(bytes.into_iter().filter(|byte| (1..0x80).contains(byte)).map(char::from).collect())
}

/// The value of the first environment variable in `names` that is set and not empty.
pub(crate) fn variable(names: &[&str]) -> Option<String> {
    let values = names.iter().filter_map(|name| env::var(name).ok());
    values.map(|value| value.trim().to_owned()).find(|value| !value.is_empty())
}

impl Options {
    /// Returns the `oarlock` flags that correspond to these options, for suggesting a command to the user. An endpoint
    /// that may contain a password is omitted.
    pub fn flags(&self) -> Vec<String> {
        let shown = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let values = [
            self.endpoint.clone().filter(|it| !it.contains('@')),
            self.region.clone(),
            shown(&self.keys_file),
            shown(&self.authorities),
        ];
        let named = ["endpoint", "region", "keys-file", "ca"].into_iter().zip(values);
        named.filter_map(|(name, value)| Some([format!("--s3-{name}"), value?])).flatten().collect()
    }

    /// Creates the request signer for the bucket `name`.
    pub(crate) fn signer(&self, name: &str) -> Result<rusty_s3::Bucket, Error> {
        let region =
            self.region.clone().or_else(|| variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let named = self.endpoint.clone();
        let named = named.or_else(|| variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));

        // Amazon's virtual-hosted style puts the bucket's name into the host name. It is used only with Amazon, because
        // other servers may have no DNS names for their buckets. It is not used for a bucket name with dots, because
        // Amazon's wildcard certificate matches only one DNS label.
        let is_host = named.is_none() && !name.contains('.');
        let style = if is_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let endpoint = named.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));

        // The endpoint is not shown, since it may have a password in it.
        let wrong = || {
            Error::Setting(format!(
                "the bucket {name} has no address with this endpoint and region; give an endpoint such as \
                 https://s3.example.com or http://10.0.0.9:9000"
            ))
        };
        let endpoint = endpoint.parse().map_err(|_| wrong())?;
        rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region).map_err(|_| wrong())
    }

    pub(crate) fn roots(&self) -> Result<RootCerts, Error> {
        let named = self.authorities.clone();
        let certificates = match named.or_else(|| variable(&["AWS_CA_BUNDLE"]).map(PathBuf::from)) {
            Some(path) => certificates_in(&path)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let owned = certificates.iter().map(|der| Certificate::from_der(der).to_owned());
        Ok(RootCerts::new_with_certs(&owned.collect::<Vec<_>>()))
    }
}

fn certificates_in(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let unusable = |why: &dyn std::fmt::Display| {
        Error::Setting(format!(
            "cannot take the bucket's authorities from {}: {why}",
            path.display()
        ))
    };
    let text = read_text(path).map_err(|error| unusable(&error))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match certificates {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(unusable(&"it has no certificate in PEM format")),
    }
}
