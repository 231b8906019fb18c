//! Starts, stops and observes a cluster of processes on this machine.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use oarlock_processes::{Addrs, Cluster, Polling, Serve, Signal, free_ports, loopback};

use super::delay_proxy::{DelayProxy, FAR_HOST};
use super::procfs;
use super::system::{System, oarlock_program, redis_program, zookeeper_program};

/// How long a new cluster may take to answer.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long the replicas of a Redis primary may take to connect.
const REPLICAS_WITHIN_MILLIS: u64 = 30_000;

/// A running cluster. Dropping it kills the nodes and removes their directories.
///
/// The methods take the index of a node, which is its id minus one.
pub(crate) struct Nodes {
    pub(crate) system: System,
    cluster: Cluster,
    size: usize,
    /// ZooKeeper holds its elections on separate ports.
    election_ports: Vec<u16>,
    /// Delays the traffic between nodes.
    proxy: Option<DelayProxy>,
    /// The command that runs each node's program, if any does.
    wrapper: Vec<String>,
}

impl Nodes {
    /// Starts a new cluster of `size` nodes, and waits until it answers.
    pub(crate) fn start(system: System, size: usize, dir: &Path) -> Self {
        Self::start_apart(system, size, dir, Duration::ZERO)
    }

    /// Starts a cluster in which a message from one node to another takes `delay`.
    pub(crate) fn start_apart(system: System, size: usize, dir: &Path, delay: Duration) -> Self {
        Self::start_as(system, size, dir, delay, Vec::new())
    }

    /// Starts one node, whose program the command `wrapper` runs.
    pub(crate) fn start_through(system: System, wrapper: Vec<String>, dir: &Path) -> Self {
        Self::start_as(system, 1, dir, Duration::ZERO, wrapper)
    }

    fn start_as(
        system: System,
        size: usize,
        dir: &Path,
        delay: Duration,
        wrapper: Vec<String>,
    ) -> Self {
        std::fs::create_dir_all(dir).expect("the data directory can be created");
        let dir = tempfile::tempdir_in(dir).expect("the cluster's directory can be created");
        let mut cluster = Cluster::in_temp_dir(oarlock_program(), dir);
        (1..=size).for_each(|id| cluster.place(id, Addrs::free()));

        let targets = replication_ports(system, &cluster, size);
        let proxy =
            (delay > Duration::ZERO).then(|| DelayProxy::start_at_far_host(&targets, delay));
        let proxy = proxy.transpose().expect("the delay proxy starts");

        let election_ports = free_ports(size);
        let mut nodes = Self { system, cluster, size, election_ports, proxy, wrapper };
        (0..size).for_each(|node| nodes.start_node(node));
        nodes.wait_until_ready();
        if system == System::Redis && size > 1 {
            nodes.wait_for_replicas();
        }
        nodes
    }

    /// Starts or restarts a node.
    pub(crate) fn start_node(&mut self, node: usize) {
        let mut command = match self.system {
            System::Oarlock => self.oarlock(node),
            System::Etcd => self.etcd(node),
            System::ZooKeeper => self.zookeeper(node),
            System::Redis => self.redis(node),
        };
        if let [program, words @ ..] = &self.wrapper[..] {
            let wrapped = std::mem::replace(&mut command, Command::new(program));
            command.args(words).arg(wrapped.get_program()).args(wrapped.get_args());
        }
        self.cluster.start(node + 1, command).expect("the node starts");
    }

    /// Runs a subcommand of `oarlock` at the first node. It must succeed.
    pub(crate) fn operate(&self, args: &[&str]) {
        self.cluster.ask(1, args).expect("the subcommand succeeds");
    }

    fn dir_of(&self, node: usize) -> PathBuf {
        self.cluster.dir_of(node + 1)
    }

    fn client_port(&self, node: usize) -> u16 {
        self.cluster.client_addr(node + 1).port()
    }

    fn peer_ports(&self) -> Vec<u16> {
        replication_ports(self.system, &self.cluster, self.size)
    }

    /// The address by which the others reach `node`.
    fn announced_addr(&self, node: usize) -> SocketAddr {
        let port = self.peer_ports()[node];
        if self.proxy.is_some() { (FAR_HOST, port).into() } else { loopback(port) }
    }

    fn oarlock(&self, node: usize) -> Command {
        let addrs = Addrs { peer: self.announced_addr(node), ..self.cluster.addrs(node + 1) };
        let serve =
            Serve::new(node + 1, &self.dir_of(node), addrs).flag("--listen-host", "127.0.0.1");
        let serve =
            serve.flag("--cluster-id", 7).peers(self.size, |id| self.announced_addr(id - 1));
        serve.command(oarlock_program().command())
    }

