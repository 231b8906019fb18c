//! `oarlock cluster`: runs a whole cluster on this machine, with one process for each node.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use crossbeam_channel::Receiver;
use oarlock_cli::access::Connector;
use oarlock_cli::output::remark;
use oarlock_cli::size;
use oarlock_cli::{output, signals, table};
use oarlock_kvserver::NodeRole;
use oarlock_raft::memory;
use oarlock_rpc::Denial;
use oarlock_rpc::tcp::{Identity, TcpEnd};
use oarlock_server::Member;
use oarlock_server::NODE_BYTES_MIN;
use oarlock_shards::admin::messages;
use oarlock_shards::admin::messages::ClusterStatus;
use oarlock_shards::node::REPLICAS_MAX;

use super::group;
use super::member::change::{self, tell_addresses};
use crate::cmd::shared::cluster_access::ClusterAccess;
use crate::cmd::shared::cluster_file::ClusterFile;
use crate::cmd::shared::level;
use crate::cmd::shared::lost_directories;
use crate::cmd::shared::node_process::NodeProcess;
use crate::cmd::shared::process::logging::LogArgs;

/// Run a cluster on this machine, with one process for each node. Run it again with the same
/// directory to restart the cluster with its data.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The number of nodes. A majority of them must be running to serve clients.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Add groups until there are this many. Each has a share of the keys and its own leader; see
    /// `oarlock group`.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    groups: u16,
    /// Keep each group on this many nodes, so that more nodes hold more data. Without it, a new cluster
    /// has every group on every node.
    #[arg(long, num_args = 0..=1, default_missing_value = "3",
          value_parser = clap::value_parser!(u8).range(1..=i64::from(REPLICAS_MAX)))]
    replicas: Option<u8>,
    /// The directory for the data of all nodes; created if it does not exist.
    #[arg(long, default_value = "oarlock-data")]
    dir: PathBuf,
    /// The client port of node 1. The other nodes use consecutive ports.
    #[arg(long, default_value_t = CLIENT_PORT)]
    client_port: u16,
    /// The peer port of node 1. The other nodes use consecutive ports.
    #[arg(long, default_value_t = 7101)]
    peer_port: u16,
    /// The Sentinel port of node 1. The other nodes use consecutive ports. By default, free ports
    /// are derived from --client-port: they start at 26379 for client port 7001.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    sentinel_port: Option<u16>,
    /// The port of node 1 for the console, /metrics, /livez and /readyz. The other nodes use
    /// consecutive ports.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Do not raise the cluster's feature level above this one, so that you can still downgrade.
    /// Version 0.5.0 has level 5.
    #[arg(long, value_name = "LEVEL", value_parser = level::parse)]
    hold_level: Option<u32>,
    /// The memory for all nodes together, such as 3G. Without it, they share the machine's memory,
    /// or the container's. The data may be larger than this.
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    memory: Option<usize>,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    access: ClusterAccess,
}

