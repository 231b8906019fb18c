//! Signs and sends one request, and handles its errors and retries.
//!
//! A signature contains a timestamp, which the server compares with its own clock. The client therefore signs with the
//! server's time, which it learns from the `Date` header. A wrong local clock costs one retry.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use rusty_s3::{Credentials, S3Action};
use ureq::Agent;
use ureq::http::{self, HeaderMap};
use ureq::tls::TlsConfig;

use crate::error::Error;
use crate::keys;
use crate::options::Options;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A request fails if no byte is sent or received for this long.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const CONNECTIONS_MAX: usize = 32;

/// The largest object that S3 accepts in one request.
const OBJECT_BYTES_MAX: u64 = 5 << 30;

/// The tolerance for clock skew. A signature is valid from this long before the request is signed until this long
/// afterwards.
const SIGNATURE_MARGIN: Duration = Duration::from_secs(300);

/// The minimum number of attempts for a request that fails transiently, even if the retry period is zero. One attempt
/// is not enough, because the server may have closed a pooled connection.
const ATTEMPTS_MIN: u32 = 2;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Client {
    pub(crate) signer: rusty_s3::Bucket,
    keys_file: Option<PathBuf>,
    agent: Agent,
    /// How many seconds the server's clock is ahead of this machine's.
    skew_seconds: AtomicI64,
    /// Whether the server has ever responded. Until it has, the endpoint may be wrong, so requests fail after
    /// `ATTEMPTS_MIN` attempts instead of using the whole retry period.
    has_answered: AtomicBool,
}

/// A signed request without its body.
pub(crate) struct Signed {
    method: &'static str,
    url: String,
}

/// The keys and the time with which one attempt is signed.
pub(crate) struct Signature<'a> {
    pub(crate) keys: &'a Credentials,
    time: Timestamp,
}

impl Signature<'_> {
    pub(crate) fn on<'a, A: S3Action<'a>>(&self, action: &A) -> Signed {
        let url = action.sign_with_time(2 * SIGNATURE_MARGIN, &(self.time - SIGNATURE_MARGIN));
        Signed { method: A::METHOD.to_str(), url: url.into() }
    }
}

/// A request body with its Base64-encoded MD5 digest, which the server uses to verify it.
#[derive(Clone, Copy)]
pub(crate) struct Body<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) md5: &'a str,
}

pub(crate) struct Answer {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

/// Why one attempt has failed.
enum Failure {
    Missing,
    /// A transient failure: the same request may succeed later.
    Passing(String),
    Lasting(String),
}

impl Client {
    #[allow(deprecated, reason = "the provider with post-quantum key exchange needs CMake")]
    pub(crate) fn new(bucket: &str, options: &Options) -> Result<Self, Error> {
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .root_certs(options.roots()?);
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(CONNECTIONS_MAX)
            .max_idle_connections_per_host(CONNECTIONS_MAX)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(SILENCE_MAX))
            .timeout_per_write(Some(SILENCE_MAX))
            .user_agent(concat!("oarlock/", env!("CARGO_PKG_VERSION")));
        Ok(Self {
            signer: options.signer(bucket)?,
            keys_file: options.keys_file.clone(),
            agent: config.build().into(),
            skew_seconds: 0.into(),
            has_answered: false.into(),
        })
    }

