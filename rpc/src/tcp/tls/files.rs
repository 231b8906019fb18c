//! Reads and checks certificate and key files, and rebuilds the TLS configuration when they change.
//!
//! Changes are detected by comparing contents. So it does not matter whether a file is overwritten in place, renamed,
//! or reached through a symbolic link that is swapped.

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use oarlock_sync::text_file;
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore};

use super::certificate::Certificate;
use crate::tcp::encryption::session::TlsError;

/// The size limit of a certificate or key file. For comparison, a system's bundle of all public certificate authorities
/// (CAs) is about a twentieth of this size.
pub(super) const FILE_BYTES_MAX: u64 = 4 << 20;

/// The files of one side, in PEM format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsFiles {
    /// This side's certificate, followed by those of any intermediate certificate authorities (CAs).
    pub certificate: Option<PathBuf>,
    /// The private key of that certificate.
    pub key: Option<PathBuf>,
    /// The trusted CA certificates. One of them must have signed the other side's certificate.
    pub authorities: Option<PathBuf>,
}

impl TlsFiles {
    /// The files with these paths.
    pub fn new(
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
        authorities: Option<PathBuf>,
    ) -> Self {
        Self { certificate, key, authorities }
    }

    fn read(&self, bytes_max: u64) -> Result<Contents, TlsError> {
        let read = |path: &Option<PathBuf>| {
            path.as_deref().map(|path| PemFile::read(path, bytes_max)).transpose()
        };
        Ok(Contents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authorities: read(&self.authorities)?,
        })
    }

    /// Whether any path names a pipe or a device, which can be read only once.
    fn has_pipe(&self) -> bool {
        let paths = [&self.certificate, &self.key, &self.authorities].into_iter().flatten();
        paths.filter_map(|path| path.metadata().ok()).any(|it| !it.is_file() && !it.is_dir())
    }
}

#[allow(deprecated, reason = "the provider with post-quantum key exchange needs CMake")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The text of one file.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemFile {
    path: PathBuf,
    text: String,
}

impl PemFile {
    pub(super) fn read(path: &Path, bytes_max: u64) -> Result<Self, TlsError> {
        let mut bytes = Vec::new();
        let read = File::open(path)
            .and_then(|it| it.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes));
        read.map_err(|error| TlsError(format!("cannot read {}: {error}", path.display())))?;

        let mut file = Self { path: path.to_owned(), text: String::new() };
        if bytes.len() as u64 > bytes_max {
            let mebibytes = bytes_max >> 20;
            return Err(file
                .error(format_args!("is longer than {mebibytes} MiB; name a file in PEM format")));
        }

        let text = text_file::decode(&bytes).map_err(|error| {
            file.error(format_args!(
                "is not in PEM format: {error}, or convert it from DER with `openssl x509 -inform der` \
                 or `openssl pkey -inform der`"
            ))
        })?;
        file.text = normalized_pem(&text);
        Ok(file)
    }

    /// An error whose message is this file's path followed by `is_wrong`.
    pub(super) fn error(&self, is_wrong: impl Display) -> TlsError {
        TlsError(format!("{} {is_wrong}", self.path.display()))
    }

    /// The error that the `nth` section whose label ends with `label` is damaged.
    fn damaged(&self, label: &str, nth: usize) -> TlsError {
        let ending = format!("{label}-----");
        let begins = |line: &&str| line.starts_with("-----BEGIN") && line.ends_with(&ending);
        let mut sections = self.text.lines().zip(1..).filter(|(line, _)| begins(line));
        let line = sections.nth(nth).map_or(self.text.lines().count(), |(_, number)| number);
        let what = label.to_lowercase();
        self.error(format_args!(
            "has a {what} that is cut off or damaged, from line {line}; copy the file again"
        ))
    }

    /// All certificates, of which there is at least one. [`Certificate::parse`] accepts each.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.certificates_that(|der| Certificate::parse(der).is_some())
    }

    /// All certificates, of which there is at least one. Only their PEM encoding is checked.
    pub(super) fn unchecked_certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.certificates_that(|_| true)
    }

    fn certificates_that(
        &self,
        is_intact: impl Fn(&CertificateDer<'static>) -> bool,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let mut all = Vec::new();
        for found in CertificateDer::pem_slice_iter(self.text.as_bytes()) {
            let whole = found.ok().filter(&is_intact);
            all.push(whole.ok_or_else(|| self.damaged("CERTIFICATE", all.len()))?);
        }
        if all.is_empty() {
            return Err(self.error(if self.text.contains("PRIVATE KEY-----") {
                "has a key, but no certificate; name the file that has BEGIN CERTIFICATE"
            } else {
                "has no certificate in PEM format (BEGIN CERTIFICATE); convert one in DER format \
                 with `openssl x509 -inform der`"
            }));
        }
        Ok(all)
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        if self.text.contains("BEGIN ENCRYPTED") || self.text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(self.error(format_args!("has a key with a pass phrase; write one without by `openssl pkey -in {} -out NEW.key`", self.path.display())));
        }
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound => self.error(
                "has no private key in PEM format; name the file that has BEGIN PRIVATE KEY",
            ),
            _ => self.damaged("PRIVATE KEY", 0),
        })
    }

    /// The certificates as trusted CAs. Fails if all of them have expired.
    pub(super) fn roots(&self) -> Result<RootCertStore, TlsError> {
        let certificates = self.certificates()?;
        let ends = certificates.iter().map(|der| fields(der).not_after);
        let last = ends.max_by_key(|end| end.time()).expect("there is a certificate");
        if last.time() < SystemTime::now() {
            return Err(self.error(format_args!("expired on {last}; renew the CA certificate")));
        }

        let mut roots = RootCertStore::empty();
        for (nth, certificate) in certificates.into_iter().enumerate() {
            roots.add(certificate).map_err(|_| self.damaged("CERTIFICATE", nth))?;
        }
        Ok(roots)
    }
}

