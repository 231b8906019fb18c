//! A node's certificate, and what it asks of its clients.

use std::path::PathBuf;

use oarlock_rpc::tcp::{ClientCertificates, TlsError, TlsFiles, TlsServer};

/// TLS settings for a node's clients. The node reloads renewed files within three seconds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsConfig {
    /// A certificate in PEM format, followed by any intermediate CA certificates.
    pub certificate: PathBuf,
    /// The private key of the certificate, without a pass phrase.
    pub key: PathBuf,
    /// The certificates of the certificate authorities (CAs) that sign client and node certificates.
    pub authorities: Option<PathBuf>,
    /// Whether clients must present a certificate when `authorities` is set. Default: required.
    pub client_certificates: ClientCertificates,
    /// An additional `host:port` for clients, which accepts only TLS. If it is set, the client address also accepts
    /// plaintext.
    pub addr: Option<String>,
}

impl TlsConfig {
    /// TLS at the client address, with the certificate and the key in these files.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            authorities: None,
            client_certificates: ClientCertificates::Required,
            addr: None,
        }
    }

    #[doc(hidden)]
    pub fn files(&self) -> TlsFiles {
        TlsFiles::new(
            Some(self.certificate.clone()),
            Some(self.key.clone()),
            self.authorities.clone(),
        )
    }

    /// Whether a client that uses TLS must show a certificate.
    #[doc(hidden)]
    pub fn requires_certificates(&self) -> bool {
        self.authorities.is_some() && self.client_certificates == ClientCertificates::Required
    }

    /// Reads and checks the files.
    #[doc(hidden)]
    pub fn load(&self) -> Result<TlsServer, TlsError> {
        TlsServer::load(self.files(), self.client_certificates)
    }
}
