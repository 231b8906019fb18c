//! Sends a single HTTP request, to the bucket or to a service that issues credentials.

use std::path::Path;
use std::time::Duration;

use oarlock_rpc::tcp::TlsClient;
use rustls::CertificateError;
use ureq::http::{HeaderMap, Request};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector as _, TcpConnector};
use ureq::{Agent, Proxy, ProxyProtocol};
use url::Url;

use crate::error::Failure;
use crate::tls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A request fails if no byte is sent or received for this long.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const CONNECTIONS_MAX: usize = 32;

/// The largest object that S3 accepts in one request.
const OBJECT_BYTES_MAX: u64 = 5 << 30;

pub(crate) struct Response {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// A pool of connections to one service.
pub(crate) struct Http {
    agent: Agent,
}

impl Http {
    /// Prepares for requests to the service at `url`. Fails if TLS is needed and `authorities` cannot be used.
    pub(crate) fn new(
        url: &Url,
        proxy: Option<Proxy>,
        authorities: Option<&Path>,
    ) -> Result<Self, String> {
        let needs_tls = url.scheme() == "https"
            || proxy.as_ref().is_some_and(|proxy| proxy.protocol() == ProxyProtocol::Https);
        let authorities = authorities.map(Path::to_owned);
        let tls = needs_tls.then(|| TlsClient::load_lenient(authorities)).transpose();
        let tls =
            tls.map_err(|error| format!("cannot load the bucket's CA certificates: {error}"))?;

        let config = Agent::config_builder()
            .proxy(proxy)
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(CONNECTIONS_MAX)
            .max_idle_connections_per_host(CONNECTIONS_MAX)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(SILENCE_MAX))
            .timeout_per_write(Some(SILENCE_MAX))
            .user_agent(concat!("oarlock/", env!("CARGO_PKG_VERSION")));
        let connector =
            ().chain(ConnectProxyConnector::default())
                .chain(TcpConnector::default())
                .chain(TlsConnector(tls));
        Ok(Self { agent: Agent::with_parts(config.build(), connector, DefaultResolver::default()) })
    }

    /// Sends a request and reads the whole response, whatever its status. Only `PUT` and `POST` send `body`.
    pub(crate) fn send(
        &self,
        method: &str,
        url: &Url,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, Failure> {
        let mut request = Request::builder().method(method).uri(url.as_str());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let invalid = |error| Failure::Permanent(format!("the request cannot be sent: {error}"));
        let sent = if matches!(method, "PUT" | "POST") {
            self.agent.run(request.body(body).map_err(invalid)?)
        } else {
            self.agent.run(request.body(()).map_err(invalid)?)
        };

        let (head, mut content) = sent.map_err(|error| self.failure(url, &error))?.into_parts();
        let content = content.with_config().limit(OBJECT_BYTES_MAX).read_to_vec();
        let body = content.map_err(|error| self.failure(url, &error))?;
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
    }

    /// Names the server of `url` in a message, together with the proxy, which may be the real cause of a failure.
    pub(crate) fn describe(&self, url: &Url) -> String {
        let server = url.origin().ascii_serialization();
        match self.agent.config().proxy() {
            Some(proxy) => format!("{server} through the proxy {}:{}", proxy.host(), proxy.port()),
            None => server,
        }
    }

    fn failure(&self, url: &Url, error: &ureq::Error) -> Failure {
        let server = self.describe(url);
        let ureq::Error::Io(error) = error else {
            return Failure::Transient(format!("no answer from {server}: {error}"));
        };
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(error @ rustls::Error::InvalidCertificate(cause)) => Failure::Permanent(format!(
                "{server} is not trusted ({error}); {}",
                advice_for(cause)
            )),
            Some(error) => Failure::Transient(format!("TLS with {server} has failed: {error}")),
            None => Failure::Transient(format!("no answer from {server}: {error}")),
        }
    }
}

/// What to do about a server certificate that was rejected with `error`.
fn advice_for(error: &CertificateError) -> &'static str {
    match error {
        CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. }
        | CertificateError::Expired
        | CertificateError::ExpiredContext { .. } => {
            "check this machine's clock, and the validity dates of the server's certificate"
        }
        _ => "give the certificate of its CA with --s3-ca",
    }
}
