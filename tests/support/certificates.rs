//! Certificate authorities and certificates, written to files.

use std::fs;
use std::path::{Path, PathBuf};

use oarlock::rpc::tcp::TlsFiles;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
    pub(crate) file: String,
}

/// The paths of a certificate and its key.
pub(crate) struct Pair {
    pub(crate) cert: String,
    pub(crate) key: String,
}

impl Pair {
    pub(crate) fn flags(&self) -> String {
        format!("--tls-cert {} --tls-key {}", self.cert, self.key)
    }
}

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn save(dir: &Path, name: &str, text: &str) -> String {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

impl Authority {
    /// A certificate authority whose files are in the new directory `name` in `dir`.
    pub(crate) fn new(dir: &Path, name: &str) -> Self {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let dir = dir.join(name);
        Self { file: save(&dir, "ca.crt", &issuer.pem()), issuer, dir }
    }

    /// A certificate for the host 127.0.0.1 with the common name `name`.
    pub(crate) fn sign(&self, name: &str) -> Pair {
        self.sign_with(name, |_| {})
    }

    pub(crate) fn sign_with(
        &self,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Pair {
        let mut params = params(name, &["127.0.0.1"]);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Pair {
            cert: save(&self.dir, &format!("{name}.crt"), &certificate.pem()),
            key: save(&self.dir, &format!("{name}.key"), &key.serialize_pem()),
        }
    }

    /// The TLS files of a client or server that trusts this certificate authority.
    pub(crate) fn files(&self, own: Option<&Pair>) -> TlsFiles {
        let (cert, key) = own.map(|own| (own.cert.clone().into(), own.key.clone().into())).unzip();
        TlsFiles::new(cert, key, Some(self.file.clone().into()))
    }
}
