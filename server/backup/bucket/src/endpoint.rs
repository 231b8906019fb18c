//! Derives a bucket's URL from its name, its region and the configured endpoint.

use url::Url;

use crate::credentials::may_have_static_amazon_keys;
use crate::environment::{Environment, Profile};
use crate::options::Options;
use crate::urls::{amazon_endpoint, authority, is_dns_label, parse_http_url};

pub(crate) const DEFAULT_REGION: &str = "us-east-1";
const GOOGLE_ENDPOINT: &str = "https://storage.googleapis.com";

/// The scheme of a bucket's address. It only selects the default endpoint and region.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    S3,
    Google,
}

impl Scheme {
    pub(crate) fn from_address(address: &[u8]) -> Option<Self> {
        [Self::S3, Self::Google].into_iter().find(|scheme| {
            let prefix = scheme.prefix().as_bytes();
            address.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        })
    }

    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::S3 => "s3://",
            Self::Google => "gs://",
        }
    }
}

/// Where the requests for one bucket are sent.
pub(crate) struct Endpoint {
    pub(crate) bucket: String,
    /// The configured region. The server may name a different one.
    pub(crate) region: String,
    /// `None` for Amazon's endpoint, which depends on the region.
    server: Option<String>,
    is_virtual_hosted: bool,
    /// Whether the AWS profile names the server. Only then do its addressing style and CA bundle apply, because they
    /// were written for that server and may not work with another one.
    pub(crate) is_from_profile: bool,
    /// Whether the AWS profile supplies the region but not the server, which may therefore reject that region.
    pub(crate) is_region_a_guess: bool,
}

impl Endpoint {
    pub(crate) fn new(
        scheme: Scheme,
        bucket: &str,
        options: &Options,
        environment: &Environment,
        config: &Profile,
    ) -> Self {
        let is_google = scheme == Scheme::Google;
        let explicit_region = (options.region.as_deref())
            .or_else(|| environment.get(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = explicit_region.or_else(|| config.get("region")).unwrap_or(if is_google {
            "auto"
        } else {
            DEFAULT_REGION
        });
        let explicit = (options.endpoint.as_deref())
            .or_else(|| environment.get(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        let in_profile =
            if explicit.is_none() { profile_endpoint(options, environment, config) } else { None };
        let server = explicit.or(in_profile).or(is_google.then_some(GOOGLE_ENDPOINT));
        let is_from_profile = in_profile.is_some();

        // By default, the name goes into the host only with Amazon, because other servers may have no DNS names for
        // their buckets. It must also be a single DNS label, because Amazon's wildcard certificate matches only one.
        let is_virtual_by_default = if is_from_profile {
            config.get("s3.addressing_style") == Some("virtual")
        } else {
            server.is_none() && is_dns_label(bucket)
        };
        Self {
            bucket: bucket.to_owned(),
            region: region.to_owned(),
            server: server.map(str::to_owned),
            is_virtual_hosted: options.virtual_hosted.unwrap_or(is_virtual_by_default),
            is_from_profile,
            is_region_a_guess: explicit_region.is_none()
                && region != DEFAULT_REGION
                && !is_google
                && !is_from_profile,
        }
    }

    /// The URL of the bucket if it is in `region`. Its path ends with a slash. Returns `None` if the settings do not
    /// form a URL.
    pub(crate) fn url(&self, region: &str) -> Option<Url> {
        let server = self.server.clone().or_else(|| amazon_endpoint("s3", region))?;
        let server = parse_http_url(&server)?;

        // The URL is rebuilt from its parts, which drops a password or a query.
        let scheme = server.scheme();
        let host = authority(&server);
        let path = server.path().trim_end_matches('/');
        let bucket = &self.bucket;
        if !self.is_virtual_hosted {
            return parse_http_url(&format!("{scheme}://{host}{path}/{bucket}/"));
        }

        // A host name is converted to lower case, so a name with capitals would address a different bucket.
        let url = parse_http_url(&format!("{scheme}://{bucket}.{host}{path}/"))?;
        url.domain()?.starts_with(bucket.as_str()).then_some(url)
    }
}

/// The endpoint in the AWS profile, unless the access keys already work without it.
///
/// Amazon's own static keys always go to Amazon, so that a profile that names a server for another purpose cannot
/// redirect the backups.
fn profile_endpoint<'a>(
    options: &Options,
    environment: &Environment,
    config: &'a Profile,
) -> Option<&'a str> {
    let endpoint = config.endpoint()?;
    if may_have_static_amazon_keys(options, environment) {
        log::warn!(
            "ignoring the endpoint_url of the AWS profile [{}], because it does not apply to Amazon's static keys or \
             to an unreadable --s3-keys-file; give --s3-endpoint to select the server",
            environment.profile_name()
        );
        return None;
    }
    Some(endpoint)
}
