//! One round: starts a cluster and its clients, injects faults, and checks the result.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use fastrand::Rng;
use oarlock_linearizability::Action;
use oarlock_processes::{Polling, member_status};

use crate::Campaign;
use crate::checks::{check_history, missing_writes};
use crate::clients::{self, Login, join};
use crate::cluster::{Cluster, Layout, RECOVERS_WITHIN, SECRET_FILE};
use crate::faults::{FaultKind, Faults};
use crate::groups::{self, Operator, REPLICAS_MIN};
use crate::queues::{QueueCounts, Queues};
use crate::record::{CallResult, Observations, Record};
use crate::scenario::{self, Scenario};

const CLIENTS: usize = 6;
/// How many nodes may join during a round.
const SPARES: usize = 4;
/// The highest node id.
const NODES_MAX: usize = 9;

/// The result of one round.
pub(crate) struct RoundReport {
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    pub(crate) faults: BTreeMap<FaultKind, u64>,
    pub(crate) record: Observations,
    pub(crate) queues: QueueCounts,
    /// A message for each check that failed.
    pub(crate) failures: Vec<String>,
    pub(crate) undecided: bool,
    network: &'static str,
    dir: PathBuf,
}

/// The round of one seed.
struct Round<'a> {
    campaign: &'a Campaign,
    seed: u64,
}

impl Scenario for Round<'_> {
    type Report = RoundReport;

    fn name(&self) -> String {
        format!("the round of seed {}", self.seed)
    }

    fn play(&self, dir: &Path) -> anyhow::Result<RoundReport> {
        play(self.campaign, self.seed, dir)
    }

    fn has_failed(report: &RoundReport) -> bool {
        !report.failures.is_empty()
    }
}

/// Runs the round of `seed`. Any files from an earlier run of that seed are deleted first.
pub(crate) fn run(campaign: &Campaign, seed: u64) -> anyhow::Result<RoundReport> {
    let dir = campaign.dir.join(format!("round-{seed}"));
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    scenario::run(&Round { campaign, seed }, &dir)
}

fn play(campaign: &Campaign, seed: u64, dir: &Path) -> anyhow::Result<RoundReport> {
    let mut rng = Rng::with_seed(seed);
    let (layout, kinds) = choose_layout(campaign, &mut rng);
    write_secret_sometimes(dir, &mut rng)?;

    let mut cluster = Cluster::start(&campaign.binary, dir, layout, &campaign.network)?;
    let record = Arc::new(Record::new());
    let mut failures = Vec::new();

    wait_until_it_serves(&cluster, rng.fork()).context("the new cluster accepts no writes")?;
    let stop = Arc::new(AtomicBool::new(false));
    let workers = start_clients(&cluster, &record, &stop, &mut rng)?;
    let churn = campaign.groups.then(|| start_churn(campaign, &cluster, &stop, rng.fork()));
    let churn = churn.transpose()?;

    let mut faults = Faults {
        kinds,
        has_groups: campaign.groups,
        rng: rng.fork(),
        cluster: &mut cluster,
        counts: BTreeMap::new(),
        failures: Vec::new(),
    };
    let queues = Queues::start(faults.cluster.client_addrs(), rng.fork(), RECOVERS_WITHIN)?;
    faults.run(Instant::now() + campaign.round)?;
    let counts = std::mem::take(&mut faults.counts);
    failures.append(&mut faults.failures);

    // All faults are healed, so the cluster must work again.
    for id in cluster.ids() {
        cluster.start_node(id)?;
    }
    if let Err(error) = wait_until_it_serves(&cluster, rng.fork()) {
        failures.push(format!("after the faults ended: {error:#}"));
    }

    let queues = queues.finish(RECOVERS_WITHIN, campaign.groups, &mut failures);
    stop.store(true, Ordering::Relaxed);
    join(workers, &mut failures);
    if let Some(churn) = churn {
        let changes = churn.join().expect("it only runs commands")?;
        println!("seed {seed}: changes of groups: {changes:?}");
        failures.extend(groups::check_healed(&cluster, campaign.replicas).err());
    }

    let record = check_and_stop(cluster, &record, &mut failures)?;
    let findings = check_history(&record, dir, &format!("round of seed {seed}"))?;
    failures.extend(findings.failures);
    Ok(RoundReport {
        seed,
        nodes: layout.initial_voters,
        faults: counts,
        record,
        queues,
        failures,
        undecided: findings.is_undecided,
        network: campaign.network.name(),
        dir: dir.to_owned(),
    })
}

