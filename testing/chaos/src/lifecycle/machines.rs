//! Five machines on one: each has a loopback address and a working directory, and all run the same
//! command line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::logins::OLD_PASSWORD;

pub(super) const MACHINES: usize = 5;

const COMMAND_LINE: &str = "serve --dir data --members-file ../members --expect 3 --remove-after 3s \
                            --secret-file ../secret --segment-bytes 1048576 \
                            --password-file ../password --tls-cert ../node.crt --tls-key ../node.key \
                            --snapshot-log-bytes 65536 --stop-with-stdin";

/// The client port that a node derives from its peer port is so much lower.
const CLIENT_PORT_OFFSET: u16 = 100;

/// How long any step may take, and how often its end is checked for.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Dropping this value kills the nodes.
pub(super) struct Machines {
    binary: PathBuf,
    dir: PathBuf,
    port: u16,
    running: BTreeMap<usize, Child>,
    /// The password that the tools give.
    pub(super) password: &'static str,
}

impl Machines {
    pub(super) fn new(binary: PathBuf, dir: PathBuf, port: u16) -> anyhow::Result<Self> {
        let secret = format!("{:032x}{:032x}", fastrand::u128(..), fastrand::u128(..));
        fs::write(dir.join("secret"), secret)?;
        fs::write(dir.join("password"), OLD_PASSWORD)?;
        Ok(Self { binary, dir, port, running: BTreeMap::new(), password: OLD_PASSWORD })
    }

    fn peer_addr(&self, machine: usize) -> SocketAddr {
        (Ipv4Addr::new(127, 0, 1, 11 + machine as u8), self.port).into()
    }

    pub(super) fn client_addr(&self, machine: usize) -> SocketAddr {
        (self.peer_addr(machine).ip(), self.port - CLIENT_PORT_OFFSET).into()
    }

    fn home(&self, machine: usize) -> PathBuf {
        self.dir.join(format!("machine-{machine}"))
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.running.keys().copied().collect()
    }

    /// Makes the list of members name `machines`, as a name server would.
    pub(super) fn list(&self, machines: &[usize]) -> anyhow::Result<()> {
        let lines: Vec<_> = machines.iter().map(|&it| self.peer_addr(it).to_string()).collect();
        self.replace("members", &lines.join("\n"))
    }

    /// Replaces a file that all machines share.
    pub(super) fn replace(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let temporary = self.dir.join("new");
        fs::write(&temporary, text)?;
        Ok(fs::rename(temporary, self.dir.join(name))?)
    }