    /// Sends the request that `sign` builds, and retries transient failures with back-off for up to `patience`.
    ///
    /// `what` and `address` are used only in errors, as in "cannot read ADDRESS".
    pub(crate) fn send(
        &self,
        (what, address): (&str, &str),
        patience: Duration,
        body: Option<Body<'_>>,
        sign: impl Fn(&Signature<'_>) -> Signed,
    ) -> Result<Answer, Error> {
        let failed = |why: &str| Error::Failed(format!("cannot {what} {address}: {why}"));
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        let mut attempts = 0;
        loop {
            let keys = keys::find(self.keys_file.as_deref()).map_err(|why| failed(&why))?;
            let skew = SignedDuration::from_secs(self.skew_seconds.load(Ordering::Relaxed));
            let time = Timestamp::now().checked_add(skew).unwrap_or_else(|_| Timestamp::now());

            attempts += 1;
            let is_patient =
                || self.has_answered.load(Ordering::Relaxed) && began.elapsed() < patience;
            match self.attempt(sign(&Signature { keys: &keys, time }), body) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Missing) => return Err(Error::Missing(address.to_owned())),
                Err(Failure::Passing(_)) if attempts < ATTEMPTS_MIN || is_patient() => {}
                Err(Failure::Passing(why) | Failure::Lasting(why)) => {
                    return Err(failed(&keys::hidden_in(&why, &keys)));
                }
            }
            thread::sleep(pause.mul_f64(f64::midpoint(1.0, fastrand::f64())));
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn attempt(
        &self,
        Signed { method, url }: Signed,
        body: Option<Body<'_>>,
    ) -> Result<Answer, Failure> {
        let unsent = |_| Failure::Lasting("its name cannot be sent".to_owned());
        let request = http::Request::builder().method(method).uri(url);
        let sent = match body {
            Some(Body { bytes, md5 }) => {
                self.agent.run(request.header("content-md5", md5).body(bytes).map_err(unsent)?)
            }
            None => self.agent.run(request.body(()).map_err(unsent)?),
        };
        let (head, mut content) = sent.map_err(|error| self.unanswered(&error))?.into_parts();
        self.has_answered.store(true, Ordering::Relaxed);
        let was_clock_wrong = self.learn_time(&head.headers);
        let content = content.with_config().limit(OBJECT_BYTES_MAX).read_to_vec();
        let content = content.map_err(|error| self.unanswered(&error))?;

        // A server that has already sent status 200 reports a later error in the response body.
        let refusal = Refusal::of(&content).filter(|_| body.is_some() || !head.status.is_success());
        if head.status.is_success() && refusal.is_none() {
            return Ok(Answer { headers: head.headers, body: content });
        }

        let Refusal { code, message } = refusal.unwrap_or_default();
        if code == "NoSuchKey" {
            return Err(Failure::Missing);
        }
        let region = head.headers.get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        let cure = match region.filter(|region| *region != self.signer.region()) {
            Some(region) => format!("; give --s3-region {}", region.escape_debug()),
            None => String::new(),
        };
        let why = format!("{} {code} {message}", head.status.as_u16());
        let why = format!("{} answers {}{cure}", self.host(), why.trim().trim_end_matches('.'));
        let is_passing = matches!(head.status.as_u16(), 408 | 429 | 500 | 502..=504)
            || ["InternalError", "SlowDown", "RequestTimeout", "BadDigest"].contains(&&*code);
        Err(if is_passing || was_clock_wrong {
            Failure::Passing(why)
        } else {
            Failure::Lasting(why)
        })
    }

    /// Updates the clock skew from the `Date` header. Returns whether it changed so much that earlier signatures may
    /// have been invalid at the server.
    fn learn_time(&self, headers: &HeaderMap) -> bool {
        let date = headers.get("date").map(http::HeaderValue::as_bytes);
        let Some(Ok(time)) = date.map(|date| DateTimeParser::new().parse_timestamp(date)) else {
            return false;
        };
        let skew = time.as_second() - Timestamp::now().as_second();
        self.skew_seconds.swap(skew, Ordering::Relaxed).abs_diff(skew)
            > SIGNATURE_MARGIN.as_secs() / 2
    }

    fn unanswered(&self, error: &ureq::Error) -> Failure {
        let host = self.host();
        let of_tls = match error {
            ureq::Error::Rustls(error) => Some(error),
            ureq::Error::Io(error) => error.get_ref().and_then(|inner| inner.downcast_ref()),
            _ => None,
        };
        match (of_tls, error) {
            (Some(error @ rustls::Error::InvalidCertificate(_)), _) => Failure::Lasting(format!(
                "{host} is not trusted ({error}); give the certificate of its authority with --s3-ca"
            )),
            (Some(error), _) => Failure::Passing(format!("TLS with {host} has failed: {error}")),
            (_, ureq::Error::Io(error)) => {
                Failure::Passing(format!("no answer from {host}: {error}"))
            }
            // The texts of these errors contain the signed URL, so they must not be shown.
            (_, ureq::Error::BadUri(_) | ureq::Error::RequireHttpsOnly(_)) => {
                Failure::Lasting(format!("{host} is no address of a server"))
            }
            _ => Failure::Passing(format!("no answer from {host}: {error}")),
        }
    }

    fn host(&self) -> String {
        self.signer.base_url().origin().ascii_serialization()
    }
}

/// The first error in an XML response.
#[derive(Default)]
struct Refusal {
    code: String,
    message: String,
}

impl Refusal {
    fn of(body: &[u8]) -> Option<Self> {
        const LETTERS_MAX: usize = 2000;

        let (_, error) = str::from_utf8(body).ok()?.split_once("<Error")?;
        let field = |name: &str| {
            let (_, rest) = error.split_once(&format!("<{name}>"))?;
            let text = rest.chars().take_while(|letter| *letter != '<');
            Some(text.filter(|letter| !letter.is_control()).take(LETTERS_MAX).collect())
        };
        Some(Self { code: field("Code")?, message: field("Message").unwrap_or_default() })
    }
}