/// Chooses the nodes of a round, and the faults that it may have.
fn choose_layout(campaign: &Campaign, rng: &mut Rng) -> (Layout, Vec<FaultKind>) {
    let is_placed = campaign.replicas.is_some();
    let [few, many] = if is_placed { [5, 6] } else { [3, 5] };
    let chosen = if rng.bool() { few } else { many };
    let nodes = campaign.nodes.unwrap_or(chosen);

    let (kinds, small_disks) = possible_kinds(campaign, nodes, rng);
    let needs_spares = kinds.iter().any(|kind| kind.needs_new_node());
    let spares = if needs_spares { SPARES.min(NODES_MAX - nodes) } else { 0 };
    let has_zones = is_placed && rng.u32(..3) == 0;
    (Layout { initial_voters: nodes, spares, small_disks, is_placed, has_zones }, kinds)
}

/// Sets the number of replicas if the campaign specifies one, and starts the thread that keeps
/// changing the groups.
fn start_churn(
    campaign: &Campaign,
    cluster: &Cluster,
    stop: &Arc<AtomicBool>,
    rng: Rng,
) -> anyhow::Result<thread::JoinHandle<io::Result<BTreeMap<String, usize>>>> {
    let program = cluster.nodes.program.clone();
    let nodes = cluster.client_addrs();
    let replicas = campaign.replicas;
    if let Some(count) = replicas {
        groups::place(Operator { program: &program, node: nodes[0] }, count)
            .map_err(|why| anyhow!("cannot place the groups: {why}"))?;
    }

    let log = File::create(cluster.nodes.dir().join("groups.log"))?;
    let stop = Arc::clone(stop);
    Ok(thread::spawn(move || groups::churn(&program, &nodes, replicas, log, rng, &stop)))
}

/// Checks the nodes' data against `record`, stops the nodes, and checks their directories.
fn check_and_stop(
    mut cluster: Cluster,
    record: &Record,
    failures: &mut Vec<String>,
) -> anyhow::Result<Observations> {
    last_reads(record, &cluster, failures);
    failures.extend(wait_until_all_agree(&cluster).err().map(|why| format!("{why:#}")));

    let observations = record.take();
    if let Some(id) = cluster.ids().next() {
        failures.extend(missing_writes(&observations, cluster.client_addr(id), &Login::default()));
    }

    failures.extend(cluster.stop(RECOVERS_WITHIN)?);
    failures.extend(verify(&cluster)?);
    Ok(observations)
}

/// In half of the rounds, the nodes authenticate each other with a shared secret.
fn write_secret_sometimes(dir: &Path, rng: &mut Rng) -> anyhow::Result<()> {
    if rng.bool() {
        let secret = format!("{:032x}{:032x}", rng.u128(..), rng.u128(..));
        fs::write(dir.join(SECRET_FILE), secret).context("cannot write the nodes' secret")?;
    }
    Ok(())
}

fn start_clients(
    cluster: &Cluster,
    record: &Arc<Record>,
    stop: &Arc<AtomicBool>,
    rng: &mut Rng,
) -> anyhow::Result<Vec<thread::JoinHandle<()>>> {
    (0..CLIENTS)
        .map(|number| {
            let record = Arc::clone(record);
            let stop = Arc::clone(stop);
            let mut client = clients::client(number, &cluster.client_addrs(), rng.fork())?;
            let rng = rng.fork();
            Ok(thread::spawn(move || clients::work(number, &mut *client, rng, &record, &stop)))
        })
        .collect()
}

