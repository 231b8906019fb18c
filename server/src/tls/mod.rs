//! A node's TLS for clients: its second address, and the thread that keeps the certificate current.
//!
//! Three TLS features are deliberately not supported:
//! - Revocation lists. A lost client certificate is locked out by deleting its user, or by changing the certificate
//!   authority.
//! - Session resumption, because a resumed session would skip the check of the client's certificate.
//! - Post-quantum key exchange, because the rustls provider that has it needs `cmake` to build.

pub(crate) mod address;
mod expiry;
mod host;
mod renewal;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crossbeam_channel::{RecvTimeoutError, bounded};
use oarlock_kvserver::KvServer;
use oarlock_kvserver::resp::{FrontEnd, RespTls};
use oarlock_rpc::tcp::{Listener, TcpServer, TlsServer};
use oarlock_sync::threads::Thread;

use self::address::TlsAddress;
use self::host::Host;
use self::renewal::{Renewal, Validity};
use crate::config::TlsConfig;
use crate::error::Error;
use crate::health::certificate;
use crate::health::monitor::Monitor;

/// How often the files are read.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How much of the clients' memory budget each client needs with TLS: twice the memory of an idle connection.
const BYTES_PER_CLIENT: usize = 2 * ((4 << 10) + RespTls::SESSION_BYTES);

/// A node's TLS state, which is empty if it has no certificate. Dropping it stops its thread.
pub(crate) struct Tls {
    server: Option<Arc<TlsServer>>,
    validity: Option<Arc<Validity>>,
    addr: Option<String>,
    listener: Option<Listener>,
    requires_certificates: bool,
    /// The host that the certificate must name.
    host: Option<Arc<Host>>,
    thread: Option<Thread>,
}

impl Tls {
    /// Reads and checks the files.
    pub(crate) fn load(config: Option<&TlsConfig>) -> Result<Self, Error> {
        let server = config.map(TlsConfig::load).transpose();
        let server = server.map_err(|error| Error::Config(error.to_string()))?.map(Arc::new);
        let authorities = config.and_then(|config| config.authorities.clone());
        Ok(Self {
            validity: server.as_ref().map(|server| Arc::new(Validity::new(server, authorities))),
            server,
            addr: config.and_then(|config| config.addr.clone()),
            listener: None,
            requires_certificates: config.is_some_and(TlsConfig::requires_certificates),
            host: None,
            thread: None,
        })
    }

    /// The TLS server with the current certificate, if the node has one.
    pub(crate) fn server(&self) -> Option<Arc<TlsServer>> {
        self.server.clone()
    }

    /// Binds the TLS-only address, if one is configured.
    pub(crate) fn bind(&mut self, listen_host: Option<&str>) -> Result<(), Error> {
        let bind = |addr: &String| oarlock_node::listen_on_all(addr, listen_host);
        self.listener = self.addr.as_ref().map(bind).transpose()?;
        Ok(())
    }

    /// The bound addresses at which a client needs no certificate. `for_clients` are the bound addresses of
    /// `--client-addr`.
    pub(crate) fn without_client_certificates(
        &self,
        for_clients: &[SocketAddr],
    ) -> io::Result<Vec<SocketAddr>> {
        Ok(match (&self.listener, self.requires_certificates) {
            (None, true) => Vec::new(),
            (None, false) | (Some(_), true) => for_clients.to_vec(),
            (Some(second), false) => [for_clients, &second.local_addrs()?].concat(),
        })
    }

    /// Adds the certificate checks to `monitor`: expiry, rejected renewals, and whether the certificate names the host
    /// that is advertised to TLS clients.
    ///
    /// `client_addr` is the advertised client address, which applies if there is no TLS-only address. Call this before
    /// [`start`](Self::start).
    pub(crate) fn watch(&mut self, client_addr: &str, monitor: &Monitor) {
        let Some(validity) = self.validity.clone() else { return };
        let me = monitor.node();
        monitor.add_source(move |notes| {
            certificate::note(me, validity.expiry(), SystemTime::now(), notes);
            notes
                .findings
                .extend(validity.refusal().map(|it| certificate::renewal_refused(me, &it)));
        });

        let told = self.addr.as_deref().unwrap_or(client_addr);
        let Some(host) = Host::of(told) else { return };
        let host = Arc::clone(self.host.insert(Arc::new(host)));
        monitor.add_source(move |notes| {
            notes.findings.extend(host.missing().map(|host| certificate::lacks_host(me, &host)));
        });
    }

    /// The TLS-only address, as it is advertised to the other members.
    pub(crate) fn address(&self) -> TlsAddress {
        TlsAddress::of(self.addr.as_deref())
    }

    /// How much of the clients' memory budget each client needs, if the node uses TLS.
    pub(crate) fn bytes_per_client(&self) -> Option<usize> {
        self.server.as_ref().map(|_| BYTES_PER_CLIENT)
    }

    /// Starts the thread that reloads the files, and returns the TLS settings for the client listener. `rpc` serves the
    /// tools' connections.
    pub(crate) fn start(
        &mut self,
        front: &FrontEnd,
        rpc: &Arc<TcpServer>,
        first_group: &KvServer,
    ) -> Result<Option<RespTls>, Error> {
        let Some((server, validity)) = self.server().zip(self.validity.clone()) else {
            return Ok(None);
        };
        let mut renewal = Renewal::new(Arc::clone(&server), validity, self.host.clone());
        if let Some(addr) = &self.addr {
            log::info!("clients can use TLS on {addr}; {}", renewal.validity());
            front.set_tls_addr(first_group.status().id, self.address().0);
        } else {
            log::info!("clients must use TLS; {}", renewal.validity());
        }

        let (stop, stopped) = bounded::<()>(0);
        let run = move || loop {
            Thread::checkpoint();
            renewal.look(SystemTime::now());
            if stopped.recv_timeout(LOOK_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        };
        let thread = Thread::needed("tls").spawn(run);
        let thread =
            thread.map_err(|reason| Error::io("cannot start the thread for TLS", reason))?;
        self.thread = Some(thread.stopped_by(move || drop(stop)));

        let rpc = Arc::clone(rpc);
        let mut tls = RespTls::new(server);
        tls.second_listener = self.listener.take();
        tls.serve_other = Some(Arc::new(move |stream| rpc.serve(stream)));
        Ok(Some(tls))
    }
}
