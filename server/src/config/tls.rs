//! A node's certificate, and what it asks of its clients.

use std::path::PathBuf;

use oarlock_rpc::tcp::{ClientCertificates, TlsError, TlsFiles, TlsServer};

/// TLS for a node's clients. The node takes renewed files within three seconds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsConfig {
    /// A certificate in PEM format, followed by those of any intermediate authorities.
    pub certificate: PathBuf,
    /// The private key of the certificate, without a pass phrase.
    pub key: PathBuf,
    /// The certificates of the authorities that sign those of clients and nodes.
    pub authorities: Option<PathBuf>,
    /// Whether clients must show a certificate, if there are `authorities`. Default: they must.
    pub client_certificates: ClientCertificates,
    /// A second `host:port` for clients, which takes only TLS. The client address then takes plaintext too.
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
