//! [`GatewayConfig`]: the complete configuration of a gateway.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use oarlock_rpc::tcp::{Credentials, TlsFiles};

use crate::config::address::{address_for_others, normalise};
use crate::error::Error;
use crate::unix_socket::{UnixSocketConfig, check_path};

/// The configuration of a [`Gateway`](super::Gateway). Each field is a flag of `oarlock gateway`.
#[derive(Clone)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The client addresses of some nodes, as `host:port`. The gateway learns the others from them.
    pub join: Vec<String>,
    /// The `host:port` for Redis clients. If it is empty, the gateway serves clients only on `unix_socket`.
    pub client_addr: String,
    /// A Unix socket for Redis clients. Default: none.
    pub unix_socket: Option<UnixSocketConfig>,
    /// The path of a Unix socket through which a later gateway of the same user can take this one's listening sockets
    /// over. This gateway then stops. Default: none.
    pub handover_socket: Option<PathBuf>,
    /// Whether to replace the gateway that is running at `handover_socket`, if there is one. The start then waits until
    /// this gateway can serve commands, and fails if that takes more than 10 s. Default: `false`.
    pub takes_over: bool,
    /// The user and password with which the gateway authenticates to the nodes. Default: none, which means the default
    /// user.
    pub credentials: Option<Credentials>,
    /// A regular file whose first line replaces the password in `credentials`. The gateway reads it once per second, so
    /// the password can be rotated without a restart. While the file is unreadable or empty, the gateway keeps its
    /// current password. Default: none.
    pub password_file: Option<PathBuf>,
    /// If set, the connections to the nodes use TLS.
    pub tls: Option<TlsFiles>,
    /// The password that Redis clients must give. It is required unless `client_addr` is on loopback.
    pub client_password: Option<String>,
    /// The name under which the nodes list the gateway. Default: the machine's host name.
    pub name: String,
    /// The `host:port` for `/livez`, `/readyz` and `/metrics`.
    pub http_addr: Option<String>,
    /// How long a command waits for a leader, before its client gets an error. Default: 2 s.
    pub wait: Duration,
    /// Whether `MSET`, and a transaction of simple cache commands, may have keys in several hash slots of a cluster
    /// with several groups. It is then not atomic. Default: false.
    pub split_writes: bool,
}

impl GatewayConfig {
    /// The default of [`wait`](Self::wait). Few client libraries have a shorter timeout.
    pub const WAIT_DEFAULT: Duration = Duration::from_secs(2);

    /// The allowed values of `wait`. With a shorter wait, commands would fail at every election. With a longer one,
    /// retries could outlast the store's deduplication state.
    const WAITS: std::ops::RangeInclusive<Duration> =
        Duration::from_secs(1)..=Duration::from_secs(300);

    /// A gateway at `client_addr` to the cluster that has nodes at the addresses `join`.
    pub fn new(
        join: impl IntoIterator<Item = impl Into<String>>,
        client_addr: impl Into<String>,
    ) -> Self {
        Self {
            join: join.into_iter().map(Into::into).collect(),
            client_addr: client_addr.into(),
            unix_socket: None,
            handover_socket: None,
            takes_over: false,
            credentials: None,
            password_file: None,
            tls: None,
            client_password: None,
            name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            http_addr: None,
            wait: Self::WAIT_DEFAULT,
            split_writes: false,
        }
    }

    /// Validates the configuration, and normalises its addresses.
    pub(super) fn checked(mut self) -> Result<Self, Error> {
        if self.join.is_empty() {
            return Err(Error::Config(
                "--join needs the client address of at least one node".to_owned(),
            ));
        }
        for address in &mut self.join {
            *address = address_for_others(address)
                .map_err(|why| Error::Config(format!("--join: {why}")))?;
        }
        self.join.sort();
        self.join.dedup();
        self.check_sockets().map_err(Error::Config)?;

        if !Self::WAITS.contains(&self.wait) {
            let (shortest, longest) = Self::WAITS.into_inner();
            return Err(Error::Config(format!(
                "--wait is {:?}; give {shortest:?} to {longest:?}",
                self.wait
            )));
        }
        if self.client_password.as_ref().is_some_and(String::is_empty) {
            return Err(Error::Config(
                "the clients' password is empty; give one, or none".to_owned(),
            ));
        }
        Ok(self)
    }

    fn check_sockets(&mut self) -> Result<(), String> {
        if !self.client_addr.is_empty() || self.unix_socket.is_none() {
            normalise("--client-addr", Some(&mut self.client_addr))?;
        }
        normalise("--http-addr", self.http_addr.as_mut())?;
        self.unix_socket.as_mut().map_or(Ok(()), UnixSocketConfig::check)?;
        match &mut self.handover_socket {
            Some(path) => {
                check_path("--handover-socket", path)?;
                if self.unix_socket.as_ref().is_some_and(|it| it.path == *path) {
                    return Err(format!(
                        "--unix-socket and --handover-socket are both {}; give each its own path",
                        path.display()
                    ));
                }
                Ok(())
            }
            None if self.takes_over => Err("--take-over needs --handover-socket".to_owned()),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for GatewayConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { join, client_addr, name, .. } = self;
        let mut fields = f.debug_struct("GatewayConfig");
        fields.field("join", join).field("client_addr", client_addr).field("name", name);
        fields.finish_non_exhaustive()
    }
}
