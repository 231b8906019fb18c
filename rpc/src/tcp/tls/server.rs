//! The server's TLS configuration: its certificate, and whether it requires client certificates.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ServerConfig, ServerConnection};

use super::files::{Contents, Renewable, TlsFiles, fields, provider};
use super::session::Session;
use crate::tcp::encryption::session::{TlsAcceptor, TlsError, TlsSession};

/// Whether a server with trusted certificate authorities (CAs) asks its clients for certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientCertificates {
    /// A client without a valid certificate is refused.
    Required,
    /// A client may connect without a certificate. One that presents an invalid certificate is refused.
    Optional,
    /// No client is asked.
    Ignored,
}

/// The server's side of TLS. It can load renewed certificates without affecting existing connections.
pub struct TlsServer(Renewable<Settings>);

struct Settings {
    config: Arc<ServerConfig>,
    expires_at: SystemTime,
    is_for_clients: bool,
}

impl TlsServer {
    /// Reads and checks `files`, which must name a certificate and its key. Without a CA file, no client is asked for a
    /// certificate.
    pub fn load(files: TlsFiles, clients: ClientCertificates) -> Result<Self, TlsError> {
        Renewable::load(files, Box::new(move |contents| build(contents, clients))).map(Self)
    }

    /// The settings for a new connection. Ask again for each one.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.current().config)
    }

    /// When the current certificate expires.
    pub fn expires_at(&self) -> SystemTime {
        self.0.current().expires_at
    }

    /// Whether the current certificate is also valid for client authentication.
    pub fn is_also_for_clients(&self) -> bool {
        self.0.current().is_for_clients
    }

    /// Reads the files again, and returns whether new connections get new settings from now on. After
    /// an error the old settings stay.
    ///
    /// Call it about once per second. Changed files are used only once two consecutive calls have read the same
    /// contents, so that a new certificate is not checked before its key has been written.
    pub fn renew(&self) -> Result<bool, TlsError> {
        self.0.renew(true)
    }
}

impl TlsAcceptor for TlsServer {
    fn begin(&self) -> Result<Box<dyn TlsSession>, TlsError> {
        let connection = ServerConnection::new(self.config());
        connection.map(Session::boxed).map_err(|error| TlsError(error.to_string()))
    }
}

fn build(contents: &Contents, clients: ClientCertificates) -> Result<Settings, TlsError> {
    let (Some(identity), Some(file)) = (contents.identity()?, &contents.certificate) else {
        return Err(TlsError("a server needs a certificate and its key".to_owned()));
    };
    let own = fields(&identity.cert[0]);
    if !own.is_for_servers {
        return Err(
            file.error("is not for servers; sign it again with extendedKeyUsage=serverAuth")
        );
    }
    let expires_at = own.not_after.time();
    let is_for_clients = own.is_for_clients;

    let mut verifier = WebPkiClientVerifier::no_client_auth();
    if let Some(file) = &contents.authorities {
        let required =
            WebPkiClientVerifier::builder_with_provider(file.roots()?.into(), provider());
        verifier = match clients {
            ClientCertificates::Required => required.build(),
            ClientCertificates::Optional => required.allow_unauthenticated().build(),
            ClientCertificates::Ignored => Ok(verifier),
        }
        .map_err(|error| file.error(format_args!("cannot be used: {error}")))?;
    }

    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));

    // Disable session resumption. A resumed session would skip the check of the client's certificate, which may have
    // expired since the first connection.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Settings { config: Arc::new(config), expires_at, is_for_clients })
}
