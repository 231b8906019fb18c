//! The life of a cluster whose nodes look after themselves, under load.
//!
//! Three nodes start in random order, one is wiped, they grow to five, and shrink to any three. Nodes
//! are also killed in the middle of these steps. No command changes the members. A run fails if a step
//! does not end, if an answered write is missing, if the history is not linearizable, or if there were
//! two clusters.

mod machines;

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use fastrand::Rng;
use oarlock_linearizability::{Verdict, check};

use crate::clients;
use crate::record::Record;
use crate::round::{CHECK_BUDGET, missing_writes};
use machines::{MACHINES, Machines};

const WRITERS: usize = 16;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    /// The program under test, as an absolute path.
    pub binary: PathBuf,
    /// A new directory for the nodes' data and logs. It is removed after a success.
    pub dir: PathBuf,
    /// Decides the order of the nodes, the pauses and the kills.
    pub seed: u64,
    /// The number of groups.
    pub groups: u64,
    /// The peer port on 127.0.1.11 to 127.0.1.15. The client port is 100 lower.
    pub port: u16,
}

impl Lifecycle {
    /// Makes the run, and returns a line about it.
    pub fn run(&self) -> anyhow::Result<String> {
        let Self { seed, dir, .. } = self;
        let shown = dir.display();
        ensure!(!dir.exists(), "{shown} exists; remove it, or name another --dir");
        fs::create_dir_all(dir).with_context(|| format!("cannot make {shown}"))?;

        let began = Instant::now();
        let summary =
            self.run_in_dir().with_context(|| format!("seed {seed} FAILED; see {shown}"))?;
        fs::remove_dir_all(dir)?;
        Ok(format!("seed {seed} ok in {:.0?}: {summary}", began.elapsed()))
    }

    fn run_in_dir(&self) -> anyhow::Result<String> {
        let mut rng = Rng::with_seed(self.seed);
        let mut machines = Machines::new(self.binary.clone(), self.dir.clone(), self.port)?;
        let addrs: Vec<_> = (0..MACHINES).map(|machine| machines.client_addr(machine)).collect();
        let record = Record::new();
        let stop = AtomicBool::new(false);

        let connect = |number| Ok((clients::client(number, &addrs, rng.fork())?, rng.fork()));
        let writers = (0..WRITERS).map(connect).collect::<anyhow::Result<Vec<_>>>()?;
        let voters = thread::scope(|scope| {
            let (record, stop) = (&record, &stop);
            for (number, (mut client, rng)) in writers.into_iter().enumerate() {
                scope.spawn(move || clients::work(number, &mut *client, rng, record, stop));
            }
            let outcome = Steps { machines: &mut machines, rng, groups: self.groups }.run();
            stop.store(true, Ordering::Relaxed);
            outcome
        })?;

        let seen = record.take();
        machines.check_logs()?;
        ensure!(!seen.acknowledged.is_empty(), "no write was answered");
        let mut missing =
            machines.running().into_iter().filter_map(|it| missing_writes(&seen, addrs[it]));
        if let Some(failure) = seen.unexpected.first().cloned().or_else(|| missing.next()) {
            bail!(failure);
        }
        match check(&seen.history, CHECK_BUDGET) {
            Verdict::Linearizable => {}
            Verdict::Unknown(keys) => bail!("undecided: {} keys", keys.len()),
            Verdict::Illegal(violations) => {
                bail!("NOT LINEARIZABLE: {:?}", violations[0].operation)
            }
        }

        Ok(format!(
            "voters {voters}; {} calls answered, {} unknown; {} single writes read back",
            seen.counts.answered,
            seen.counts.unknown,
            seen.acknowledged.len()
        ))
    }
}

/// What happens to the machines, while the writers work.
struct Steps<'a> {
    machines: &'a mut Machines,
    rng: Rng,
    groups: u64,
}

impl Steps<'_> {
    /// Returns the voters after each step.
    fn run(&mut self) -> anyhow::Result<String> {
        let mut order: Vec<usize> = (0..MACHINES).collect();
        self.rng.shuffle(&mut order);

        let first = self.start(&order[..3], 0).context("the first start")?;
        for _ in 1..self.groups {
            self.machines.ask(order[0], &["group", "add"])?;
        }
        let wiped = order[self.rng.usize(..3)];
        let replaced = self.wipe(wiped).context("the replacement")?;
        let grown = self.start(&order, 3).context("growing")?;

        self.rng.shuffle(&mut order);
        let shrunk = self.shrink(&order[..3], &order[3..]).context("shrinking")?;
        Ok(format!("{first:?} {replaced:?} {grown:?} {shrunk:?}"))
    }

    /// Lists `listed`, and starts all but the first `running` of them. One is killed meanwhile.
    fn start(&mut self, listed: &[usize], running: usize) -> anyhow::Result<Vec<u64>> {
        self.machines.list(listed)?;
        for &machine in &listed[running..] {
            self.pause();
            self.machines.start(machine)?;
        }

        let killed = listed[self.rng.usize(..listed.len())];
        self.pause();
        self.machines.kill(killed)?;
        self.machines.start(killed)?;
        self.machines.wait_until_settled()
    }

    /// Wipes `machine`, in every second run once more while it joins.
    fn wipe(&mut self, machine: usize) -> anyhow::Result<Vec<u64>> {
        for _ in 0..self.rng.u32(1..=2) {
            self.pause();
            self.machines.wipe(machine)?;
            self.machines.start(machine)?;
        }
        self.machines.wait_until_settled()
    }

    fn shrink(&mut self, kept: &[usize], gone: &[usize]) -> anyhow::Result<Vec<u64>> {
        self.machines.list(kept)?;
        for &machine in gone {
            self.pause();
            self.machines.kill(machine)?;
        }
        self.machines.wait_until_settled()
    }

    /// Half of the pauses are short, so that kills also fall within the first steps of a node.
    fn pause(&mut self) {
        let longest_ms = if self.rng.bool() { 150 } else { 1500 };
        thread::sleep(Duration::from_millis(self.rng.u64(..longest_ms)));
    }
}
