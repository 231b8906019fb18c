//! Ports for nodes that are started, killed and started again while other tests do the same.
//!
//! A test process reserves a TCP port by binding a UDP socket to the same port number, and keeps that socket until it
//! exits. Only one process can bind the UDP port, so test executables may run concurrently. The ports lie below the
//! ephemeral range, so Linux never assigns one of them to an outgoing connection or to a listener on port 0.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;

use socket2::{Domain, Socket, Type};

/// Linux's ephemeral ports begin at 32,768.
const PORTS: Range<u16> = 10_000..32_000;

/// Where a node listens. It is displayed as `PEER/CLIENT`, the form that the program takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addrs {
    /// The address for clients.
    pub client: SocketAddr,
    /// The address for other nodes.
    pub peer: SocketAddr,
}

impl Addrs {
    /// Reserves two ports on 127.0.0.1.
    pub fn free() -> Self {
        Self { client: free_addr(), peer: free_addr() }
    }
}

impl fmt::Display for Addrs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.peer, self.client)
    }
}

/// The address of `port` on 127.0.0.1.
pub fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Reserves a port on 127.0.0.1, and returns its address.
pub fn free_addr() -> SocketAddr {
    loopback(consecutive_ports(1))
}

/// Reserves `count` ports.
pub fn free_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| consecutive_ports(1)).collect()
}

/// Reserves `count` consecutive ports, and returns the first.
pub fn consecutive_ports(count: u16) -> u16 {
    loop {
        let first = fastrand::u16(PORTS.start..=PORTS.end - count);
        match (first..first + count).map(reserve).collect::<io::Result<Vec<_>>>() {
            Ok(reservations) => {
                std::mem::forget(reservations);
                return first;
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => panic!("cannot reserve port {first}: {error}"),
        }
    }
}

/// Reserves `port` for as long as the returned socket is open. Fails if it has a reservation or a
/// listener.
pub(crate) fn reserve(port: u16) -> io::Result<UdpSocket> {
    let reservation = UdpSocket::bind(loopback(port))?;

    // Check that the TCP port is free by binding it, but do not listen on it. If another thread is starting a child
    // process right now, that child holds a copy of this socket until its `exec`. A copy that was listening would
    // prevent the node from binding the port.
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    probe.set_reuse_address(true)?;
    probe.bind(&loopback(port).into())?;
    Ok(reservation)
}
