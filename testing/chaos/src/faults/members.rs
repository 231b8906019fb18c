//! Makes membership changes with `oarlock member`, and injects another fault during each change.

use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::cluster::RECOVERS_WITHIN;
use crate::faults::{Faults, both_ways};

/// The pause before a failed command is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The `--timeout` of each command.
const TIMEOUT_SECONDS: &str = "10";
/// Part of the last message of a node that stops because it was removed.
const REMOVED_MESSAGE: &str = "removed from its cluster";

impl Faults<'_> {
    /// Adds a new node and removes another, either with one `replace` command or with two commands.
    pub(super) fn change_members(&mut self) -> anyhow::Result<()> {
        let Some(new) = self.cluster.unused_id() else { return Ok(()) };
        self.cluster.start_node(new)?;
        let member = self.cluster.nodes.member(new);
        if self.rng.bool() {
            let old = self.random_node();
            if self.change(&["replace", &old.to_string(), &member], Some(new))? {
                self.cluster.add_member(new);
                self.await_removed_node(old)?;
            }
        } else if self.change(&["add", &member], Some(new))? {
            self.cluster.add_member(new);
            let old = self.random_node();
            if self.change(&["remove", &old.to_string()], Some(new))? {
                self.await_removed_node(old)?;
            }
        }
        Ok(())
    }

    /// Runs `oarlock member` with the arguments `what`, and repeats the command until it succeeds. Returns `false` if
    /// it does not succeed in time. A fault may be injected during the first attempt, after which all links are healed.
    /// `new` is the node that the change adds, if any.
    pub(super) fn change(&mut self, what: &[&str], new: Option<usize>) -> anyhow::Result<bool> {
        let mut command = self.command(what)?;
        self.disturb(new)?;
        self.cluster.links.heal()?;
        let deadline = Instant::now() + RECOVERS_WITHIN;
        loop {
            let output = command.wait_with_output()?;
            if output.status.success() {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                let said = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
                let what = what.join(" ");
                self.failures.push(format!("`member {what}` did not succeed in time: {said}"));
                self.kinds.retain(|kind| !kind.needs_new_node());
                return Ok(false);
            }
            thread::sleep(RETRY_DELAY);
            // A joining node exits if no member answers it.
            if let Some(new) = new
                && self.cluster.nodes.has_exited(new)
            {
                self.cluster.start_node(new)?;
            }
            command = self.command(what)?;
        }
    }

    fn command(&mut self, what: &[&str]) -> anyhow::Result<Child> {
        let asked = self.random_node();
        let at = self.cluster.client_addr(asked).to_string();
        let at = ["--addr", &at, "--timeout", TIMEOUT_SECONDS];
        let mut command = self.cluster.nodes.program.command();
        command.arg("member").args(what).args(at).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().with_context(|| format!("cannot start {command:?}"))
    }

    /// Does nothing, or kills one node, or cuts its links. The victim may be the node `new`.
    pub(super) fn disturb(&mut self, new: Option<usize>) -> anyhow::Result<()> {
        let mut ids: Vec<usize> = self.cluster.ids().chain(new).collect();
        ids.dedup();
        let victim = ids[self.rng.usize(..ids.len())];
        let others = ids.into_iter().filter(|&other| other != victim);
        // With several groups a change has more steps, and takes longer.
        self.sleep_millis(0, if self.has_groups { 2000 } else { 300 });
        match self.rng.u32(..4) {
            0 => self.sleep_millis(0, 1500),
            1 => {
                self.cluster.nodes.kill(victim);
                self.sleep_millis(0, 1500);
                self.cluster.start_node(victim)?;
            }
            2 => {
                let links: Vec<_> = others.map(|other| (victim, other)).collect();
                self.cluster.links.cut(&links)?;
                self.sleep_millis(0, 3000);
            }
            _ => {
                self.cluster.links.cut(&both_ways(others.map(|other| (victim, other))))?;
                self.sleep_millis(0, 3000);
            }
        }
        Ok(())
    }

    /// Checks that a removed node, if it runs, learns of its removal and exits.
    pub(super) fn await_removed_node(&mut self, id: usize) -> anyhow::Result<()> {
        self.cluster.remove_member(id);
        if self.cluster.nodes.process(id).is_none() {
            return Ok(());
        }
        if self.cluster.nodes.wait_for_exit(id, RECOVERS_WITHIN)?.is_none() {
            self.failures.push(format!("node {id} was removed, but is still running"));
            self.cluster.nodes.kill(id);
            return Ok(());
        }
        if !self.log_contains(id, REMOVED_MESSAGE) {
            self.failures.push(format!("node {id} exited without logging its removal"));
        }
        Ok(())
    }

    /// Whether a node's standard error contains `words`.
    pub(super) fn log_contains(&self, id: usize, words: &str) -> bool {
        self.cluster.nodes.log(id).text().contains(words)
    }
}
