//! Checks that a node's certificate names the host by which clients are told to reach the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oarlock_rpc::tcp::{Address, TlsServer};
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{Acceptor, ParsedCertificate};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// The host name that the node advertises to Redis Cluster and Sentinel clients.
pub(super) struct Host {
    name: ServerName<'static>,
    /// Whether the certificate lacked the name at the last check.
    is_missing: AtomicBool,
}

impl Host {
    /// The host of `addr`. Returns `None` if there is none, in which case clients keep using the host that they
    /// connected to.
    pub(super) fn of(addr: &str) -> Option<Self> {
        let addr = addr.parse::<Address>().ok().filter(|addr| !addr.is_unspecified())?;
        let without_zone = addr.host().trim_matches(['[', ']']).split('%').next()?;
        let name = ServerName::try_from(without_zone.to_owned()).ok()?;
        Some(Self { name, is_missing: AtomicBool::new(false) })
    }

    /// The host, if the certificate lacks it.
    pub(super) fn missing(&self) -> Option<String> {
        self.is_missing.load(Ordering::Relaxed).then(|| self.name.to_str().into_owned())
    }

    /// Checks the current certificate of `server`, and warns if it lacks the host.
    pub(super) fn check(&self, server: &TlsServer) {
        let is_missing = shown_by(server).is_some_and(|shown| {
            let parsed = shown.end_entity_cert().and_then(ParsedCertificate::try_from);
            parsed.is_ok_and(|parsed| verify_server_name(&parsed, &self.name).is_err())
        });
        self.is_missing.store(is_missing, Ordering::Relaxed);

        if let Some(host) = self.missing() {
            let kind = if matches!(self.name, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
            log::warn!(
                "the TLS certificate does not name {host}, by which clients are told to reach this node, so they \
                 will refuse it; sign it again with {kind}:{host} in its subjectAltName, and replace its files"
            );
        }
    }
}

/// Returns the certificate that `server` presents to clients.
///
/// rustls hands out the certificate only in response to a `ClientHello`, so this function generates such a message in
/// memory. Reading the certificate files instead would be wrong, because they may have changed since the server loaded
/// them.
pub(super) fn shown_by(server: &TlsServer) -> Option<Arc<CertifiedKey>> {
    let config = server.config();
    let client = ClientConfig::builder_with_provider(Arc::clone(config.crypto_provider()))
        .with_safe_default_protocol_versions()
        .ok()?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut hello = Vec::new();
    ClientConnection::new(client.into(), ServerName::try_from("localhost").ok()?)
        .ok()?
        .write_tls(&mut hello)
        .ok()?;

    let mut acceptor = Acceptor::default();
    acceptor.read_tls(&mut hello.as_slice()).ok()?;
    config.cert_resolver.resolve(acceptor.accept().ok()??.client_hello())
}