/// Removes the indentation of `text`, and puts each `-----BEGIN` at the start of a line. In concatenated files, it may
/// follow a byte order mark or the end of the previous file's last line.
pub fn normalized_pem(text: &str) -> String {
    let text = text.replace('\u{feff}', "");
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    lines.join("\n").replace("----------BEGIN", "-----\n-----BEGIN")
}

/// The fields of a certificate from [`PemFile::certificates`].
pub(super) fn fields<'a>(der: &'a CertificateDer<'_>) -> Certificate<'a> {
    Certificate::parse(der).expect("it was parsed when its file was read")
}

/// The contents of the [`TlsFiles`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) certificate: Option<PemFile>,
    key: Option<PemFile>,
    pub(super) authorities: Option<PemFile>,
}

impl Contents {
    /// This side's certificate chain and private key. Fails unless the certificate is currently valid and matches the
    /// key.
    pub(super) fn identity(&self) -> Result<Option<CertifiedKey>, TlsError> {
        let (file, key_file) = match (&self.certificate, &self.key) {
            (Some(file), Some(key_file)) => (file, key_file),
            (Some(file), None) => return Err(file.error("needs its key (--tls-key)")),
            (None, Some(file)) => return Err(file.error("needs its certificate (--tls-cert)")),
            (None, None) => return Ok(None),
        };
        let chain = file.certificates()?;
        check_usable(&fields(&chain[0])).map_err(|why| file.error(why))?;

        let key = provider().key_provider.load_private_key(key_file.key()?).map_err(|_| {
            key_file.error(
                "has a key that is damaged or of an unsupported kind; use ECDSA with P-256 or \
                 P-384, Ed25519, or RSA with 2,048 to 4,096 bits",
            )
        })?;
        let identity = CertifiedKey::new(chain, key);
        match identity.keys_match() {
            Ok(()) => Ok(Some(identity)),
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(key_file
                .error(format_args!(
                    "is not the key of the first certificate in {}; name the key that the certificate was made \
                     for, and put that certificate before the CA certificates",
                    file.path.display()
                ))),
            Err(error) => Err(file.error(format_args!("cannot be used ({error}); make a new one"))),
        }
    }
}

fn check_usable(certificate: &Certificate<'_>) -> Result<(), String> {
    let Certificate { not_before, not_after, is_version_1, .. } = certificate;
    let now = SystemTime::now();
    if not_after.time() < now {
        Err(format!("expired on {not_after}; renew the certificate"))
    } else if not_before.time() > now {
        Err(format!("is not valid before {not_before}; check this machine's clock"))
    } else if *is_version_1 {
        Err("is of X.509 version 1; sign it again with an extension such as subjectAltName".into())
    } else {
        Ok(())
    }
}

/// Makes settings from the contents of files.
type Build<T> = Box<dyn Fn(&Contents) -> Result<T, TlsError> + Send + Sync>;

/// A TLS configuration that is rebuilt when its files change.
pub(super) struct Renewable<T> {
    pub(super) files: TlsFiles,
    /// The size limit of each file.
    bytes_max: u64,
    build: Build<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    settings: Arc<T>,
    /// What `settings` were made from.
    contents: Contents,
    /// The result of the last attempt to read the files.
    seen: Result<Contents, TlsError>,
}

impl<T> Renewable<T> {
    pub(super) fn load(files: TlsFiles, build: Build<T>) -> Result<Self, TlsError> {
        Self::load_with_limit(files, FILE_BYTES_MAX, build)
    }

    pub(super) fn load_with_limit(
        files: TlsFiles,
        bytes_max: u64,
        build: Build<T>,
    ) -> Result<Self, TlsError> {
        let contents = files.read(bytes_max)?;
        let settings = Arc::new(build(&contents)?);
        let state = Mutex::new(State { settings, seen: Ok(contents.clone()), contents });
        Ok(Self { files, bytes_max, build, state })
    }

    pub(super) fn current(&self) -> Arc<T> {
        Arc::clone(&self.state.lock().settings)
    }

    /// Rereads the files, and returns whether the configuration has changed. After an error, the old one stays in use.
    ///
    /// With `must_rest`, changed files are used only once two consecutive calls have read the same contents.
    pub(super) fn renew(&self, must_rest: bool) -> Result<bool, TlsError> {
        if self.files.has_pipe() {
            return Ok(false);
        }
        let found = self.files.read(self.bytes_max);

        let mut state = self.state.lock();
        let is_at_rest = std::mem::replace(&mut state.seen, found.clone()) == found;
        if (must_rest && !is_at_rest) || found.as_ref() == Ok(&state.contents) {
            return Ok(false);
        }
        drop(state);

        let contents = found?;
        let settings = Arc::new((self.build)(&contents)?);
        let mut state = self.state.lock();
        state.settings = settings;
        state.contents = contents;
        Ok(true)
    }
}
