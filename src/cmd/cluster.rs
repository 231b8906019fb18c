//! `oarlock cluster`: a whole cluster on this machine, one process a node.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use crossbeam_channel::Receiver;
use oarlock_kvserver::NodeRole;
use oarlock_rpc::tcp::{EndOptions, Identity, TcpEnd};

use super::group;
use super::member::change::{self, tell_addresses};
use super::shared::cluster_file::ClusterFile;
use super::shared::lost_directories;
use super::shared::member::Member;
use super::shared::node_messages;
use super::shared::node_messages::ClusterStatus;
use super::shared::node_process::NodeProcess;
use super::shared::process::output::remark;
use super::shared::process::{self, output, signals, table};

/// Run a cluster on this machine, a process for each node. Run it again on the same directory, and
/// it goes on with what it held.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// How many nodes; a majority of them must run.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Add groups until there are so many; each has a share of the keys and its own leader. See `oarlock group`.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    groups: u16,
    /// The directory of all of them; made if it does not exist.
    #[arg(long, default_value = "oarlock-data")]
    dir: PathBuf,
    /// Where clients reach node 1; node i is on this port + i - 1.
    #[arg(long, default_value_t = 7001)]
    client_port: u16,
    /// Where node 1 listens for the others; node i is on this port + i - 1.
    #[arg(long, default_value_t = 7101)]
    peer_port: u16,
}

/// How long the nodes may take until one of them leads.
const LEADS_WITHIN: Duration = Duration::from_secs(30);
/// How often the nodes are asked for the leader, and looked whether they run; more often until one leads.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_EVERY_AT_FIRST: Duration = Duration::from_millis(100);

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let requests = signals::stop_requests().context("cannot listen for signals")?;
    let mut file = ClusterFile::open_or_create(&args.dir, args.nodes)?;
    let first = |port: u16| format!("127.0.0.1:{port}");
    let address = format!("{}/{}", first(args.peer_port), first(args.client_port));
    lost_directories::replace(&args.dir, &mut file, &address)?;
    let members = members(args, &file.ids())?;
    let mut cluster = Cluster::default();
    for member in members.iter().filter(|member| !file.joins(member.id)) {
        cluster.start_node(&args.dir, member, &members, &file)?;
    }
    let stopped = cluster.wait_for_leader(&requests)?;
    if !stopped {
        if !file.founded {
            file.founded = true;
            file.save(&args.dir)?;
        }
        cluster.carry_out_replacements(&args.dir, &members, &mut file)?;
        cluster.tell_addresses(&members);
        if cluster.grow(args.groups, &requests)? {
            say(cluster.introduction(args.client_port));
            cluster.follow(&requests)?;
        }
    }
    cluster.stop()
}

/// Prints a line. If standard output takes none, the nodes go on all the same.
fn say(words: impl Display) {
    let _ = output::say(words);
}

/// The nodes of these numbers, at the ports that the command line says.
fn members(args: &Args, ids: &[u64]) -> anyhow::Result<Vec<Member>> {
    let (client_port, peer_port, nodes) =
        (u64::from(args.client_port), u64::from(args.peer_port), args.nodes);
    let last = client_port.max(peer_port) + nodes - 1;
    ensure!(
        u16::try_from(last).is_ok(),
        "{nodes} nodes need ports up to {last}; choose lower ones"
    );
    ensure!(
        client_port.abs_diff(peer_port) >= nodes,
        "{nodes} nodes from --client-port {client_port} and from --peer-port {peer_port} overlap"
    );
    let member = |(&id, place): (&u64, u64)| Member {
        id,
        peer_addr: format!("127.0.0.1:{}", peer_port + place),
        client_addr: Some(format!("127.0.0.1:{}", client_port + place)),
    };
    Ok(ids.iter().zip(0..).map(member).collect())
}

