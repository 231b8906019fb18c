//! A gateway's listening sockets. It binds them itself, unless it has inherited them from the service manager (socket
//! activation) or from the gateway that it replaces (a [handover](super::handover)).
//!
//! The settings alone decide where a gateway listens. An inherited socket is used only if a setting names its address,
//! so a gateway that is configured for a Unix socket never serves a TCP port by accident.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use oarlock_node::listen_on_all;
use oarlock_rpc::tcp::Listener;
use socket2::{SockAddr, Socket};

use super::config::GatewayConfig;
use crate::error::Error;
use crate::http;
use crate::unix_socket::{self, PRIVATE_MODE};

/// The assumed age of the connections that are queued at an inherited socket. Their real age is unknown: no gateway may
/// have run for a long time, or the predecessor may have been paused or out of file descriptors. With this age their
/// writes count as late, and are executed only if the client is still connected.
const QUEUE_AGE: Duration = Duration::from_secs(60);

/// Listening sockets that another process has bound.
pub(super) struct Inherited {
    sockets: Vec<Socket>,
    is_from_service_manager: bool,
}

impl Inherited {
    pub(super) fn from_service_manager(sockets: Vec<OwnedFd>) -> Self {
        Self {
            sockets: sockets.into_iter().map(Socket::from).collect(),
            is_from_service_manager: true,
        }
    }

    pub(super) fn from_predecessor(sockets: Vec<Socket>) -> Self {
        Self { sockets, is_from_service_manager: false }
    }

    /// Removes the sockets that listen on the `host:port` in `address`.
    fn take_tcp(&mut self, address: Option<&str>) -> io::Result<Option<Listener>> {
        let Some(address) = address.filter(|_| !self.sockets.is_empty()) else { return Ok(None) };
        let resolved: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
        self.take(|bound| bound.as_socket().is_some_and(|it| resolved.contains(&it)))
    }

    /// Removes the socket that listens at `path`. Its file keeps its mode. A socket whose file has been deleted is
    /// unreachable, and is not used.
    fn take_unix(&mut self, path: Option<&Path>) -> io::Result<Option<Listener>> {
        let Some(path) = path else { return Ok(None) };
        self.take(|bound| bound.as_pathname() == Some(path) && unix_socket::is_socket(path))
    }

    fn take(&mut self, is_wanted: impl Fn(&SockAddr) -> bool) -> io::Result<Option<Listener>> {
        let (wanted, others): (Vec<_>, Vec<_>) = self.sockets.drain(..).partition(|socket| {
            socket.is_listener().unwrap_or(false)
                && socket.local_addr().is_ok_and(|it| is_wanted(&it))
        });
        self.sockets = others;
        if wanted.is_empty() {
            return Ok(None);
        }
        let now = Instant::now();
        Listener::from_shared(wanted, now.checked_sub(QUEUE_AGE).unwrap_or(now)).map(Some)
    }

    /// Closes the sockets that no setting names. Fails if they are the service manager's, because it would keep
    /// queueing connections that nothing serves.
    fn close_unused(self) -> Result<(), Error> {
        for socket in &self.sockets {
            let name = name_of(socket).unwrap_or_else(|| "a descriptor".to_owned());
            if self.is_from_service_manager {
                return Err(Error::Config(format!(
                    "the service manager has passed {name}, which is not a listening socket at --client-addr, \
                     --unix-socket or --http-addr; give the socket unit and the gateway the same addresses"
                )));
            }
            log::warn!("the previous gateway listens on {name}, but this one does not");
        }
        Ok(())
    }
}

fn name_of(socket: &Socket) -> Option<String> {
    let bound = socket.local_addr().ok()?;
    let path = bound.as_pathname().map(|path| path.display().to_string());
    path.or_else(|| bound.as_socket().map(|address| address.to_string()))
}

/// The listeners of a gateway. At least one of `tcp` and `unix` is set.
pub(super) struct Listeners {
    pub(super) tcp: Option<Listener>,
    pub(super) unix: Option<Listener>,
    pub(super) http: Option<Listener>,
    pub(super) handover: Option<Listener>,
    /// The bound addresses of `tcp`.
    pub(super) client_addrs: Vec<SocketAddr>,
}