/// Returns the kinds of fault that this machine can inject into a cluster of `nodes` nodes. Also returns whether the
/// round puts the nodes' data on small in-memory file systems, which the disk-full fault needs.
fn possible_kinds(campaign: &Campaign, nodes: usize, rng: &mut Rng) -> (Vec<FaultKind>, bool) {
    let mut kinds = campaign.kinds.clone();
    kinds.retain(|kind| kind.is_possible(&campaign.dir, &campaign.network));
    kinds.retain(|kind| nodes > 1 || !kind.needs_two_nodes());
    kinds.retain(|&kind| campaign.groups || kind != FaultKind::LoseGroup);
    kinds.retain(|&kind| campaign.replicas.is_some() || kind != FaultKind::Vanish);
    let replicas = campaign.replicas.map_or(nodes, |replicas| nodes.min(replicas.into()));
    kinds.retain(|kind| !campaign.groups || replicas >= REPLICAS_MIN || !kind.destroys_data());
    // The small disks have space for the log segments of only one group.
    let small_disks = !campaign.groups && rng.u32(..3) == 0 && kinds.contains(&FaultKind::Full);
    // The disk-full fault needs small disks. The swap fault cannot use them, because it renames data directories, and a
    // small disk is a mount point.
    kinds.retain(|&kind| kind != if small_disks { FaultKind::Swap } else { FaultKind::Full });
    (kinds, small_disks)
}

/// Waits until every node has accepted a write.
pub(crate) fn wait_until_it_serves(cluster: &Cluster, mut rng: Rng) -> anyhow::Result<()> {
    let mut waiting = cluster.ids().peekable();
    Polling::within(RECOVERS_WITHIN).every(Duration::from_millis(50)).retry(|| {
        while let Some(&node) = waiting.peek() {
            let mut resp = clients::client(0, &[cluster.client_addr(node)], rng.fork())?;
            let result = resp.put("is-it-up", "yes");
            ensure!(
                matches!(result, CallResult::Answered(())),
                "node {node} accepts no write: {result:?}"
            );
            waiting.next();
        }
        Ok(())
    })
}

/// Reads every shared key once more at every node, and adds the reads to the history.
fn last_reads(record: &Record, cluster: &Cluster, failures: &mut Vec<String>) {
    for node in cluster.ids() {
        let address = cluster.client_addr(node);
        let Ok(mut client) = clients::client(0, &[address], Rng::with_seed(1)) else { continue };
        for key in (0..clients::SHARED_KEYS).map(|key| format!("shared-{key}")) {
            let called = record.now();
            let result = client.get(&key);
            let CallResult::Answered(found) = result else {
                failures.push(format!("node {node} cannot read {key}: {result:?}"));
                continue;
            };
            let number = CLIENTS + node;
            record.shared(number, &key, called, Action::Get { found }, &CallResult::Answered(()));
        }
    }
}

/// Waits until all nodes have applied the same log.
fn wait_until_all_agree(cluster: &Cluster) -> anyhow::Result<()> {
    Polling::within(RECOVERS_WITHIN).every(Duration::from_millis(100)).retry(|| {
        let applied_by = |id| member_status(&cluster.status(id), id)["last_applied"].as_u64();
        let applied: Vec<_> = cluster.ids().map(applied_by).collect();
        let agree = applied[0].is_some() && applied.iter().all(|index| *index == applied[0]);
        ensure!(agree, "the nodes do not agree: last applied {applied:?}");
        Ok(())
    })
}

/// Runs `oarlock log verify` on every node's directory, and returns a message for each that fails.
fn verify(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let mut failures = Vec::new();
    for id in cluster.ids() {
        let dir = cluster.dir_of(id).display().to_string();
        let output = cluster.nodes.program.run(&["log", "verify", &dir])?;
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            failures.push(format!("node {id}'s log: {}{}", text.trim(), error.trim()));
        }
    }
    Ok(failures)
}

impl fmt::Display for RoundReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.failures.is_empty() { "ok" } else { "FAILED" };
        write!(f, "seed {} {verdict}: {} nodes, faults:", self.seed, self.nodes)?;
        for (kind, count) in &self.faults {
            write!(f, " {count} {}", kind.name())?;
        }
        let counts = self.record.counts;
        write!(
            f,
            "; calls: {} answered, {} unknown, {} refused; {} acknowledged single writes read back; \
             {}; longest pause {:.1} s",
            counts.answered,
            counts.unknown,
            counts.refused,
            self.record.acknowledged.len(),
            self.queues,
            self.record.longest_pause.as_secs_f64()
        )?;
        for complaint in &self.failures {
            write!(f, "\n  {complaint}")?;
        }
        if !self.failures.is_empty() {
            let Self { seed, network, dir, .. } = self;
            let dir = dir.display();
            write!(f, "\n  kept: {dir}; replay: --seed {seed} --minutes 0 --network {network}")?;
        }
        Ok(())
    }
}
