//! Resolves the member list to its current addresses, and finds which of them belongs to this machine.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::ops::RangeInclusive;
use std::path::Path;

use oarlock_rpc::tcp::Address;

use crate::config::{ListedMembers, MemberSource, PEER_PORT, list_entries_in, parse_list_entry};
use crate::error::Error;
use crate::text;

/// The default client port is the peer port minus this offset. `--client-addr` overrides it.
const CLIENT_PORT_OFFSET: u16 = 100;
/// The usual ports for clients: Oarlock's, with several nodes on one machine, and that of Redis.
const CLIENT_PORTS: [RangeInclusive<u16>; 2] = [7001..=7009, 6379..=6379];

impl ListedMembers {
    /// Fails if these settings can never produce a usable member list.
    pub(super) fn check_entries(&self) -> Result<(), Error> {
        let entries = self.entries()?;
        match (lone_name(&entries), self.expect) {
            (Some(name), None) => Err(Error::Config(format!(
                "{name} is a single DNS name: use --expect to say how many nodes it resolves to"
            ))),
            (None, Some(expect)) if !self.is_file() && usize::from(expect) > entries.len() => {
                Err(Error::Config(format!(
                    "--expect is {expect}, but --members has only {}: list all nodes",
                    entries.len()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Whether the list may change while the node runs.
    pub(super) fn may_change(&self) -> bool {
        self.is_file() || self.entries().is_ok_and(|it| lone_name(&it).is_some())
    }

    /// How many nodes are expected. Only a fixed list may omit `--expect`, because a DNS name or a file may be
    /// temporarily incomplete.
    pub(super) fn expected(&self) -> usize {
        match (self.expect, &self.source) {
            (Some(expect), _) => expect.into(),
            (None, MemberSource::Addresses(addresses)) => BTreeSet::from_iter(addresses).len(),
            (None, MemberSource::File(_)) => unreachable!("the configuration was checked"),
        }
    }

    /// Reads the file, and resolves the list if it is a single DNS name. This may take seconds.
    pub(super) fn look_up(&self) -> Result<BTreeSet<String>, Error> {
        let entries = self.entries()?;
        let Some(name) = lone_name(&entries) else { return Ok(entries) };

        let found = name
            .to_socket_addrs()
            .map_err(|reason| Error::io(format!("cannot look up {name}"), reason))?;
        let mut found: Vec<SocketAddr> = found.collect();
        // A machine with both an IPv4 and an IPv6 address must not count twice.
        if found.iter().any(SocketAddr::is_ipv4) {
            found.retain(SocketAddr::is_ipv4);
        }
        Ok(found.iter().map(ToString::to_string).collect())
    }

    fn entries(&self) -> Result<BTreeSet<String>, Error> {
        match &self.source {
            MemberSource::File(file) => read_entries(file),
            MemberSource::Addresses(addresses) => Ok(addresses.iter().cloned().collect()),
        }
    }

    fn is_file(&self) -> bool {
        matches!(self.source, MemberSource::File(_))
    }
}

/// The list's only entry, if it is a DNS name. Such a name stands for all nodes, whereas in a longer list each name
/// stands for one node.
fn lone_name(entries: &BTreeSet<String>) -> Option<&String> {
    entries.first().filter(|only| entries.len() == 1 && only.parse::<SocketAddr>().is_err())
}

fn read_entries(file: &Path) -> Result<BTreeSet<String>, Error> {
    let mut entries = BTreeSet::new();
    for (number, word) in list_entries_in(&text::read(file)?) {
        let entry = parse_list_entry(word, |warning| log::warn!("{warning}"))
            .map_err(|why| Error::Config(format!("{}:{number}: {why}", file.display())))?;
        entries.insert(entry);
    }
    if entries.is_empty() {
        return Err(Error::Config(format!(
            "{} lists no node: write one address per line",
            file.display()
        )));
    }
    Ok(entries)
}

/// The one address among `addresses` that this machine has, if it has any.
pub(super) fn own_among(addresses: &BTreeSet<String>) -> Result<Option<String>, Error> {
    let own: Vec<&str> = addresses.iter().map(String::as_str).filter(|it| is_own(it)).collect();
    if own.len() > 1 {
        return Err(Error::Config(format!(
            "this machine has several of the members' addresses ({}): use --peer-addr to choose the one for this node",
            own.join(", ")
        )));
    }
    Ok(own.first().map(|&address| address.to_owned()))
}

/// Whether `address` belongs to this machine.
///
/// A successful `bind` is not proof, because a machine may be configured to allow binding any address. So this connects
/// a UDP socket to `address`, which sends no packet, and checks which source address the kernel chooses. The kernel
/// chooses only local addresses, so `address` is local if it is also the source.
fn is_own(address: &str) -> bool {
    let is_source = |target: SocketAddr| {
        let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(target).ok()?;
        let source = socket.local_addr().ok()?.ip();
        // The test above misses a secondary address of an interface, because the kernel then chooses the interface's
        // primary address as the source. So also accept a successful `bind`, unless the system allows binding non-local
        // addresses.
        let is_near = UdpSocket::bind((target.ip(), 0)).is_ok() && !allows_foreign_binds(target);
        Some(source == target.ip() || is_near)
    };
    let mut targets = address.to_socket_addrs().into_iter().flatten();
    targets.any(|target| target.ip().is_loopback() || is_source(target) == Some(true))
}

/// Whether Linux lets programs bind addresses that the machine does not have.
fn allows_foreign_binds(target: SocketAddr) -> bool {
    let family = if target.is_ipv4() { "ipv4" } else { "ipv6" };
    let setting = std::fs::read_to_string(format!("/proc/sys/net/{family}/ip_nonlocal_bind"));
    setting.is_ok_and(|setting| setting.trim() != "0")
}

/// Derives the client address of a node that has no `--client-addr`.
///
/// Fails if `peer_addr` itself looks like a client address, because the node would then start, but no client would find
/// it.
pub(super) fn default_client_addr(peer_addr: &str) -> Result<String, Error> {
    let peer_port =
        peer_addr.parse::<Address>().map_err(|why| Error::Config(why.to_string()))?.port();
    if CLIENT_PORTS.iter().any(|ports| ports.contains(&peer_port)) {
        return Err(Error::Config(format!(
            "the member {peer_addr} has a port for clients, but members are listed by their peer addresses: \
             leave the port out, which means {PEER_PORT}. If {peer_port} is meant for the other nodes, give \
             --client-addr too"
        )));
    }

    let port = peer_port.saturating_sub(CLIENT_PORT_OFFSET);
    if port == 0 {
        return Err(Error::Config(format!(
            "a node with the peer address {peer_addr} needs a --client-addr"
        )));
    }
    let (host, _) = peer_addr.rsplit_once(':').expect("an address has a port");
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_gets_the_default_port() {
        for (typed, read) in [
            (" A ", "a:7101"),
            ("10.0.0.1:9", "10.0.0.1:9"),
            ("::1", "[::1]:7101"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(parse_list_entry(typed, drop).as_deref(), Ok(read));
        }
        for wrong in ["", "1=a:7101", "a:7101/a:7001", "0.0.0.0", "http://a"] {
            assert!(parse_list_entry(wrong, drop).is_err(), "{wrong}");
        }
        assert_eq!(default_client_addr("[::1]:7102").unwrap(), "[::1]:7002");
    }

    #[test]
    fn a_well_known_client_port_is_refused_as_a_peer_port() {
        for listed in ["a:7001", "a:7003", "[::1]:6379"] {
            let error = default_client_addr(listed).unwrap_err().to_string();
            assert!(error.contains(&format!("{listed} has a port for clients")), "{error}");
        }
    }

    #[test]
    fn a_machine_with_several_of_the_listed_addresses_needs_peer_addr() {
        let own = |addresses: &[&str]| own_among(&addresses.iter().map(|&it| it.into()).collect());
        assert_eq!(own(&["127.0.0.2:1"]).unwrap().as_deref(), Some("127.0.0.2:1"));
        assert!(
            own(&["127.0.0.2:1", "127.0.0.3:1"]).unwrap_err().to_string().contains("--peer-addr")
        );
    }
}