impl Listeners {
    /// Takes each socket that `config` names from `inherited`, or else binds it.
    pub(super) fn open(config: &GatewayConfig, mut inherited: Inherited) -> Result<Self, Error> {
        let client_addr = Some(config.client_addr.as_str()).filter(|it| !it.is_empty());
        let http_addr = config.http_addr.as_deref();
        let unix_file = config.unix_socket.as_ref().map(|it| (it.path.as_path(), it.mode));
        let handover_file = config.handover_socket.as_deref().map(|path| (path, PRIVATE_MODE));

        let unusable = |reason| Error::io("cannot use an inherited socket", reason);
        let tcp = inherited.take_tcp(client_addr).map_err(unusable)?;
        let http = inherited.take_tcp(http_addr).map_err(unusable)?;
        let unix = inherited.take_unix(unix_file.map(|(path, _)| path)).map_err(unusable)?;
        let handover = inherited.take_unix(config.handover_socket.as_deref()).map_err(unusable)?;
        inherited.close_unused()?;

        let tcp = or_bind(tcp, client_addr, |address| Ok(listen_on_all(address, None)?))?;
        let client_addrs = tcp.as_ref().map_or(Ok(Vec::new()), Listener::local_addrs);
        let client_addrs =
            client_addrs.map_err(|it| Error::io("cannot read a bound address", it))?;
        check_exposure(config, &client_addrs)?;

        Ok(Self {
            tcp,
            unix: or_bind(unix, unix_file, |(path, mode)| unix_socket::listen(path, mode))?,
            http: or_bind(http, http_addr, |address| Ok(http::listen(address)?.0))?,
            handover: or_bind(handover, handover_file, |(path, mode)| {
                unix_socket::listen(path, mode)
            })?,
            client_addrs,
        })
    }

    /// Returns duplicates of all sockets, for a successor.
    pub(super) fn share(&mut self) -> io::Result<Vec<Socket>> {
        let mut sockets = Vec::new();
        for listener in [&mut self.tcp, &mut self.unix, &mut self.http, &mut self.handover]
            .into_iter()
            .flatten()
        {
            sockets.extend(listener.share()?);
        }
        Ok(sockets)
    }
}

/// Returns the `inherited` listener, or else binds `address` if that is set.
fn or_bind<A>(
    inherited: Option<Listener>,
    address: Option<A>,
    bind: impl FnOnce(A) -> Result<Listener, Error>,
) -> Result<Option<Listener>, Error> {
    inherited.map(Ok).or_else(|| address.map(bind)).transpose()
}

/// Without a password for clients, refuses a TCP address that other machines can reach. Also warns about a TCP address
/// that defeats the file mode of the Unix socket.
fn check_exposure(config: &GatewayConfig, bound: &[SocketAddr]) -> Result<(), Error> {
    if config.client_password.is_some() || bound.is_empty() {
        return Ok(());
    }
    let client_addr = &config.client_addr;
    if bound.iter().any(|it| !it.ip().to_canonical().is_loopback()) {
        return Err(Error::Config(format!(
            "every program that reaches {client_addr} would get the permissions of the gateway's user; listen on \
             127.0.0.1, or give the clients a password with --client-password-file"
        )));
    }
    if config.unix_socket.is_some() {
        log::warn!(
            "every user of this machine can connect to {client_addr}; remove --client-addr to serve only the Unix socket"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_connection_that_the_predecessor_has_not_accepted_counts_as_old() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let _queued = TcpStream::connect(address).unwrap();

        let mut inherited = Inherited::from_predecessor(vec![socket.into()]);
        let listener = inherited.take_tcp(Some(&address.to_string())).unwrap().unwrap();
        let (sender, ages) = mpsc::channel();
        let serve = move |_: Socket, queued_at: Instant| sender.send(queued_at.elapsed()).unwrap();
        let _accepting = listener.accept_with_arrival_time("test-accept", serve).unwrap();
        assert!(ages.recv().unwrap() >= QUEUE_AGE);
    }
}