/// How long the nodes may take to elect their first leader.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often this command checks which nodes run and which node leads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval until the first leader is known.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);
const CLIENT_PORT: u16 = 7001;
/// The default Sentinel port of node 1, if its client port is the default, `CLIENT_PORT`.
///
/// With another client port, the default is `SENTINEL_PORT + (client port - CLIENT_PORT) mod SENTINEL_PORTS`. The
/// modulus is prime, so that client ports a round number apart, such as 7001 and 8001, get different Sentinel ports.
const SENTINEL_PORT: u16 = 26379;
const SENTINEL_PORTS: u16 = 997;

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let stop_requests = signals::stop_requests().context("cannot listen for signals")?;
    let node_memory_bytes = node_memory_bytes(args)?;
    if let Some(replicas) = args.replicas.filter(|replicas| u64::from(*replicas) > args.nodes) {
        bail!(
            "{replicas} replicas need as many nodes: give --nodes {replicas}, or fewer --replicas"
        );
    }
    let connector = args.access.connector()?;
    let mut file = ClusterFile::open_or_create(&args.dir, args.nodes)?;
    let _lock = lock_directory(&args.dir)?;
    if file.founded {
        remark(format_args!("restarting the cluster in {} with its data", args.dir.display()));
    }
    let first_address = format!("127.0.0.1:{}/127.0.0.1:{}", args.peer_port, args.client_port);
    lost_directories::replace(&args.dir, &mut file, &first_address)?;

    let members = members(args, &file.ids())?;
    let node_flags = [
        args.hold_level.map(|level| ["--hold-level".to_owned(), level.to_string()]),
        node_memory_bytes.map(|bytes| ["--memory".to_owned(), format!("{}M", bytes >> 20)]),
    ];
    let node_flags =
        node_flags.into_iter().flatten().flatten().chain(args.log.to_flags()).collect();
    let http_addrs = further_addrs(args, "--http-port", args.http_port, &members)?;
    let free_ports = args.sentinel_port.is_none().then(|| free_sentinel_ports(args)).flatten();
    let sentinel_port = args.sentinel_port.or(free_ports.as_ref().map(|(first, _)| *first));
    let sentinel_addrs = further_addrs(args, "--sentinel-port", sentinel_port, &members)?;
    let own_flags =
        members.iter().zip(0..).map(|(it, nth)| Ok((it.id, args.access.node_flags(nth)?)));
    let own_flags = own_flags.collect::<anyhow::Result<_>>()?;
    let mut cluster = Cluster {
        node_flags,
        own_flags,
        connector,
        http_addrs,
        sentinel_addrs,
        ..Cluster::default()
    };
    for member in members.iter().filter(|member| !file.joins(member.id)) {
        cluster.start_node(&args.dir, member, &members, &file)?;
    }

    let stopped = cluster.wait_for_leader(&stop_requests, file.founded)?;
    if !stopped {
        file.record_bootstrap(&args.dir)?;
        cluster.carry_out_replacements(&args.dir, &members, &mut file)?;
        cluster.tell_addresses(&members);
        if cluster.grow(args, &stop_requests)? {
            say(cluster.introduction(args.client_port, &args.access));
            cluster.monitor(&stop_requests)?;
        }
    }
    cluster.stop()
}

/// Fails if another `oarlock cluster` runs from `dir`. This command would mistake that cluster's nodes for its own, and
/// would give them its own addresses. A file system without locks is accepted.
fn lock_directory(dir: &Path) -> anyhow::Result<File> {
    let lock = File::open(dir).with_context(|| format!("cannot open {}", dir.display()))?;
    ensure!(
        !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)),
        "a cluster is already running from {}; stop it with Ctrl-C, or give this one another --dir and other ports",
        dir.display()
    );
    Ok(lock)
}

/// Prints a line, and ignores errors: the nodes keep running even if standard output is closed.
fn say(message: impl Display) {
    let _ = output::say(message);
}

/// Computes each node's memory limit: an equal share of `--memory`, or of the machine's or container's memory. A
/// `ulimit` is not divided among the nodes, because it applies to each process separately.
fn node_memory_bytes(args: &Args) -> anyhow::Result<Option<u64>> {
    let nodes = args.nodes;
    let machine_share = memory::shared_bytes().map(|bytes| (bytes / nodes).max(NODE_BYTES_MIN));
    let Some(given) = args.memory.map(|bytes| bytes as u64 / nodes) else {
        return Ok(machine_share);
    };

    let least_mib = NODE_BYTES_MIN >> 20;
    ensure!(
        given >= NODE_BYTES_MIN,
        "each node needs {least_mib} MiB of memory, and --memory is for all {nodes} together: give at least --memory {}M",
        least_mib * nodes
    );
    Ok(Some(given.min(machine_share.unwrap_or(given))))
}

/// Assigns consecutive ports to the nodes `ids`, from the ports on the command line.
fn members(args: &Args, ids: &[u64]) -> anyhow::Result<Vec<Member>> {
    let client_port = u64::from(args.client_port);
    let peer_port = u64::from(args.peer_port);
    let nodes = args.nodes;

    let last = client_port.max(peer_port) + nodes - 1;
    ensure!(
        u16::try_from(last).is_ok(),
        "{nodes} nodes need ports up to {last}; choose lower ones"
    );
    ensure!(
        client_port.abs_diff(peer_port) >= nodes,
        "{nodes} nodes from --client-port {client_port} and from --peer-port {peer_port} overlap"
    );

    let member = |(&id, offset): (&u64, u64)| {
        let client_addr = format!("127.0.0.1:{}", client_port + offset);
        Member::new(id, format!("127.0.0.1:{}", peer_port + offset), Some(client_addr))
    };
    Ok(ids.iter().zip(0..).map(member).collect())
}

