//! Imitates five machines on one host. Each has its own loopback address and working directory, and
//! all run the same command line.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use oarlock_processes::{Addrs, Cluster, PATIENCE, Polling, Program, all_are_voters_with_leader};

use super::logins::OLD_PASSWORD;

pub(super) const MACHINES: usize = 5;

const COMMAND_LINE: &str = "serve --dir data --members-file ../members --expect 3 --remove-after 3s \
                            --secret-file ../secret --segment-bytes 1048576 \
                            --password-file ../password --tls-cert ../node.crt --tls-key ../node.key \
                            --snapshot-log-bytes 65536 --stop-with-stdin";

/// A node derives its client port by subtracting this from its peer port.
const CLIENT_PORT_OFFSET: u16 = 100;

/// The timeout of each step, and how often it is polled for completion.
const POLLING: Polling = Polling::within(PATIENCE).every(Duration::from_millis(200));

/// Dropping this value kills the nodes.
pub(super) struct Machines {
    /// Subcommands that are run through this cluster authenticate with the password.
    pub(super) cluster: Cluster,
    /// The program without a password, for the nodes.
    program: Program,
}

impl Machines {
    /// `port` is the peer port of each machine.
    pub(super) fn new(binary: &Path, dir: &Path, port: u16) -> anyhow::Result<Self> {
        let secret = format!("{:032x}{:032x}", fastrand::u128(..), fastrand::u128(..));
        fs::write(dir.join("secret"), secret)?;
        fs::write(dir.join("password"), OLD_PASSWORD)?;

        let program = Program::new(binary);
        let mut cluster = Cluster::new(program.clone(), dir).numbered_by_machine();
        for machine in 0..MACHINES {
            let at = |port| SocketAddr::from((Ipv4Addr::new(127, 0, 1, 11 + machine as u8), port));
            cluster.place(machine, Addrs { client: at(port - CLIENT_PORT_OFFSET), peer: at(port) });
        }
        let mut machines = Self { cluster, program };
        machines.use_password(OLD_PASSWORD);
        Ok(machines)
    }

    /// Makes subcommands authenticate with `password` from now on.
    pub(super) fn use_password(&mut self, password: &str) {
        self.cluster.program = self.program.with_env("OARLOCK_PASSWORD", password);
    }

    fn peer_addr(&self, machine: usize) -> SocketAddr {
        self.cluster.addrs(machine).peer
    }

    /// Writes the addresses of `machines` to the members file. The nodes discover each other through this file, as they
    /// would through a DNS name.
    pub(super) fn list(&self, machines: &[usize]) -> anyhow::Result<()> {
        let lines: Vec<_> = machines.iter().map(|&it| self.peer_addr(it).to_string()).collect();
        self.replace("members", &lines.join("\n"))
    }

    /// Replaces a file that all machines share.
    pub(super) fn replace(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let temporary = self.cluster.dir().join("new");
        fs::write(&temporary, text)?;
        Ok(fs::rename(temporary, self.cluster.dir().join(name))?)
    }

    /// Waits until every running node presents a certificate that the CA `authority` has signed.
    pub(super) fn wait_for_certificates(&self, authority: &str) -> anyhow::Result<()> {
        self.replace("authority.crt", authority)?;
        let file = self.cluster.dir().join("authority.crt").display().to_string();
        let shows_it =
            |machine| self.cluster.ask(machine, &["status", "--tls-ca", &file]).map(drop);
        POLLING.retry(|| self.cluster.running().into_iter().try_for_each(shows_it))
    }

    pub(super) fn start(&mut self, machine: usize) -> anyhow::Result<()> {
        let home = self.cluster.dir_of(machine);
        fs::create_dir_all(&home)?;

        let mut command = self.program.command();
        command.args(COMMAND_LINE.split_whitespace()).current_dir(home);
        // Tell the node its address. All five addresses belong to this host, so the node cannot detect which one is its
        // own.
        let peer_addr = self.peer_addr(machine);
        command.env("OARLOCK_PEER_ADDR", peer_addr.to_string());
        // Give the node a separate TLS address. Its ordinary client address then accepts both plaintext and TLS
        // connections.
        let tls_addr = SocketAddr::new(peer_addr.ip(), peer_addr.port() - 1);
        command.env("OARLOCK_TLS_ADDR", tls_addr.to_string());
        self.cluster.start(machine, command)
    }

    pub(super) fn wipe(&mut self, machine: usize) -> anyhow::Result<()> {
        self.cluster.kill(machine);
        let data = self.cluster.dir_of(machine).join("data");
        // A node that was killed at once has no directory yet.
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        Ok(())
    }

    /// Waits until the voters of all groups are exactly the running nodes, and returns their ids.
    pub(super) fn wait_until_settled(&mut self) -> anyhow::Result<Vec<u64>> {
        POLLING.retry(|| match self.cluster.check_running() {
            Ok(()) => self.voters_if_settled().map(Ok),
            // Retrying cannot fix an exited node, so stop polling.
            Err(ended) => Ok(Err(ended)),
        })?
    }

    fn voters_if_settled(&self) -> anyhow::Result<Vec<u64>> {
        let mut views = BTreeSet::new();
        let mut nodes = BTreeSet::new();
        let mut retired = None;
        for machine in self.cluster.running() {
            let status = self.cluster.status(machine)?;
            let members = status["members"].as_array().context("a status has members")?;
            ensure!(all_are_voters_with_leader(&status), "machine {machine} reports {status}");
            views.insert(members.iter().filter_map(|it| it["id"].as_u64()).collect::<Vec<_>>());
            nodes.extend(status["asked"].as_u64());
            retired = status["retired"][0].as_u64().map(|node| (machine, node));
        }
        let nodes = Vec::from_iter(nodes);
        ensure!(views.iter().eq([&nodes]), "the nodes {nodes:?} see the members {views:?}");

        // Wait until a node that has left the cluster has also left every Raft group. Repeating `member remove` for
        // that node changes nothing, and succeeds only when all groups have removed it.
        if let Some((machine, node)) = retired {
            self.cluster
                .ask(machine, &["member", "remove", &node.to_string(), "--timeout", "1"])?;
        }
        Ok(nodes)
    }

    /// Checks in the logs that all nodes belonged to the same cluster, and that no node id was
    /// reused, either on another machine or after a wipe.
    pub(super) fn check_logs(&self) -> anyhow::Result<()> {
        let mut clusters = BTreeSet::new();
        let mut numbers = BTreeSet::new();
        for machine in 0..MACHINES {
            let mut present = None;
            for line in self.cluster.log(machine).text().lines() {
                if line.contains(" is empty: looking for ") {
                    present = None;
                }
                let Some((head, _)) = line.split_once(" serves clients on ") else { continue };
                let words: Vec<&str> = head.split(' ').collect();
                let [.., node, "of", "cluster", cluster] = words[..] else {
                    bail!("unexpected log line: {line}")
                };
                clusters.insert(cluster.to_owned());
                let is_restart = present.replace(node.to_owned()).is_some_and(|it| it == node);
                ensure!(
                    is_restart || numbers.insert(node.to_owned()),
                    "two nodes have used the id {node}"
                );
            }
        }
        ensure!(clusters.len() == 1, "expected exactly one cluster, but found {clusters:?}");
        Ok(())
    }
}
