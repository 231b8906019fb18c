//! [`ClientStream`]: a client's socket, which hides the differences between TCP and a Unix socket.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, Socket, TcpKeepalive};

/// TCP keep-alive probes begin after this idle time, so that the node notices a vanished client.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(300);

/// A connected stream socket.
pub(super) struct ClientStream {
    /// This type holds a Unix socket too. Reading, writing, peeking and shutting down are the same system calls for
    /// both kinds, and the methods below make the calls that are specific to TCP only for TCP.
    socket: TcpStream,
    /// Set for a Unix socket. Redis shows `PATH:0` as the address of both ends.
    unix_addr: Option<Arc<str>>,
}

impl From<TcpStream> for ClientStream {
    fn from(socket: TcpStream) -> Self {
        Self { socket, unix_addr: None }
    }
}

impl ClientStream {
    /// `unix_addr` must be set if, and only if, `socket` is a Unix socket.
    pub(super) fn new(socket: Socket, unix_addr: Option<Arc<str>>) -> Self {
        Self { socket: socket.into(), unix_addr }
    }

    pub(super) fn is_unix(&self) -> bool {
        self.unix_addr.is_some()
    }

    /// `None` for a Unix socket.
    pub(super) fn into_tcp(self) -> Option<TcpStream> {
        self.unix_addr.is_none().then_some(self.socket)
    }

    /// The client's address. Fails if a TCP connection has ended.
    pub(super) fn peer_addr(&self) -> io::Result<String> {
        match &self.unix_addr {
            Some(addr) => Ok(String::from(&**addr)),
            None => Ok(self.socket.peer_addr()?.to_string()),
        }
    }

    pub(super) fn local_addr(&self) -> io::Result<String> {
        match &self.unix_addr {
            Some(addr) => Ok(String::from(&**addr)),
            None => Ok(self.socket.local_addr()?.to_string()),
        }
    }

    /// A Unix socket needs no probes, because the kernel closes it when its client exits.
    pub(super) fn enable_keepalive(&self) -> io::Result<()> {
        if self.is_unix() {
            return Ok(());
        }
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE);
        SockRef::from(&self.socket).set_tcp_keepalive(&keepalive)
    }

    /// Turns Nagle's algorithm off.
    pub(super) fn enable_nodelay(&self) -> io::Result<()> {
        if self.is_unix() { Ok(()) } else { self.socket.set_nodelay(true) }
    }

    pub(super) fn set_nonblocking(&self, is_nonblocking: bool) -> io::Result<()> {
        self.socket.set_nonblocking(is_nonblocking)
    }

    pub(super) fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.peek(buffer)
    }

    /// Both kinds of socket report `ECONNRESET` if the client has closed its end with a reply unread.
    pub(super) fn take_error(&self) -> io::Result<Option<io::Error>> {
        self.socket.take_error()
    }

    pub(super) fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        self.socket.shutdown(how)
    }
}

impl AsFd for ClientStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Read for &ClientStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.socket).read(buffer)
    }
}

impl Write for &ClientStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&self.socket).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
