//! Signs and sends one request, and handles its errors and retries.
//!
//! A signature contains a timestamp, which the server compares with its own clock. The client therefore signs with the
//! server's time, which it learns from the `Date` header. A wrong local clock costs one retry. So does a wrong region,
//! if the server names the right one.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use url::Url;

use crate::credentials::Credentials;
use crate::endpoint::{DEFAULT_REGION, Endpoint, Scheme};
use crate::environment::Environment;
use crate::error::{Error, Failure};
use crate::http::{Http, Response};
use crate::options::Options;
use crate::proxy::proxy_for;
use crate::signature::{Headers, Signer};
use crate::urls::{encode_path, encode_query, is_dns_label};
use crate::xml::ServiceError;

/// If the clock skew changes by more than this, the server may have rejected the signature for its timestamp.
const SKEW_CHANGE_SECONDS_MAX: u64 = 150;

/// The minimum number of attempts for a request that fails transiently, even if the retry period is zero. One attempt
/// is not enough, because the server may have closed a pooled connection.
const ATTEMPTS_MIN: u32 = 2;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A request of the S3 API. Keys include the folder's prefix.
#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    Get { key: &'a str },
    Put { key: &'a str, bytes: &'a [u8] },
    Delete { key: &'a str },
    DeleteMany { xml: &'a str },
    List { query: &'a [(&'a str, &'a str)] },
}

pub(crate) struct Client {
    pub(crate) endpoint: Endpoint,
    credentials: Credentials,
    http: Http,
    encryption_headers: Vec<(&'static str, String)>,
    /// The configured region, until the server names a different one.
    region: Mutex<String>,
    /// Whether the region is a guess from the AWS profile, and no request has succeeded yet.
    is_region_unproven: AtomicBool,
    /// How many seconds the server's clock is ahead of this machine's.
    skew_seconds: AtomicI64,
    /// Whether the server has ever responded. Until it has, the endpoint may be wrong, so requests fail after
    /// `ATTEMPTS_MIN` attempts instead of using the whole retry period.
    has_answered: AtomicBool,
}

impl Client {
    pub(crate) fn new(
        scheme: Scheme,
        bucket: &str,
        options: &Options,
        environment: Environment,
    ) -> Result<Self, Error> {
        let config = environment.config().map_err(Error::Setting)?;
        let endpoint = Endpoint::new(scheme, bucket, options, &environment, &config);
        // The endpoint is not shown, because it may contain a password.
        let url = endpoint.url(&endpoint.region).ok_or_else(|| {
            Error::Setting(format!(
                "the bucket {bucket} has no address with this endpoint, region and addressing style; give an endpoint \
                 such as https://s3.example.com or http://10.0.0.9:9000"
            ))
        })?;

        let in_profile = config.line("ca_bundle").filter(|_| endpoint.is_from_profile);
        let bundle = environment.get(&["AWS_CA_BUNDLE"]).or(in_profile);
        let authorities = options.authorities.clone().or_else(|| bundle.map(PathBuf::from));
        let proxy = proxy_for(&url, &environment);
        Ok(Self {
            http: Http::new(&url, proxy, authorities.as_deref()).map_err(Error::Setting)?,
            credentials: Credentials::new(options, environment, &endpoint.region, authorities),
            encryption_headers: options.encryption_headers(),
            region: Mutex::new(endpoint.region.clone()),
            is_region_unproven: endpoint.is_region_a_guess.into(),
            endpoint,
            skew_seconds: 0.into(),
            has_answered: false.into(),
        })
    }

    /// Sends `request`, and retries transient failures with back-off for up to `retry_timeout`.
    ///
    /// A server that the AWS profile was not written for may reject the profile's region without naming its own. So
    /// until a request has succeeded, a rejected one is tried once more with the default region.
    pub(crate) fn send(
        &self,
        request: Request<'_>,
        retry_timeout: Duration,
    ) -> Result<Response, Failure> {
        let is_accepted =
            |result: &Result<Response, Failure>| matches!(result, Ok(_) | Err(Failure::Missing));
        let is_region_unproven = self.is_region_unproven.load(Ordering::SeqCst);
        let mut result = self.send_with_retries(request, retry_timeout);

        let is_rejected = matches!(result, Err(Failure::Permanent(_) | Failure::Credentials(_)));
        if is_region_unproven && is_rejected {
            let second = self.attempt(request, DEFAULT_REGION);
            if is_accepted(&second) {
                *self.region.lock() = DEFAULT_REGION.into();
                result = second;
            }
        }
        if is_accepted(&result) {
            self.is_region_unproven.store(false, Ordering::SeqCst);
        }
        result
    }

    fn send_with_retries(
        &self,
        request: Request<'_>,
        retry_timeout: Duration,
    ) -> Result<Response, Failure> {
        let began = Instant::now();
        let may_retry =
            || self.has_answered.load(Ordering::Relaxed) && began.elapsed() < retry_timeout;
        let mut pause = FIRST_PAUSE;
        let mut attempts = 0;
        let mut has_renewed = false;
        loop {
            attempts += 1;
            let region = self.region.lock().clone();
            match self.attempt(request, &region) {
                Err(Failure::Transient(_)) if attempts < ATTEMPTS_MIN || may_retry() => {}
                Err(Failure::Credentials(_)) if !has_renewed => {
                    self.credentials.discard();
                    has_renewed = true;
                }
                result => return result,
            }
            thread::sleep(pause.mul_f64(f64::midpoint(1.0, fastrand::f64())));
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn attempt(&self, request: Request<'_>, region: &str) -> Result<Response, Failure> {
        let keys = self.credentials.keys(self.server_time())?;
        let signer = Signer { keys: &keys, region, time: self.server_time() };
        let (url, response) = self.exchange(request, &signer)?;

        self.has_answered.store(true, Ordering::Relaxed);
        let was_clock_wrong = self.learn_time(&response);
        let Some(error) = error_in(request, &response) else { return Ok(response) };
        let was_region_wrong = self.learn_region(&response, region);

        let status = response.status;
        let why = keys.redact(&error.describe(&self.http.describe(&url), status));
        Err(match (request, error.code.as_str()) {
            (Request::Get { .. }, "NoSuchKey") => Failure::Missing,
            _ if was_clock_wrong || was_region_wrong || error.is_transient(status) => {
                Failure::Transient(why)
            }
            (
                _,
                "ExpiredToken" | "InvalidToken" | "InvalidAccessKeyId" | "TokenRefreshRequired",
            ) => Failure::Credentials(why),
            // Google Cloud Storage has used both codes to refuse `DeleteObjects`.
            (Request::DeleteMany { .. }, code)
                if matches!(status, 405 | 501)
                    || matches!(code, "NotImplemented" | "InvalidArgument") =>
            {
                Failure::Unsupported(why)
            }
            (_, code) => Failure::Permanent(why + advice(request, code)),
        })
    }

    fn exchange(
        &self,
        request: Request<'_>,
        signer: &Signer<'_>,
    ) -> Result<(Url, Response), Failure> {
        let (method, key, query, body) = match request {
            Request::Get { key } => ("GET", key, None, None),
            Request::Put { key, bytes } => ("PUT", key, None, Some(bytes)),
            Request::Delete { key } => ("DELETE", key, None, None),
            Request::DeleteMany { xml } => {
                ("POST", "", Some(encode_query(&[("delete", "")])), Some(xml.as_bytes()))
            }
            Request::List { query } => ("GET", "", Some(encode_query(query)), None),
        };
        let mut url = self.endpoint.url(signer.region).ok_or_else(|| {
            Failure::Permanent(format!("the region {} has no endpoint", signer.region))
        })?;
        let path = format!("{}{}", url.path(), encode_path(key));
        url.set_path(&path);
        url.set_query(query.as_deref());

        // `Content-MD5` is the portable checksum. Backblaze B2 has rejected the newer `x-amz-checksum-…` headers.
        let mut headers = Headers::new();
        if let Some(body) = body {
            let md5 = base64::engine::general_purpose::STANDARD.encode(Md5::digest(body));
            headers.insert("content-md5", md5);
        }
        // Amazon rejects the encryption headers in any other request.
        if matches!(request, Request::Put { .. }) {
            headers.extend(self.encryption_headers.iter().cloned());
        }
        let body = body.unwrap_or_default();
        signer.sign(method, &url, &mut headers, body);

        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let response = self.http.send(method, &url, &headers, body)?;
        Ok((url, response))
    }

    fn server_time(&self) -> Timestamp {
        let skew = SignedDuration::from_secs(self.skew_seconds.load(Ordering::Relaxed));
        Timestamp::now().checked_add(skew).unwrap_or_else(|_| Timestamp::now())
    }

    /// Updates the clock skew from the `Date` header. Returns whether it changed so much that earlier signatures may
    /// have been invalid at the server.
    fn learn_time(&self, response: &Response) -> bool {
        let date = response.header("date");
        let Some(Ok(time)) = date.map(|date| DateTimeParser::new().parse_timestamp(date)) else {
            return false;
        };
        let skew = time.as_second() - Timestamp::now().as_second();
        self.skew_seconds.swap(skew, Ordering::Relaxed).abs_diff(skew) > SKEW_CHANGE_SECONDS_MAX
    }

    /// Switches to the region that an error response names. Returns whether it differs from the region `used`.
    ///
    /// The `Location` of a redirect is never followed, because that would send the session token to any host.
    fn learn_region(&self, response: &Response, used: &str) -> bool {
        let named = response.header("x-amz-bucket-region");
        let Some(region) = named.filter(|region| *region != used && is_dns_label(region)) else {
            return false;
        };
        *self.region.lock() = region.into();
        true
    }
}

/// The error that `response` reports. A server that has already sent status 200 reports a later error in the body.
fn error_in(request: Request<'_>, response: &Response) -> Option<ServiceError> {
    // An object may contain anything, including text that looks like an error.
    if response.is_success() && matches!(request, Request::Get { .. }) {
        return None;
    }

    let mut errors = ServiceError::find_all(&response.body);
    if errors.is_empty() && !response.is_success() {
        return Some(ServiceError::default());
    }
    if matches!(request, Request::Delete { .. } | Request::DeleteMany { .. }) {
        errors.retain(|error| error.code != "NoSuchKey");
    }
    errors.into_iter().next()
}

/// What to do about an error whose own message does not point to the setting that causes it.
fn advice(request: Request<'_>, code: &str) -> &'static str {
    match (request, code) {
        (Request::List { .. }, "NoSuchKey") => {
            "; if --s3-endpoint contains the bucket's name, remove the name and give --s3-addressing virtual"
        }
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" | "InvalidPathAccess") => {
            "; give --s3-addressing virtual"
        }
        (_, "AuthorizationHeaderMalformed" | "PermanentRedirect") => {
            "; check --s3-region and --s3-endpoint"
        }
        (Request::Put { .. }, "AccessDenied") => {
            "; check the permissions, and whether the bucket's policy requires --s3-sse"
        }
        _ => "",
    }
}
