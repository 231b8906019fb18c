//! The *gate*: the hook that authorises each client connection, and chooses the service that the client may call.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::codec::MAX_BYTES;
use crate::tcp::connection::meter::MemoryMeter;
use crate::tcp::credentials::Credentials;
use crate::tcp::handshake::GatewayDetails;
use crate::tcp::stream::Stream;
use crate::{Denial, Service};

/// A callback that chooses the service for a client's connection, or denies the connection. The client receives the
/// first 255 bytes of a denial's message.
///
/// It runs on the connection's own thread, while the client waits for the answer to its first handshake message.
pub type Gate = Arc<dyn Fn(&Caller) -> Result<Admission, Denial> + Send + Sync>;

/// What a server knows of a client that has connected to it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caller {
    /// The user and the password in the client's hello. The server has not checked them.
    pub credentials: Option<Credentials>,
    /// The common name in the client's certificate, which TLS has verified.
    pub certificate_name: Option<String>,
    /// Whether the connection comes from this machine. That is also true of a remote client behind a local proxy.
    pub is_local: bool,
    /// The client's address.
    pub address: SocketAddr,
    /// Set if the client says that it is a gateway.
    #[doc(hidden)]
    pub gateway_details: Option<GatewayDetails>,
}

impl Caller {
    /// The client at `address`, the other end of `stream`, before it has sent its hello.
    pub(crate) fn new(stream: &Stream, address: SocketAddr) -> Self {
        // A socket that listens on [::] reports IPv4 peers as IPv4-mapped IPv6 addresses.
        let is_local = address.ip().to_canonical().is_loopback()
            || stream.socket().local_addr().is_ok_and(|local| local.ip() == address.ip());
        let certificate_name = stream.certificate_name();
        Self { credentials: None, certificate_name, is_local, address, gateway_details: None }
    }
}

/// A [`Gate`]'s decision to accept a connection, with the service and limits for it.
#[derive(Clone)]
pub struct Admission {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) is_guest: bool,
    /// The size limit of a call's arguments.
    pub(crate) call_bytes_max: usize,
    pub(crate) meter: Option<MemoryMeter>,
    /// See [`Admission::with_second_connection_for`].
    pub(crate) gateway_id: Option<u64>,
}

impl Admission {
    /// The connection is served by `service`.
    pub fn to(service: Arc<dyn Service>) -> Self {
        Self { service, is_guest: false, call_bytes_max: MAX_BYTES, meter: None, gateway_id: None }
    }

    /// Like `to`, for a *guest*: a client that is required to authenticate but has not.
    ///
    /// A guest's connection is closed if it sends a request of more than 64 KiB, if it is idle for 60 s, or if the
    /// server is full and a new connection arrives.
    pub fn as_guest_to(service: Arc<dyn Service>) -> Self {
        Self { is_guest: true, ..Self::to(service) }
    }

    /// Raises the size limit of calls to `bytes`, if that is above the default. It has no effect on a guest.
    #[doc(hidden)]
    #[must_use]
    pub fn with_calls_of(self, bytes: usize) -> Self {
        Self { call_bytes_max: self.call_bytes_max.max(bytes), ..self }
    }

    /// Reports the connection's unsent replies and incomplete calls to `meter`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_meter(self, meter: MemoryMeter) -> Self {
        Self { meter: Some(meter), ..self }
    }

    /// Raises the server's connection limit by one for as long as the gateway `gateway_id` is connected. A gateway
    /// needs two connections, for urgent and for bulk calls, and this lets it open the second one. Each gateway adds to
    /// the limit, so the gate must limit the number of gateways itself.
    #[doc(hidden)]
    #[must_use]
    pub fn with_second_connection_for(self, gateway_id: Option<u64>) -> Self {
        Self { gateway_id, ..self }
    }
}
