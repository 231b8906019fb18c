//! The flags that list a cluster's machines, the addresses that they stand for at the moment, and
//! which of those is this machine's.

use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use oarlock_cli::address::address_for_others;
use oarlock_rpc::tcp::Address;

use crate::cmd::serve::settings::text;

const PEER_PORT: u16 = 7101;
/// A node's client port is so much lower than its peer port, unless `--client-addr` is given.
const CLIENT_PORT_OFFSET: u16 = 100;
/// The usual ports for clients: Oarlock's, with several nodes on one machine, and that of Redis.
const CLIENT_PORTS: [RangeInclusive<u16>; 2] = [7001..=7009, 6379..=6379];

// The flags of a node that finds its number and its cluster by itself.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// The peer addresses of all nodes, the same on every machine; or one name that resolves to
    /// them, with --expect. The default port is 7101. The nodes then choose their ids, bootstrap,
    /// join and replace their former selves without further commands.
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',', value_parser = parse_entry,
          group = "list", conflicts_with_all = ["id", "peers", "join", "cluster_id"])]
    members: Vec<String>,
    /// Like --members, from a file with one address a line, and with --expect. The node reads the file
    /// every second, so the cluster grows and shrinks without a restart.
    #[arg(long, value_name = "FILE", group = "list", requires = "expect",
          conflicts_with_all = ["id", "peers", "join", "cluster_id"])]
    members_file: Option<PathBuf>,
    /// How many nodes a new cluster waits for. The cluster may grow beyond this number, and never
    /// shrinks below it by itself. Default: the length of a fixed list.
    #[arg(long, value_name = "NODES", requires = "list",
          value_parser = clap::value_parser!(u8).range(1..=31))]
    expect: Option<u8>,
    /// Remove a member that is no longer listed once it has not answered for this long.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    pub(super) remove_after: Duration,
}

impl Flags {
    /// Whether the node finds its number and its cluster by itself.
    pub(crate) fn is_given(&self) -> bool {
        !self.members.is_empty() || self.members_file.is_some()
    }

    /// Fails if the flags can never give a list.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let entries = self.entries()?;
        match (lone_name(&entries), self.expect) {
            (Some(name), None) => {
                bail!("{name} is one name: say with --expect how many nodes it stands for")
            }
            (None, Some(expect)) if self.members_file.is_none() => ensure!(
                usize::from(expect) <= entries.len(),
                "--expect is {expect}, but --members has only {}: list all nodes",
                entries.len()
            ),
            _ => {}
        }
        Ok(())
    }

    /// Whether the list may change while the node runs.
    pub(super) fn may_change(&self) -> bool {
        self.members_file.is_some() || self.entries().is_ok_and(|it| lone_name(&it).is_some())
    }

    /// How many nodes are expected. Only a fixed list may go without `--expect`: a name or a file may
    /// be incomplete for a moment.
    pub(super) fn expect(&self) -> usize {
        self.expect.map_or_else(|| BTreeSet::from_iter(&self.members).len(), usize::from)
    }

    /// Reads the file and looks the name up, which may take seconds.
    pub(super) fn look_up(&self) -> anyhow::Result<BTreeSet<String>> {
        let entries = self.entries()?;
        let Some(name) = lone_name(&entries) else { return Ok(entries) };

        let found = name.to_socket_addrs().with_context(|| format!("cannot look up {name}"))?;
        let mut found: Vec<SocketAddr> = found.collect();
        // A machine with both kinds of address must not count twice.
        if found.iter().any(SocketAddr::is_ipv4) {
            found.retain(SocketAddr::is_ipv4);
        }
        Ok(found.iter().map(ToString::to_string).collect())
    }

    fn entries(&self) -> anyhow::Result<BTreeSet<String>> {
        match &self.members_file {
            Some(file) => read_entries(file),
            None => Ok(self.members.iter().cloned().collect()),
        }
    }
}

/// The only entry, if it is a name. In a longer list each name stands for one node.
fn lone_name(entries: &BTreeSet<String>) -> Option<&String> {
    entries.first().filter(|only| entries.len() == 1 && only.parse::<SocketAddr>().is_err())
}

