//! Manages the password and certificates of a run, and writers that reconnect when these change.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use oarlock_rpc::tcp::{TlsClient, TlsFiles};
use parking_lot::RwLock;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::clients::{self, Client, Login};
use crate::record::CallResult;

pub(super) const OLD_PASSWORD: &str = "old-password";
pub(super) const NEW_PASSWORD: &str = "new-password";

/// Creates a certificate authority (CA) called `name`, and has it sign a certificate for `nodes`.
/// Returns the CA's certificate, the nodes' certificate and the nodes' key, in PEM format.
pub(super) fn issue(name: &str, nodes: &[SocketAddr]) -> anyhow::Result<[String; 3]> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;

    let hosts: Vec<String> = nodes.iter().map(|node| node.ip().to_string()).collect();
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(hosts)?.signed_by(&key, &authority)?;
    Ok([authority.pem(), certificate.pem(), key.serialize_pem()])
}

/// The credentials that the writers currently use.
pub(super) struct Logins {
    dir: PathBuf,
    /// The number of credential changes so far, and the current credentials. A writer holds the read lock during each
    /// call, so a change waits for the calls in flight.
    current: RwLock<(u64, Login)>,
}

impl Logins {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), current: RwLock::default() }
    }

    /// Makes the writers reconnect with `password`, trusting the CA certificates in `authorities`.
    /// When this returns, no call with an earlier login is in flight.
    pub(super) fn change(&self, password: &str, authorities: &str) -> anyhow::Result<()> {
        let mut current = self.current.write();
        current.0 += 1;
        let file = self.dir.join(format!("authorities-{}.crt", current.0));
        fs::write(&file, authorities)?;
        let tls = TlsClient::load(TlsFiles::new(None, None, Some(file)))?;
        current.1 = Login { password: Some(password.to_owned()), tls: Some(Arc::new(tls)) };
        Ok(())
    }

    pub(super) fn get(&self) -> Login {
        self.current.read().1.clone()
    }
}

/// A client that reconnects whenever the credentials change.
pub(super) struct Writer<'a> {
    pub(super) number: usize,
    pub(super) nodes: &'a [SocketAddr],
    pub(super) logins: &'a Logins,
    pub(super) rng: Rng,
    pub(super) client: Option<(u64, Box<dyn Client>)>,
}

impl Writer<'_> {
    fn call<T>(&mut self, call: impl FnOnce(&mut dyn Client) -> CallResult<T>) -> CallResult<T> {
        let current = self.logins.current.read();
        let (changes, login) = &*current;
        let kept = self.client.take().filter(|(made_at, _)| made_at == changes);
        let new = || clients::client_as(login, self.number, self.nodes, self.rng.fork());
        match kept.map(|(_, client)| client).map_or_else(new, Ok) {
            Ok(client) => call(&mut *self.client.insert((*changes, client)).1),
            Err(error) => CallResult::Unexpected(format!("{error:#}")),
        }
    }
}

impl Client for Writer<'_> {
    fn get(&mut self, key: &str) -> CallResult<String> {
        self.call(|client| client.get(key))
    }

    fn put(&mut self, key: &str, value: &str) -> CallResult<()> {
        self.call(|client| client.put(key, value))
    }

    fn append(&mut self, key: &str, value: &str) -> CallResult<()> {
        self.call(|client| client.append(key, value))
    }
}
