//! A cluster of numbered nodes on this machine, each with its own addresses, directory and log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{bail, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::command_line::Serve;
use crate::log::Log;
use crate::ports::{Addrs, loopback};
use crate::process::Process;
use crate::program::Program;
use crate::status::Leader;
use crate::wait::wait_for;

/// The nodes of a test. Dropping this value kills them.
///
/// A node is *up* from [`start`](Self::start) until a method here stops it or reports its exit.
pub struct Cluster {
    /// The program whose subcommands are used to query the nodes.
    pub program: Program,
    dir: PathBuf,
    /// What a node is called in messages and in the names of its files.
    noun: &'static str,
    up: BTreeMap<usize, Process>,
    setups: BTreeMap<usize, NodeSetup>,
    /// The temporary directory, if the cluster owns one. This field is declared last, so that the directory is removed
    /// only after the nodes have been killed and their logs printed.
    temp_dir: Option<TempDir>,
}

/// The addresses and the log file of a node, which stay the same across restarts.
struct NodeSetup {
    addrs: Addrs,
    log: Log,
}

impl Cluster {
    /// A cluster without nodes, whose files will be in `dir`.
    pub fn new(program: Program, dir: &Path) -> Self {
        let dir = dir.to_owned();
        Self {
            program,
            dir,
            noun: "node",
            up: BTreeMap::new(),
            setups: BTreeMap::new(),
            temp_dir: None,
        }
    }

    /// Like [`new`](Self::new), in a directory that is removed when the cluster is dropped.
    pub fn in_temp_dir(program: Program, dir: TempDir) -> Self {
        let mut cluster = Self::new(program, dir.path());
        cluster.temp_dir = Some(dir);
        cluster
    }

    /// Uses the word "machine" instead of "node" in messages and file names. This is for nodes that
    /// choose their own ids, where the numbers here identify only their machines. Call it before
    /// assigning any addresses.
    #[must_use]
    pub fn numbered_by_machine(self) -> Self {
        Self { noun: "machine", ..self }
    }

    /// Assigns the addresses that node `id` uses from its next start on.
    pub fn place(&mut self, id: usize, addrs: Addrs) {
        let log = Log::new(self.dir_of(id).with_extension("log"));
        self.setups.insert(id, NodeSetup { addrs, log });
    }

    /// Gives nodes 1 to `count` consecutive client ports from `first_port`. Each peer port is
    /// `peer_offset` higher than the node's client port.
    pub fn place_on_ports(&mut self, count: u16, first_port: u16, peer_offset: u16) {
        for (id, port) in (1..).zip(first_port..first_port + count) {
            self.place(id, Addrs { client: loopback(port), peer: loopback(port + peer_offset) });
        }
    }

    /// The nodes that have addresses.
    pub fn ids(&self) -> Vec<usize> {
        self.setups.keys().copied().collect()
    }

    /// The nodes that are up.
    pub fn running(&self) -> Vec<usize> {
        self.up.keys().copied().collect()
    }

    /// Where all the nodes' directories and logs are.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The directory of node `id`.
    pub fn dir_of(&self, id: usize) -> PathBuf {
        self.dir.join(format!("{}-{id}", self.noun))
    }

    /// The addresses of node `id`.
    pub fn addrs(&self, id: usize) -> Addrs {
        self.setups[&id].addrs
    }

    /// Where node `id` listens for clients.
    pub fn client_addr(&self, id: usize) -> SocketAddr {
        self.addrs(id).client
    }

    /// The id and addresses of node `id`, in the form that `oarlock member` takes.
    pub fn member(&self, id: usize) -> String {
        format!("{id}={}", self.addrs(id))
    }

    /// The log of node `id`, including the output from before any restarts.
    pub fn log(&self, id: usize) -> &Log {
        &self.setups[&id].log
    }

    /// The arguments that give node `id` its id, its directory and its addresses.
    pub fn serve(&self, id: usize) -> Serve {
        Serve::new(id, &self.dir_of(id), self.addrs(id))
    }

    /// Starts `command` as node `id`, which must not be running.
    pub fn start(&mut self, id: usize, mut command: Command) -> anyhow::Result<()> {
        let is_running = self.up.get_mut(&id).is_some_and(|process| process.ended().is_none());
        ensure!(!is_running, "{} {id} is running already", self.noun);

        let process = Process::start_with_log(&mut command, self.log(id))?;
        self.up.insert(id, process);
        Ok(())
    }