fn read_entries(file: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut entries = BTreeSet::new();
    for (number, line) in (1..).zip(text::read(file)?.lines()) {
        let line = line.split('#').next().unwrap_or_default();
        let words = line.split(|c: char| c == ',' || c.is_whitespace());
        for word in words.filter(|word| !word.is_empty()) {
            let entry = parse_entry(word);
            entries.insert(entry.map_err(|why| anyhow!("{}:{number}: {why}", file.display()))?);
        }
    }
    ensure!(!entries.is_empty(), "{} lists no node: write one address a line", file.display());
    Ok(entries)
}

/// Parses `HOST` or `HOST:PORT`.
fn parse_entry(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.contains('=') || (text.contains('/') && !text.contains("://")) {
        return Err(format!("{text:?}: write only HOST or HOST:PORT, with the port for peers"));
    }

    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        address_for_others(&format!("[{ip}]:{PEER_PORT}"))
    } else if text.contains(':') {
        address_for_others(text)
    } else {
        address_for_others(&format!("{text}:{PEER_PORT}"))
    }
}

pub(crate) fn parse_time(text: &str) -> Result<Duration, String> {
    let seconds = text.trim().parse().map(Duration::from_secs);
    let time = seconds.or_else(|_| humantime::parse_duration(text)).ok();
    time.filter(|time| *time >= Duration::from_secs(1))
        .ok_or_else(|| "expected a time of one second or more, such as 90s or 10m".to_owned())
}

/// The one address among `addresses` that this machine has, if it has any.
pub(super) fn own_among(addresses: &BTreeSet<String>) -> anyhow::Result<Option<String>> {
    let own: Vec<&str> = addresses.iter().map(String::as_str).filter(|it| is_own(it)).collect();
    ensure!(
        own.len() <= 1,
        "this machine has several of the members' addresses ({}): say with --peer-addr which one \
         is this node's",
        own.join(", ")
    );
    Ok(own.first().map(|&address| address.to_owned()))
}

/// Whether this machine has `address`. A machine may be allowed to bind any address, but it chooses
/// only its own as the source of a route. Connecting a UDP socket sends nothing.
fn is_own(address: &str) -> bool {
    let is_source = |target: SocketAddr| {
        let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(target).ok()?;
        let source = socket.local_addr().ok()?.ip();
        // The source for a secondary address is the interface's primary one.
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

/// The client address of a node that has no `--client-addr`. Fails if `peer_addr` looks like a client
/// address itself: the node would start, and no client would find it.
pub(super) fn client_addr_beside(peer_addr: &str) -> anyhow::Result<String> {
    let peer_port = peer_addr.parse::<Address>()?.port();
    ensure!(
        !CLIENT_PORTS.iter().any(|ports| ports.contains(&peer_port)),
        "the member {peer_addr} has a port for clients, but members are listed by their peer addresses: \
         leave the port out, which means {PEER_PORT}. If {peer_port} is meant for the other nodes, give \
         --client-addr too"
    );

    let port = peer_port.saturating_sub(CLIENT_PORT_OFFSET);
    ensure!(port > 0, "a node with the peer address {peer_addr} needs a --client-addr");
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
            assert_eq!(parse_entry(typed).as_deref(), Ok(read));
        }
        for wrong in ["", "1=a:7101", "a:7101/a:7001", "0.0.0.0", "http://a"] {
            assert!(parse_entry(wrong).is_err(), "{wrong}");
        }
        assert_eq!(client_addr_beside("[::1]:7102").unwrap(), "[::1]:7002");
    }

    #[test]
    fn a_usual_port_for_clients_is_not_taken_for_a_peer_port() {
        for listed in ["a:7001", "a:7003", "[::1]:6379"] {
            let error = client_addr_beside(listed).unwrap_err().to_string();
            assert!(error.contains(&format!("{listed} has a port for clients")), "{error}");
        }
    }

    #[test]
    fn a_machine_with_several_of_the_addresses_must_be_told_its_own() {
        let own = |addresses: &[&str]| own_among(&addresses.iter().map(|&it| it.into()).collect());
        assert_eq!(own(&["127.0.0.2:1"]).unwrap().as_deref(), Some("127.0.0.2:1"));
        assert!(
            own(&["127.0.0.2:1", "127.0.0.3:1"]).unwrap_err().to_string().contains("--peer-addr")
        );
    }
}