/// Assigns an address for an additional listener, such as HTTP or Sentinel, to each of the `members`. The ports are
/// consecutive and start at `first`; the result is empty if `first` is `None`. `flag` is the command-line flag that
/// sets this port.
fn further_addrs(
    args: &Args,
    flag: &str,
    first: Option<u16>,
    members: &[Member],
) -> anyhow::Result<BTreeMap<u64, String>> {
    let Some(first) = first else { return Ok(BTreeMap::new()) };
    let nodes = args.nodes;
    let last = u64::from(first) + nodes - 1;
    ensure!(
        u16::try_from(last).is_ok(),
        "{nodes} nodes need ports up to {last}; choose lower ones"
    );
    if let Some((other_flag, other)) = overlaps(args, first).find(|(other, _)| *other != flag) {
        bail!("{nodes} nodes from {flag} {first} and from {other_flag} {other} overlap");
    }
    let ports = u64::from(first)..;
    Ok(members.iter().zip(ports).map(|(it, port)| (it.id, format!("127.0.0.1:{port}"))).collect())
}

/// Finds the port flags that conflict with `first`. Each flag stands for a range of ports, one per node. Returns the
/// name and value of each flag whose range overlaps the range that starts at `first`.
fn overlaps(args: &Args, first: u16) -> impl Iterator<Item = (&'static str, u16)> {
    let flags = [
        ("--client-port", Some(args.client_port)),
        ("--peer-port", Some(args.peer_port)),
        ("--http-port", args.http_port),
        ("--tls-port", args.access.tls_port),
    ];
    let given = flags.into_iter().filter_map(|(flag, port)| Some((flag, port?)));
    given.filter(move |(_, port)| u64::from(port.abs_diff(first)) < args.nodes)
}

/// Finds a free range of Sentinel ports, and returns its first port and a reservation for each port.
///
/// A reservation is a UDP socket with the same port number. It stops another `oarlock cluster` from choosing the port,
/// even while the node that uses it is down.
fn free_sentinel_ports(args: &Args) -> Option<(u16, Vec<UdpSocket>)> {
    let reserve = |port| {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok().map(|_| reservation)
    };
    // Start the search at a port derived from the client port, so that the cluster gets the same Sentinel ports in
    // every run. If the ports changed, clients configured with the old ones might reach another cluster.
    let offset =
        (i32::from(args.client_port) - i32::from(CLIENT_PORT)).rem_euclid(SENTINEL_PORTS.into());
    let candidates = (SENTINEL_PORT + u16::try_from(offset).ok()?..).take(SENTINEL_PORTS.into());
    candidates.filter(|first| overlaps(args, *first).next().is_none()).find_map(|first| {
        let ports = (first..).take(args.nodes as usize);
        Some((first, ports.map(reserve).collect::<Option<_>>()?))
    })
}

/// The nodes' processes, and a connection to each.
#[derive(Default)]
struct Cluster {
    nodes: Vec<NodeProcess>,
    ends: BTreeMap<u64, TcpEnd>,
    /// The id and the term of the leader that was seen last.
    leader: Option<(u64, u64)>,
    /// Additional arguments for every node.
    node_flags: Vec<String>,
    /// Additional arguments for individual nodes, by node id.
    own_flags: BTreeMap<u64, Vec<String>>,
    connector: Connector,
    http_addrs: BTreeMap<u64, String>,
    sentinel_addrs: BTreeMap<u64, String>,
}

impl Cluster {
    /// Starts node `member`, whose directory is in `dir`.
    fn start_node(
        &mut self,
        dir: &Path,
        member: &Member,
        members: &[Member],
        file: &ClusterFile,
    ) -> anyhow::Result<()> {
        let mut flags = [&self.node_flags[..], &self.own_flags[&member.id]].concat();
        for (flag, addrs) in
            [("--http-addr", &self.http_addrs), ("--sentinel-addr", &self.sentinel_addrs)]
        {
            if let Some(addr) = addrs.get(&member.id) {
                flags.extend([flag.to_owned(), addr.clone()]);
            }
        }
        let node = NodeProcess::start(dir, member, members, file, &flags)?;
        // Require this node's cluster id and node id in the handshake. If a node of another cluster already uses the
        // port, the process that was just started will exit, and the other node must not be mistaken for it.
        let identity = Identity { cluster_id: file.cluster_id, node_id: member.id };
        let mut options = self.connector.end_options(&node.client_addr).insist_on(identity);
        options.call_timeout = POLL_INTERVAL;
        self.ends.insert(member.id, TcpEnd::connect(options)?);
        self.nodes.push(node);
        Ok(())
    }

