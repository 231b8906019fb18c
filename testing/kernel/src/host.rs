//! [`Host`]: the name of a simulated machine.

use std::net::Ipv4Addr;

/// A simulated machine, with an address, a wall clock and a disk. A thread belongs to the host of the
/// thread that started it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(u8);

impl Host {
    /// The host with this number. The first thread of a run is on host 0.
    pub const fn new(number: u8) -> Self {
        Self(number)
    }

    /// Its number.
    pub const fn number(self) -> u8 {
        self.0
    }

    /// Its address, from a range that RFC 5737 keeps out of all real networks.
    pub const fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, self.0)
    }

    /// The host that has `address`.
    pub(crate) fn at(address: Ipv4Addr) -> Option<Self> {
        Some(Self(address.octets()[3])).filter(|host| host.address() == address)
    }
}
