//! Socket operations that the standard library lacks: keep-alive options, a non-blocking send, and
//! interrupting `accept`.

use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::Duration;

use socket2::{SockRef, Socket, TcpKeepalive};

/// An idle connection is probed after this long, and then every [`PROBE_INTERVAL`].
const IDLE_BEFORE_PROBE: Duration = Duration::from_secs(10);
/// The time between keep-alive probes. The third unanswered probe breaks the connection. On Linux
/// the first one does, because [`UNACKNOWLEDGED_MAX`] has passed by then.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// A connection is broken when the remote has acknowledged or accepted nothing for this long.
///
/// TCP backs off exponentially, and retransmits after 3, 6, 13 and 26 s. If the network recovers
/// between two retransmissions, the connection stays stalled until the next one. Breaking the
/// connection avoids that wait, because the client then tries to reconnect at least every two
/// seconds.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

/// Configures a connected socket, whatever its previous settings: blocking, without Nagle's
/// algorithm, and with keep-alive.
pub(crate) fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_write_timeout(None)?;
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let probes = TcpKeepalive::new().with_time(IDLE_BEFORE_PROBE).with_interval(PROBE_INTERVAL);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    socket.set_tcp_keepalive(&probes.with_retries(3))
}

/// Sends as much as the socket accepts without blocking. Fails with [`ErrorKind::WouldBlock`] if it
/// accepts nothing.
#[cfg(target_os = "linux")]
pub(crate) fn send_now(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    // From Linux's <sys/socket.h>; the same on every architecture that Rust supports.
    const MSG_DONTWAIT: std::ffi::c_int = 0x40;
    // Report a closed connection as an error instead of raising SIGPIPE.
    const MSG_NOSIGNAL: std::ffi::c_int = 0x4000;
    SockRef::from(stream).send_with_flags(bytes, MSG_DONTWAIT | MSG_NOSIGNAL)
}

/// Sends nothing, and always fails with `WouldBlock`. On this system a single send cannot be made
/// non-blocking, so the connection's writer thread does all writing.
#[cfg(not(target_os = "linux"))]
pub(crate) fn send_now(_: &TcpStream, _: &[u8]) -> io::Result<usize> {
    Err(ErrorKind::WouldBlock.into())
}

/// Whether the call may succeed if it is repeated.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock)
}

/// Wakes a thread that is blocked in `accept`, and makes every `accept` fail from now on.
///
/// Where a listening socket cannot be shut down, a connection to itself wakes the thread instead.
pub(crate) fn wake_listener(listener: &Socket) -> io::Result<()> {
    if listener.shutdown(std::net::Shutdown::Both).is_ok() {
        return Ok(());
    }
    let mut address = listener.local_addr()?.as_socket().ok_or(ErrorKind::Unsupported)?;
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            std::net::SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            std::net::SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    TcpStream::connect_timeout(&address, Duration::from_secs(1)).map(drop)
}