    /// Waits until every running node shows a certificate of this `authority`.
    pub(super) fn wait_for_certificates(&self, authority: &str) -> anyhow::Result<()> {
        self.replace("authority.crt", authority)?;
        let file = self.dir.join("authority.crt").display().to_string();
        let deadline = Instant::now() + PATIENCE;
        for machine in self.running() {
            while let Err(why) = self.ask(machine, &["status", "--tls-ca", &file]) {
                ensure!(Instant::now() < deadline, "not within {PATIENCE:?}: {why:#}");
                thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    pub(super) fn start(&mut self, machine: usize) -> anyhow::Result<()> {
        let home = self.home(machine);
        fs::create_dir_all(&home)?;
        let log = OpenOptions::new().create(true).append(true).open(home.join("log"))?;

        let mut command = Command::new(&self.binary);
        command.args(COMMAND_LINE.split_whitespace()).current_dir(home);
        // This machine has all the addresses, so a node cannot tell which is its own.
        command.env("OARLOCK_PEER_ADDR", self.peer_addr(machine).to_string());
        // With a second address for TLS, the client address takes both plaintext and TLS.
        let tls_addr = SocketAddr::new(self.peer_addr(machine).ip(), self.port - 1);
        command.env("OARLOCK_TLS_ADDR", tls_addr.to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        self.running.insert(machine, command.spawn().context("cannot start a node")?);
        Ok(())
    }

    /// `kill -9`.
    pub(super) fn kill(&mut self, machine: usize) -> anyhow::Result<()> {
        let mut child = self.running.remove(&machine).context("the node does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    pub(super) fn wipe(&mut self, machine: usize) -> anyhow::Result<()> {
        self.kill(machine)?;
        let data = self.home(machine).join("data");
        // A node that was killed at once has no directory yet.
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        Ok(())
    }

    /// Runs a tool against `machine`, and returns its output.
    pub(super) fn ask(&self, machine: usize, args: &[&str]) -> anyhow::Result<Vec<u8>> {
        let mut command = Command::new(&self.binary);
        command.args(args).args(["--addr", &self.client_addr(machine).to_string()]);
        let output = command.env("OARLOCK_PASSWORD", self.password).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{}` at machine {machine}: {error}", args.join(" "));
        Ok(output.stdout)
    }

    /// Waits until the voters of all groups are exactly the running nodes, and returns their ids.
    pub(super) fn wait_until_settled(&mut self) -> anyhow::Result<Vec<u64>> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for (machine, child) in &mut self.running {
                if let Some(status) = child.try_wait()? {
                    bail!("the node of machine {machine} has ended by itself, with {status}");
                }
            }
            match self.voters_if_settled() {
                Ok(voters) => return Ok(voters),
                Err(why) => ensure!(Instant::now() < deadline, "not within {PATIENCE:?}: {why:#}"),
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn voters_if_settled(&self) -> anyhow::Result<Vec<u64>> {
        let mut views = BTreeSet::new();
        let mut nodes = BTreeSet::new();
        let mut retired = None;
        for machine in self.running() {
            let status: Value = serde_json::from_slice(&self.ask(machine, &["status", "--json"])?)?;
            let members = status["members"].as_array().context("a status has members")?;
            let has_leader = |member: &Value| member["status"]["leader"].is_u64();
            let is_well = |member: &Value| member["role"] == "Voter" && has_leader(member);
            ensure!(members.iter().all(is_well), "machine {machine} reports {status}");
            views.insert(members.iter().filter_map(|it| it["id"].as_u64()).collect::<Vec<_>>());
            nodes.extend(status["asked"].as_u64());
            retired = status["retired"][0].as_u64().map(|node| (machine, node));
        }
        let nodes = Vec::from_iter(nodes);
        ensure!(views.iter().eq([&nodes]), "the nodes {nodes:?} see the members {views:?}");

        // Removing a retired node again changes nothing, and is done once all groups have followed.
        if let Some((machine, node)) = retired {
            self.ask(machine, &["member", "remove", &node.to_string(), "--timeout", "1"])?;
        }
        Ok(nodes)
    }

    /// Checks in the logs that all nodes that ever served were of one cluster, and that no number
    /// has served on two machines or has come back.
    pub(super) fn check_logs(&self) -> anyhow::Result<()> {
        let mut clusters = BTreeSet::new();
        let mut numbers = BTreeSet::new();
        for machine in 0..MACHINES {
            let mut present = None;
            for line in fs::read_to_string(self.home(machine).join("log"))?.lines() {
                if line.contains(" is empty: looking for ") {
                    present = None;
                }
                let Some((head, _)) = line.split_once(" serves clients on ") else { continue };
                let words: Vec<&str> = head.split(' ').collect();
                let [.., node, "of", "cluster", cluster] = words[..] else { bail!("odd: {line}") };
                clusters.insert(cluster.to_owned());
                let is_restart = present.replace(node.to_owned()).is_some_and(|it| it == node);
                ensure!(
                    is_restart || numbers.insert(node.to_owned()),
                    "two nodes were node {node}"
                );
            }
        }
        ensure!(clusters.len() == 1, "NOT ONE CLUSTER: {clusters:?}");
        Ok(())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for machine in self.running() {
            // This fails only if the node has ended already.
            drop(self.kill(machine));
        }
    }
}
