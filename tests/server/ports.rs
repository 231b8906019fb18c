//! Ports for nodes that are started, killed and started again while other tests do the same.
//!
//! A test reserves a port by binding a UDP socket to the same number, and keeps that socket until
//! its process ends. The ports lie below the ephemeral range, from which Linux serves outgoing
//! connections and listeners on port 0.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;

/// Linux's ephemeral ports begin at 32,768.
pub(crate) const PORTS: Range<u16> = 10_000..32_000;

/// Reserves `port` until the process ends. Returns `false` if another test has it.
pub(crate) fn reserve(port: u16) -> bool {
    let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port)) else { return false };
    std::mem::forget(reservation);
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// Reserves `count` ports.
pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    let any = std::iter::repeat_with(|| fastrand::u16(PORTS));
    any.filter(|port| reserve(*port)).take(count).collect()
}
