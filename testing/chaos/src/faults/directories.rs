//! Operators' mistakes with data directories: one is lost, one is rolled back to an older copy, or
//! two are swapped.
//!
//! A node that has lost data must report that, and is then replaced by a new node. A node with
//! another node's directory must refuse to start.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use oarlock_processes::member_status;

use crate::clients::connect;
use crate::cluster::RECOVERS_WITHIN;
use crate::faults::{Faults, STOPS_WITHIN};

/// Text in the `trouble` field of a node's status if the node's data directory was lost or rolled back.
const DATA_LOST_MESSAGE: &str = "has lost what it had";
/// Text in the error with which a node refuses to start if it has lost its data and was started with `--join`.
const REJOIN_REFUSED_MESSAGE: &str = "A node that has lost its directory must not come back";
/// Part of the error about another node's directory.
const FOREIGN_DIRECTORY_MESSAGE: &str = "use the directory that was made for this node";
/// An upper bound on the number of log entries that a node has stored, but that no node has applied yet. A copy of a
/// data directory may extend this far beyond the highest applied index.
const IN_FLIGHT: u64 = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Faults<'_> {
    /// The directory of a node is removed while it is down.
    pub(super) fn lose_directory(&mut self) -> anyhow::Result<()> {
        let victim = self.random_node();
        self.cluster.nodes.kill(victim);
        fs::remove_dir_all(self.cluster.dir_of(victim))?;
        self.sleep_millis(0, 1500);
        self.replace_lost(victim, "lost its directory")
    }

    /// A node starts from a copy of its directory that was made some time ago.
    pub(super) fn roll_back_directory(&mut self) -> anyhow::Result<()> {
        let victim = self.random_node();
        let dir = self.cluster.dir_of(victim);
        let copy = self.cluster.nodes.dir_of(victim).with_extension("copy");
        self.cluster.nodes.kill(victim);
        copy_directory(&dir, &copy)?;
        self.cluster.start_node(victim)?;

        let is_older = self.applies_more(victim);
        if is_older {
            self.cluster.nodes.kill(victim);
            fs::remove_dir_all(&dir)?;
            copy_directory(&copy, &dir)?;
        }
        fs::remove_dir_all(&copy)?;
        if is_older { self.replace_lost(victim, "has an older directory") } else { Ok(()) }
    }

    /// Two nodes are started with each other's directories.
    pub(super) fn swap_directories(&mut self) -> anyhow::Result<()> {
        let (one, other) = self.random_pair();
        for id in [one, other] {
            self.cluster.nodes.kill(id);
        }
        self.exchange(one, other)?;
        for id in [one, other] {
            self.cluster.start_node(id)?;
            let end = self.cluster.nodes.wait_for_exit(id, STOPS_WITHIN)?;
            if end.is_none_or(|status| status.success())
                || !self.log_contains(id, FOREIGN_DIRECTORY_MESSAGE)
            {
                self.failures
                    .push(format!("node {id} did not reject a foreign directory: {end:?}"));
                self.cluster.nodes.kill(id);
            }
        }
        self.exchange(one, other)?;
        for id in [one, other] {
            self.cluster.start_node(id)?;
        }
        Ok(())
    }

    fn exchange(&self, one: usize, other: usize) -> anyhow::Result<()> {
        let one = self.cluster.dir_of(one);
        let other = self.cluster.dir_of(other);
        let aside = one.with_extension("aside");
        fs::rename(&one, &aside)?;
        fs::rename(&other, &one)?;
        Ok(fs::rename(&aside, &other)?)
    }

    /// Waits until node `id` has applied log entries that were not on its disk when it started. Returns `false` if that
    /// does not happen in time.
    fn applies_more(&mut self, id: usize) -> bool {
        let deadline = Instant::now() + RECOVERS_WITHIN;
        let mut had = None;
        while Instant::now() < deadline {
            let status = self.cluster.status(id);
            let applied =
                |id| member_status(&status, id)["last_applied"].as_u64().unwrap_or_default();
            if applied(id) > 0 {
                let had = *had.get_or_insert_with(|| {
                    self.cluster.ids().map(applied).max().unwrap_or_default()
                });
                if applied(id) > had + IN_FLIGHT {
                    return true;
                }
            }
            if self.has_groups {
                self.write_to_first_group(id);
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.failures.push(format!("node {id} has stopped applying entries"));
        false
    }

    /// Adds entries to the log of Raft group 1, by changing a setting a few times with `CONFIG SET`. Client writes are
    /// not enough: group 1 stores the settings, but may own no hash slots.
    fn write_to_first_group(&self, id: usize) {
        let mut pipeline = redis::pipe();
        for micros in 1_000_000..1_000_010 {
            pipeline.cmd("CONFIG").arg(&["SET", "slowlog-log-slower-than"]).arg(micros);
        }
        // Ignore errors, because the node may still be starting. The caller checks whether the log has grown.
        _ = connect(self.cluster.client_addr(id)).and_then(|mut it| pipeline.exec(&mut it));
    }

    /// Starts a node that has lost data, waits until it reports that, and replaces it by a new
    /// node.
    fn replace_lost(&mut self, victim: usize, how: &str) -> anyhow::Result<()> {
        self.cluster.start_node(victim)?;
        let deadline = Instant::now() + RECOVERS_WITHIN;
        while !self.reports_data_loss(victim) {
            // A node that was started with `--join` contacts a member first, and then exits with an error. If it has
            // exited without that error, start it again.
            if self.cluster.nodes.has_exited(victim) {
                if self.log_contains(victim, REJOIN_REFUSED_MESSAGE) {
                    break;
                }
                self.cluster.start_node(victim)?;
            }
            if Instant::now() >= deadline {
                self.failures.push(format!("node {victim} {how} but does not report it"));
                self.kinds.retain(|kind| !kind.needs_new_node());
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }

        let new = self.cluster.unused_id().context("a fault that needs a new node has one")?;
        self.cluster.start_node(new)?;
        if self
            .change(&["replace", &victim.to_string(), &self.cluster.nodes.member(new)], Some(new))?
        {
            self.cluster.add_member(new);
            self.await_removed_node(victim)?;
        }
        Ok(())
    }

    fn reports_data_loss(&self, id: usize) -> bool {
        let status = self.cluster.status(id);
        let trouble = member_status(&status, id)["trouble"].as_str();
        trouble.is_some_and(|trouble| trouble.contains(DATA_LOST_MESSAGE))
    }
}

fn copy_directory(from: &Path, to: &Path) -> anyhow::Result<()> {
    let status = Command::new("cp").arg("-r").args([from, to]).status().context("cp")?;
    ensure!(status.success(), "cannot copy {} to {}", from.display(), to.display());
    Ok(())
}
