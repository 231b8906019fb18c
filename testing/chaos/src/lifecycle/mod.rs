//! Tests the life cycle of a cluster that manages its own membership, under load.
//!
//! Three nodes start in random order, and one of them is wiped. The cluster then grows to five
//! nodes, and shrinks to a random three. The password and the certificates are rotated after one of
//! these steps, and nodes are also killed in the middle of steps. No operator command changes the
//! membership. A run fails if a step does not finish, an acknowledged write is missing, the history
//! is not linearizable, or two clusters form (split brain).

mod logins;
mod machines;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use fastrand::Rng;

use crate::checks::{check_history, missing_writes};
use crate::clients::{self, Login};
use crate::record::Record;
use crate::scenario::{self, Scenario};
use logins::{Logins, NEW_PASSWORD, OLD_PASSWORD, Writer};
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
    /// Runs the scenario, and returns a one-line summary.
    pub fn run(&self) -> anyhow::Result<String> {
        let began = Instant::now();
        let summary = scenario::run(self, &self.dir)?;
        Ok(format!("{} ok in {:.0?}: {summary}", self.name(), began.elapsed()))
    }
}

impl Scenario for Lifecycle {
    type Report = String;

    fn name(&self) -> String {
        format!("seed {}", self.seed)
    }

    fn play(&self, dir: &Path) -> anyhow::Result<String> {
        let mut rng = Rng::with_seed(self.seed);
        let mut machines = Machines::new(&self.binary, dir, self.port)?;
        let addrs: Vec<_> =
            (0..MACHINES).map(|machine| machines.cluster.client_addr(machine)).collect();
        let record = Record::new();
        let stop = AtomicBool::new(false);

        let logins = Logins::new(dir);
        let [authority, certificate, key] = logins::issue("old", &addrs)?;
        machines.replace("node.crt", &certificate)?;
        machines.replace("node.key", &key)?;
        logins.change(OLD_PASSWORD, &authority)?;

        let voters = thread::scope(|scope| {
            let record = &record;
            let stop = &stop;
            let logins = &logins;
            for number in 0..WRITERS {
                let mut writer =
                    Writer { number, nodes: &addrs, logins, rng: rng.fork(), client: None };
                let rng = rng.fork();
                scope.spawn(move || clients::work(number, &mut writer, rng, record, stop));
            }
            let machines = &mut machines;
            let outcome = Steps { machines, logins, authority, rng, groups: self.groups }.run();
            stop.store(true, Ordering::Relaxed);
            outcome
        })?;

        let seen = record.take();
        machines.check_logs()?;
        ensure!(!seen.acknowledged.is_empty(), "no write was acknowledged");
        let mut failures = check_history(&seen, dir, &self.name())?.failures;
        for machine in machines.cluster.running() {
            failures.extend(missing_writes(&seen, addrs[machine], &logins.get()));
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));

        Ok(format!(
            "voters {voters}; {} calls answered, {} unknown; {} single writes read back",
            seen.counts.answered,
            seen.counts.unknown,
            seen.acknowledged.len()
        ))
    }
}

/// The operator's steps, which run while the writers are active.
struct Steps<'a> {
    machines: &'a mut Machines,
    logins: &'a Logins,
    /// The certificate of the original CA.
    authority: String,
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
            self.machines.cluster.ask(order[0], &["group", "add"])?;
        }
        let wiped = order[self.rng.usize(..3)];
        let replaced = self.wipe(wiped).context("the replacement")?;
        let renews_early = self.rng.bool();
        if renews_early {
            self.renew().context("the new password and certificates")?;
        }
        let grown = self.start(&order, 3).context("growing")?;
        if !renews_early {
            self.renew().context("the new password and certificates")?;
        }

        self.rng.shuffle(&mut order);
        let shrunk = self.shrink(&order[..3], &order[3..]).context("shrinking")?;
        Ok(format!("{first:?} {replaced:?} {grown:?} {shrunk:?}"))
    }

    /// Writes the machines `listed` to the members file, and starts them. The first `running` machines of the list are
    /// already up, and are not started again. Then kills and restarts a random machine.
    fn start(&mut self, listed: &[usize], running: usize) -> anyhow::Result<Vec<u64>> {
        self.machines.list(listed)?;
        for &machine in &listed[running..] {
            self.pause();
            self.machines.start(machine)?;
        }

        let killed = listed[self.rng.usize(..listed.len())];
        self.pause();
        self.machines.cluster.kill(killed);
        self.machines.start(killed)?;
        self.machines.wait_until_settled()
    }

    /// Deletes the data directory of `machine`, so that its node must rejoin the cluster. In half of the runs, the
    /// directory is deleted a second time during the rejoin.
    fn wipe(&mut self, machine: usize) -> anyhow::Result<Vec<u64>> {
        for _ in 0..self.rng.u32(1..=2) {
            self.pause();
            self.machines.wipe(machine)?;
            self.machines.start(machine)?;
        }
        self.machines.wait_until_settled()
    }

    /// Rotates the password and the CA. The old and the new credentials both work while the writers
    /// switch over.
    fn renew(&mut self) -> anyhow::Result<()> {
        let nodes: Vec<_> = (0..MACHINES).map(|it| self.machines.cluster.client_addr(it)).collect();
        let [authority, certificate, key] = logins::issue("new", &nodes)?;
        let asked = nodes[self.machines.cluster.running()[0]];
        let set_user = |rule: String| {
            let mut redis = self.logins.get().connect(asked)?;
            redis::cmd("ACL").arg(&["SETUSER", "default", &rule]).exec(&mut redis)
        };

        set_user(format!(">{NEW_PASSWORD}"))?;
        self.logins.change(NEW_PASSWORD, &format!("{}{authority}", self.authority))?;
        self.machines.use_password(NEW_PASSWORD);
        self.machines.replace("node.crt", &certificate)?;
        self.machines.replace("node.key", &key)?;
        self.machines.wait_for_certificates(&authority)?;

        set_user(format!("<{OLD_PASSWORD}"))?;
        self.logins.change(NEW_PASSWORD, &authority)?;
        let old = Login { password: Some(OLD_PASSWORD.to_owned()), tls: None };
        ensure!(old.connect(asked).is_err(), "the old password still works");
        Ok(())
    }

    fn shrink(&mut self, kept: &[usize], gone: &[usize]) -> anyhow::Result<Vec<u64>> {
        self.machines.list(kept)?;
        for &machine in gone {
            self.pause();
            self.machines.cluster.kill(machine);
        }
        self.machines.wait_until_settled()
    }

    /// Sleeps for a random time. Half of the sleeps are short, so that a kill that follows can hit a node early in its
    /// startup.
    fn pause(&mut self) {
        let longest_ms = if self.rng.bool() { 150 } else { 1500 };
        thread::sleep(Duration::from_millis(self.rng.u64(..longest_ms)));
    }
}