    /// The process of node `id`, if the node is up.
    pub fn process(&self, id: usize) -> Option<&Process> {
        self.up.get(&id)
    }

    /// Reads a [field of the process status](Process::status_field) of node `id`, if the node is
    /// up.
    pub fn status_field(&self, id: usize, name: &str) -> Option<u64> {
        self.process(id)?.status_field(name)
    }

    /// Sends `signal` to node `id`, if it is up.
    pub fn signal(&self, id: usize, signal: Signal) {
        if let Some(process) = self.process(id) {
            process.signal(signal);
        }
    }

    /// Kills node `id` with SIGKILL, if it is up.
    pub fn kill(&mut self, id: usize) {
        self.up.remove(&id);
    }

    /// Kills all nodes at the same moment.
    pub fn kill_all(&mut self) {
        self.up.values().for_each(|process| process.signal(Signal::KILL));
        self.up.clear();
    }

    /// [Stops](Process::stop) node `id`, if it is up.
    pub fn stop(&mut self, id: usize) {
        if let Some(mut process) = self.up.remove(&id) {
            process.stop();
        }
    }

    /// Sends `signal` to node `id`, and waits until it exits. Fails if the node is down.
    pub fn signal_and_wait(&mut self, id: usize, signal: Signal) -> anyhow::Result<ExitStatus> {
        let Some(mut process) = self.up.remove(&id) else { bail!("{} {id} is down", self.noun) };
        process.signal(signal);
        Ok(process.wait())
    }

    /// Sends node `id` a SIGTERM, and waits until it exits. Fails unless it exits with 0.
    pub fn terminate(&mut self, id: usize) -> anyhow::Result<()> {
        let status = self.signal_and_wait(id, Signal::TERM)?;
        ensure!(status.success(), "{} {id} has stopped with {status}", self.noun);
        Ok(())
    }

    /// The exit status of node `id`, which must be up, if it has exited. The node still counts as up.
    #[track_caller]
    pub fn ended(&mut self, id: usize) -> Option<ExitStatus> {
        self.up.get_mut(&id).expect("the node is up").ended()
    }

    /// Waits until node `id` has exited. Fails if it is down, and returns `None` if it still runs
    /// after `limit`.
    pub fn wait_for_exit(
        &mut self,
        id: usize,
        limit: Duration,
    ) -> anyhow::Result<Option<ExitStatus>> {
        let Some(process) = self.up.get_mut(&id) else { bail!("{} {id} is down", self.noun) };
        let status = process.wait_within(limit);
        if status.is_some() {
            self.up.remove(&id);
        }
        Ok(status)
    }

    /// Whether node `id` was up and has exited.
    pub fn has_exited(&mut self, id: usize) -> bool {
        matches!(self.wait_for_exit(id, Duration::ZERO), Ok(Some(_)))
    }

    /// Fails if a node has exited unexpectedly.
    pub fn check_running(&mut self) -> anyhow::Result<()> {
        for id in self.running() {
            if let Some(status) = self.wait_for_exit(id, Duration::ZERO)? {
                let log = self.log(id).path().display();
                bail!("{} {id} has ended by itself, with {status}: see {log}", self.noun);
            }
        }
        Ok(())
    }

    /// Runs a subcommand against node `id`, and returns what it prints. Fails unless it exits with
    /// 0.
    pub fn ask(&self, id: usize, args: &[&str]) -> anyhow::Result<String> {
        self.program.ask(self.client_addr(id), args)
    }

    /// The [output of `oarlock status --json`](Program::full_status) at node `id`.
    pub fn full_status(&self, id: usize) -> anyhow::Result<Value> {
        self.program.full_status(self.client_addr(id))
    }

    /// The [status of the first group](Program::status), according to node `id`.
    pub fn status(&self, id: usize) -> anyhow::Result<Value> {
        self.program.status(self.client_addr(id))
    }

    /// The leader, according to the first node that is up and knows one.
    pub fn leader(&self) -> Option<Leader> {
        self.up.keys().find_map(|&id| Leader::of(&self.status(id).ok()?))
    }

    /// Waits until a node that is up knows a leader, and returns that leader.
    #[track_caller]
    pub fn wait_for_leader(&self) -> Leader {
        wait_for("a leader", || self.leader())
    }
}