/// The processes, and a connection to each.
#[derive(Default)]
struct Cluster {
    nodes: Vec<NodeProcess>,
    ends: BTreeMap<u64, TcpEnd>,
    /// The leader last seen, and its term.
    leader: Option<(u64, u64)>,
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
        let node = NodeProcess::start(dir, member, members, file)?;
        // Another cluster may have the port; then the node has ended.
        let identity = Identity { cluster_id: file.cluster_id, node_id: member.id };
        let mut options = EndOptions::client(&node.client_addr).insist_on(identity);
        options.call_timeout = LOOK_EVERY;
        self.ends.insert(member.id, TcpEnd::connect(options)?);
        self.nodes.push(node);
        Ok(())
    }

    /// New nodes start, and take the places of those that have lost their directories.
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
            if let Err(error) = change::replace(leader, old, member) {
                remark(format_args!(
                    "node {new} has not taken the place of node {old}: {error:#}. Run this again to try again"
                ));
                continue;
            }
            file.replacements.retain(|&(_, joined)| joined != new);
            file.save(dir)?;
        }
        Ok(())
    }

    /// Adds groups until there are `count`. Returns `false` if it was told to stop meanwhile.
    fn grow(&self, count: u16, requests: &Receiver<()>) -> anyhow::Result<bool> {
        let Some(leader) = self.leader_addr().filter(|_| count > 1) else { return Ok(true) };
        let goes_on = Cell::new(true);
        let table = group::grow_to(leader, count, &|time| {
            goes_on.set(requests.recv_timeout(time).is_err());
            goes_on.get()
        });
        if goes_on.get() {
            say(table?);
        }
        Ok(goes_on.get())
    }

    /// Where clients reach the leader.
    fn leader_addr(&self) -> Option<&str> {
        let (leader, _) = self.leader?;
        let node = self.nodes.iter().find(|node| node.member.id == leader)?;
        Some(&node.client_addr)
    }

    /// Tells the cluster where its nodes are, which may be on other ports than the last time: clients ask it for them.
    fn tell_addresses(&self, members: &[Member]) {
        let Some(leader) = self.leader_addr() else { return };
        if let Err(error) = tell_addresses(leader, members) {
            remark(format_args!("clients may be told old addresses of the nodes: {error:#}"));
        }
    }

    /// Waits until a node leads. Returns whether it was told to stop meanwhile. A node that does not
    /// start is spoken of, and the others go on, as long as they are a majority.
    fn wait_for_leader(&mut self, requests: &Receiver<()>) -> anyhow::Result<bool> {
        let deadline = Instant::now() + LEADS_WITHIN;
        let mut ended = Vec::new();
        while self.leader.is_none() {
            for words in self.just_ended()? {
                say(&words);
                ended.push(words);
            }
            let running = self.nodes.iter().filter(|node| node.is_running()).count();
            ensure!(
                running > self.nodes.len() / 2,
                "too few nodes started for any to lead\n{}",
                ended.join("\n")
            );
            if requests.recv_timeout(LOOK_EVERY_AT_FIRST).is_ok() {
                return Ok(true);
            }
            self.leader = self.ask_for_leader();
            ensure!(
                Instant::now() < deadline,
                "no node leads after {LEADS_WITHIN:?}; see {}",
                self.nodes[0].log.display()
            );
        }
        Ok(false)
    }

    /// Of every node that has ended since this was last asked: how and why, and what starts it again.
    fn just_ended(&mut self) -> anyhow::Result<Vec<String>> {
        let mut words = Vec::new();
        for node in &mut self.nodes {
            if let Some(status) = node.just_ended()? {
                let next = if node.has_no_directory() {
                    "its directory is gone: stop this and run it again, and a new node takes its place".to_owned()
                } else {
                    format!("start it again with\n  {}", node.command_line())
                };
                words.push(format!(
                    "node {} (pid {}) ended: {status}\n  {}\n  (its log: {}); {next}",
                    node.member.id,
                    node.pid(),
                    node.last_words(),
                    node.log.display(),
                ));
            }
        }
        Ok(words)
    }

    /// What a person needs to see first.
    fn introduction(&self, client_port: u16) -> String {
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
        let oarlock = process::program();
        format!(
            "{table}\n{lead}  redis-cli -p {client_port} set greeting hello\n  \
               {oarlock} get greeting --addr 127.0.0.1:{client_port}\n  \
               {oarlock} status --addr 127.0.0.1:{client_port}\n\
             Ctrl-C stops the cluster. Its data stays."
        )
    }

    /// Says what changes, until it is told to stop or no node is left.
    fn follow(&mut self, requests: &Receiver<()>) -> anyhow::Result<()> {
        while requests.recv_timeout(LOOK_EVERY).is_err() {
            for words in self.just_ended()? {
                say(words);
            }
            if !self.nodes.iter().any(NodeProcess::is_running) {
                bail!(
                    "no node is left; run this again to go on from {}",
                    self.nodes[0].dir.display()
                );
            }
            let leader = self.ask_for_leader();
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

    /// Who leads, by the account of the first node that knows.
    fn ask_for_leader(&self) -> Option<(u64, u64)> {
        let deadline = Instant::now() + LOOK_EVERY;
        let running = self.nodes.iter().filter(|node| node.is_running());
        let mut answers = running
            .filter_map(|node| node_messages::ask_status(&self.ends[&node.member.id], deadline))
            .filter_map(|cluster| leader_of(&cluster));
        answers.next()
    }
}

fn leader_of(cluster: &ClusterStatus) -> Option<(u64, u64)> {
    let statuses = cluster.members.iter().filter_map(|member| member.status.as_ref());
    // While a cluster is being founded, its leader does not say yet that it leads.
    let leaders =
        statuses.filter(|status| status.role == NodeRole::Leader && status.leader.is_some());
    leaders.map(|status| (status.id.0, status.term)).max_by_key(|(_, term)| *term)
}