    /// Carries out the pending replacements of members that have lost their directories. For each one, starts the new
    /// node and asks the leader for the membership change.
    fn carry_out_replacements(
        &mut self,
        dir: &Path,
        members: &[Member],
        file: &mut ClusterFile,
    ) -> anyhow::Result<()> {
        for (old, new) in file.replacements.clone() {
            let Some(member) = members.iter().find(|member| member.id == new) else { continue };
            self.start_node(dir, member, members, file)?;
            let Some(leader) = self.leader_addr() else { continue };
            if let Err(error) = change::replace(leader, &self.connector, old, member) {
                remark(format_args!(
                    "node {new} could not replace node {old}: {error:#}. Run this command again to retry"
                ));
                continue;
            }
            file.replacements.retain(|&(_, joined)| joined != new);
            file.save(dir)?;
        }
        Ok(())
    }

    /// Creates the groups that `args` ask for. Returns `false` if a stop request interrupted that.
    fn grow(&self, args: &Args, stop_requests: &Receiver<()>) -> anyhow::Result<bool> {
        let has_groups = args.groups > 1 || args.replicas.is_some();
        let Some(leader) = self.leader_addr().filter(|_| has_groups) else { return Ok(true) };
        let goes_on = Cell::new(true);
        let table =
            group::grow_to(leader, &self.connector, (args.groups, args.replicas), &|time| {
                goes_on.set(stop_requests.recv_timeout(time).is_err());
                goes_on.get()
            });
        if goes_on.get() {
            say(table?);
        }
        Ok(goes_on.get())
    }

    /// The leader's client address.
    fn leader_addr(&self) -> Option<&str> {
        let (leader, _) = self.leader?;
        let node = self.nodes.iter().find(|node| node.member.id == leader)?;
        Some(&node.client_addr)
    }

    /// Records the nodes' current addresses in the cluster's membership configuration, because the ports may have
    /// changed since the last run. Redis Cluster clients are given the addresses from that configuration.
    fn tell_addresses(&self, members: &[Member]) {
        let Some(leader) = self.leader_addr() else { return };
        if let Err(error) = tell_addresses(leader, &self.connector, members) {
            remark(format_args!(
                "cannot update the nodes' client addresses, so clients may be given outdated \
                 ones: {error:#}"
            ));
        }
    }