    fn etcd(&self, node: usize) -> Command {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let advertised = |node| format!("http://{}", self.announced_addr(node));
        let all: Vec<_> =
            (0..self.size).map(|node| format!("m{node}={}", advertised(node))).collect();
        let client = url(self.client_port(node));
        let peer = url(self.peer_ports()[node]);

        let mut command = Command::new("etcd");
        command.args(["--name", &format!("m{node}"), "--log-level", "error", "--data-dir"]);
        command.arg(self.dir_of(node));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &advertised(node),
        ]);
        command.args(["--initial-cluster", &all.join(","), "--initial-cluster-state", "new"]);
        command
    }

    /// Uses ZooKeeper's sample settings, with two changes: no limit on the clients of one address,
    /// and no admin server, which would need another port.
    fn zookeeper(&self, node: usize) -> Command {
        let dir = self.dir_of(node);
        std::fs::create_dir_all(&dir).expect("the data directory can be created");
        std::fs::write(dir.join("myid"), (node + 1).to_string()).expect("myid is written");
        let mut settings = format!(
            "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n\
             dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\n",
            dir.display(),
            self.client_port(node)
        );
        for (nth, (peer, election)) in
            self.peer_ports().iter().zip(&self.election_ports).enumerate()
        {
            _ = writeln!(settings, "server.{}=127.0.0.1:{peer}:{election}", nth + 1);
        }
        let path = dir.join("zoo.cfg");
        std::fs::write(&path, settings).expect("zoo.cfg is written");
        let mut command = zookeeper_program("org.apache.zookeeper.server.quorum.QuorumPeerMain");
        command.arg(path);
        command
    }

    fn redis(&self, node: usize) -> Command {
        let mut command = redis_program();
        command.args(["--bind", "127.0.0.1", "--port", &self.client_port(node).to_string()]);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--dir"]);
        std::fs::create_dir_all(self.dir_of(node)).expect("the data directory can be created");
        command.arg(self.dir_of(node)).args(["--repl-diskless-sync-delay", "0"]);
        if node > 0 {
            let primary = self.announced_addr(0);
            command.args(["--replicaof", &primary.ip().to_string(), &primary.port().to_string()]);
        }
        command
    }

    /// The `oarlock bench` command for this cluster. Its clients are spread over all nodes, unless
    /// `flags` has an `--addr`, and speak the system's protocol, unless `flags` names another.
    pub(crate) fn bench_command(&self, flags: &[&str]) -> Command {
        let mut command = oarlock_program().command();
        // Without `--keep`, the removal of the keys would count as load.
        command.args(["bench", "--json", "--keep"]).args(flags);
        if !flags.contains(&"--addr") {
            for addr in self.addrs() {
                command.args(["--addr", &addr]);
            }
        }
        if !flags.contains(&"--protocol") {
            command.args(["--protocol", self.system.protocol()]);
        }
        command
    }

    fn wait_until_ready(&self) {
        // Use few keys, because against ZooKeeper `oarlock bench` first creates every key.
        let flags = ["--seconds", "0.05", "--warmup", "0", "--clients", "3", "--keys", "3"];
        let mut probe = self.bench_command(&flags);
        let polling = Polling::within(READY_WITHIN).every(Duration::from_millis(50));
        let answers =
            || probe.output().expect("`oarlock bench` starts").status.success().then_some(());
        assert!(polling.find(answers).is_some(), "{:?} does not answer", self.system);
    }

    /// Waits until all replicas of a Redis primary have completed their initial synchronisation.
    fn wait_for_replicas(&self) {
        let client = redis::Client::open(format!("redis://{}/", self.addr(0)));
        let mut primary = client.and_then(|it| it.get_connection()).expect("the primary listens");

        let replicas = self.size - 1;
        let online = redis::cmd("WAIT")
            .arg(replicas)
            .arg(REPLICAS_WITHIN_MILLIS)
            .query::<usize>(&mut primary);
        assert_eq!(online.ok(), Some(replicas), "the replicas are connected");
    }

    /// The client address of Oarlock's leader, or of the Redis primary.
    pub(crate) fn leader_addr(&self) -> String {
        self.addr(if self.system == System::Redis { 0 } else { self.leader() })
    }

    /// The addresses to which clients can connect. That is every node's client address, except for
    /// Redis, where only the primary takes clients.
    pub(crate) fn addrs(&self) -> impl Iterator<Item = String> + '_ {
        let open = if self.system == System::Redis { 1 } else { self.size };
        (0..open).map(|node| self.addr(node))
    }

    /// The client address of a node.
    pub(crate) fn addr(&self, node: usize) -> String {
        self.cluster.client_addr(node + 1).to_string()
    }

    /// The processor time that all nodes have used so far.
    pub(crate) fn cpu(&self) -> Duration {
        self.cpu_of_each().into_iter().sum()
    }

    /// The processor time that each running node has used so far.
    pub(crate) fn cpu_of_each(&self) -> Vec<Duration> {
        (1..=self.size).filter_map(|id| self.cluster.process(id)).map(procfs::cpu_time).collect()
    }

    /// The index of the leader of an Oarlock cluster. Waits for an election if need be.
    pub(crate) fn leader(&self) -> usize {
        self.cluster.wait_for_leader().id - 1
    }

    /// Sends a signal to a node and waits until its process has exited.
    pub(crate) fn end(&mut self, node: usize, signal: Signal) {
        self.cluster.signal_and_wait(node + 1, signal).expect("the node is running");
    }
}

/// The ports at which the first `size` nodes are reached by the others.
fn replication_ports(system: System, cluster: &Cluster, size: usize) -> Vec<u16> {
    let addr_of =
        |id| if system == System::Redis { cluster.client_addr(id) } else { cluster.addrs(id).peer };
    (1..=size).map(|id| addr_of(id).port()).collect()
}
