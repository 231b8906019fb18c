//! The flags that give a node its certificate, for `oarlock serve` and `oarlock cluster`.

use std::path::PathBuf;

use clap::ValueEnum as _;
use oarlock_server::{ClientCertificates, TlsConfig};

#[derive(Clone, clap::Args)]
#[expect(clippy::struct_field_names, reason = "the fields name the flags")]
pub(crate) struct NodeTls {
    /// A certificate in PEM format, followed by any intermediate CA certificates. Clients must then
    /// use TLS. Renewed files are reloaded within three seconds.
    #[arg(long, value_name = "FILE", requires = "tls_key", help_heading = "TLS")]
    tls_cert: Option<PathBuf>,
    /// The private key of the certificate, without a passphrase.
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = "TLS")]
    tls_key: Option<PathBuf>,
    /// The certificates of the certificate authorities (CAs) that sign client and node
    /// certificates. Clients must then present a certificate, unless --tls-auth-clients says
    /// otherwise.
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = "TLS")]
    tls_ca: Option<PathBuf>,
    /// Whether clients must present a certificate [default: yes with --tls-ca].
    #[arg(long, value_enum, value_name = "WHEN", help_heading = "TLS",
          requires_ifs = [("yes", "tls_ca"), ("optional", "tls_ca")])]
    tls_auth_clients: Option<AuthClients>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum AuthClients {
    Yes,
    Optional,
    No,
}

impl NodeTls {
    /// What the flags say, if there is a certificate.
    pub(crate) fn config(&self) -> Option<TlsConfig> {
        let mut config = TlsConfig::new(self.tls_cert.as_ref()?, self.tls_key.as_ref()?);
        config.authorities.clone_from(&self.tls_ca);
        config.client_certificates = match self.tls_auth_clients {
            None | Some(AuthClients::Yes) => ClientCertificates::Required,
            Some(AuthClients::Optional) => ClientCertificates::Optional,
            Some(AuthClients::No) => ClientCertificates::Ignored,
        };
        Some(config)
    }

    /// The same flags, for a child process.
    pub(crate) fn to_flags(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let when = self.tls_auth_clients.and_then(|when| when.to_possible_value());
        let flags = [
            ("--tls-cert", path(&self.tls_cert)),
            ("--tls-key", path(&self.tls_key)),
            ("--tls-ca", path(&self.tls_ca)),
            ("--tls-auth-clients", when.map(|when| when.get_name().to_owned())),
        ];
        flags
            .into_iter()
            .filter_map(|(flag, value)| Some([flag.to_owned(), value?]))
            .flatten()
            .collect()
    }
}