    /// Waits until a node leads, and returns whether a stop request interrupted the wait. A node
    /// that fails to start is reported; the others continue as long as they are a majority.
    fn wait_for_leader(
        &mut self,
        stop_requests: &Receiver<()>,
        is_bootstrapped: bool,
    ) -> anyhow::Result<bool> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        let mut ended = Vec::new();
        while self.leader.is_none() {
            for message in self.just_ended(is_bootstrapped)? {
                say(&message);
                ended.push(message);
            }

            let running = self.nodes.iter().filter(|node| node.is_running()).count();
            ensure!(
                running > self.nodes.len() / 2,
                "too few nodes started to elect a leader\n{}\n\
                 If a port is in use, choose others with --client-port and --peer-port, and with any other port flag that \
                 you have given.",
                ended.join("\n")
            );

            if stop_requests.recv_timeout(STARTUP_POLL_INTERVAL).is_ok() {
                return Ok(true);
            }
            self.leader =
                self.ask_for_leader().context("the nodes denied access to this command")?;
            ensure!(
                Instant::now() < deadline,
                "no leader was elected within {STARTUP_TIMEOUT:?}; see {}",
                self.nodes[0].log.display()
            );
        }
        Ok(false)
    }

    /// A message for each node that has ended since the last call: why it ended, and how to restart
    /// it. Until the cluster has been bootstrapped, a node without a directory has merely failed to
    /// start, and has lost nothing.
    fn just_ended(&mut self, is_bootstrapped: bool) -> anyhow::Result<Vec<String>> {
        let mut messages = Vec::new();
        for node in &mut self.nodes {
            if let Some(status) = node.just_ended()? {
                let next = if is_bootstrapped && node.has_no_directory() {
                    "its directory is gone: stop this and run it again, and a new node takes its place"
                        .to_owned()
                } else {
                    format!("start it again with\n  {}", node.command_line())
                };
                messages.push(format!(
                    "node {} (pid {}) ended: {status}\n  {}\n  (its log: {}); {next}",
                    node.member.id,
                    node.pid(),
                    node.last_log_line(),
                    node.log.display(),
                ));
            }
        }
        Ok(messages)
    }

    /// The text printed when the cluster is ready: its nodes, and commands to try.
    fn introduction(&self, client_port: u16, access: &ClusterAccess) -> String {
        let rows: Vec<_> = self
            .nodes
            .iter()
            .map(|node| {
                let dir = node.dir.display().to_string();
                [node.member.id.to_string(), node.pid().to_string(), node.client_addr.clone(), dir]
            })
            .collect();
        let table = table::aligned(["node", "pid", "clients", "directory"], &rows);

        let lead = self.leader.map_or_else(String::new, |(leader, term)| {
            format!("node {leader} leads term {term}. Every node takes every command:\n")
        });
        let console = self.http_addrs.values().next();
        let scheme = if access.has_certificate() { "https" } else { "http" };
        let console = console.map(|addr| format!("The console is at {scheme}://{addr}/\n"));
        let console = console.unwrap_or_default();
        let sentinels: Vec<_> = self.sentinel_addrs.values().map(String::as_str).collect();
        let sentinels = match sentinels.join(", ") {
            none if none.is_empty() => none,
            list => format!("The Sentinels of `mymaster` are at {list}\n"),
        };
        let oarlock = output::program();
        let [for_redis, for_tools] = access.example_flags();
        format!(
            "{table}\n{lead}  redis-cli{for_redis} -p {client_port} set greeting hello\n  \
               {oarlock} get greeting --addr 127.0.0.1:{client_port}{for_tools}\n  \
               {oarlock} status --addr 127.0.0.1:{client_port}{for_tools}\n\
             {sentinels}{console}Ctrl-C stops the cluster. Its data stays."
        )
    }

    /// Reports new leaders and ended nodes, until a stop request comes or no node is left.
    fn monitor(&mut self, stop_requests: &Receiver<()>) -> anyhow::Result<()> {
        while stop_requests.recv_timeout(POLL_INTERVAL).is_err() {
            for message in self.just_ended(true)? {
                say(message);
            }
            if !self.nodes.iter().any(NodeProcess::is_running) {
                bail!(
                    "all nodes have exited; run this command again to restart them from {}",
                    self.nodes[0].dir.display()
                );
            }

            // Ignore an authentication failure, which happens if the password has been changed. The nodes keep running,
            // and this command merely stops reporting leader changes.
            let leader = self.ask_for_leader().unwrap_or(None);
            if leader.is_some() && leader != self.leader {
                self.leader = leader;
                if let Some((leader, term)) = leader {
                    say(format_args!("node {leader} leads term {term}"));
                }
            }
        }
        Ok(())
    }

    fn stop(&mut self) -> anyhow::Result<()> {
        say("stopping");
        self.nodes.iter_mut().for_each(NodeProcess::ask_to_stop);
        for node in &mut self.nodes {
            let id = node.member.id;
            let by_itself = node.wait().with_context(|| format!("cannot wait for node {id}"))?;
            ensure!(by_itself, "node {id} did not stop in time and was killed; nothing is lost");
        }
        Ok(())
    }

    /// The leader's id and term, according to the first node that knows a leader.
    fn ask_for_leader(&self) -> Result<Option<(u64, u64)>, Denial> {
        let deadline = Instant::now() + POLL_INTERVAL;
        let running = self.nodes.iter().filter(|node| node.is_running());
        let mut denials = Vec::new();
        for end in running.map(|node| &self.ends[&node.member.id]) {
            match messages::ask_status(end, deadline).map(|answer| leader_of(&answer?)) {
                Ok(Some(leader)) => return Ok(Some(leader)),
                Ok(None) => {}
                Err(denial) => denials.push(denial),
            }
        }

        // Report an authentication failure only if a majority of the nodes denied access. A single denial may come from
        // another program that is listening on a node's port.
        if denials.len() > self.nodes.len() / 2 { Err(denials.remove(0)) } else { Ok(None) }
    }
}

fn leader_of(cluster: &ClusterStatus) -> Option<(u64, u64)> {
    let statuses = cluster.members.iter().filter_map(|member| member.status.as_ref());
    // While the cluster is bootstrapping, a node can have the leader role but not yet report a leader id. Such a node
    // does not count as the leader yet.
    let leaders =
        statuses.filter(|status| status.role == NodeRole::Leader && status.leader.is_some());
    leaders.map(|status| (status.id.0, status.term)).max_by_key(|(_, term)| *term)
}
