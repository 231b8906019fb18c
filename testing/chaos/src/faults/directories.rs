//! What people do to directories: one is lost, set back to an older copy, or two are mixed up.
//!
//! A node that lost what it had must say so, and a new node takes its place. A node with another node's directory must
//! not start at all.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::faults::{Faults, STOPS_WITHIN};
use crate::round::{RECOVERS_WITHIN, member};

/// What a node says that has lost its directory, or has an older one.
const LOST: &str = "has lost what it had";
/// What a node says then that was started to join.
const DOES_NOT_START: &str = "A node that has lost its directory must not come back";
/// What the program says of a directory of another node.
const NOT_ITS_OWN: &str = "use the directory that was made for this node";
/// A copy may have so many entries that no node had applied yet.
const IN_FLIGHT: u64 = 50;
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(100);

impl Faults<'_> {
    /// The directory of a node is removed while it is down.
    pub(super) fn lose_directory(&mut self) -> anyhow::Result<()> {
        let victim = self.some_node();
        self.cluster.kill(victim);
        fs::remove_dir_all(self.cluster.dir_of(victim))?;
        self.wait(0, 1500);
        self.replace_lost(victim, "lost its directory")
    }

    /// A node starts from a copy of its directory that was made some time ago.
    pub(super) fn set_directory_back(&mut self) -> anyhow::Result<()> {
        let victim = self.some_node();
        let (dir, copy) =
            (self.cluster.dir_of(victim), self.cluster.log_of(victim).with_extension("copy"));
        self.cluster.kill(victim);
        copy_directory(&dir, &copy)?;
        self.cluster.start_node(victim)?;
        let is_older = self.applies_more(victim)?;
        if is_older {
            self.cluster.kill(victim);
            fs::remove_dir_all(&dir)?;
            copy_directory(&copy, &dir)?;
        }
        fs::remove_dir_all(&copy)?;
        if is_older { self.replace_lost(victim, "has an older directory") } else { Ok(()) }
    }

    /// Two nodes are started with each other's directories.
    pub(super) fn swap_directories(&mut self) -> anyhow::Result<()> {
        let (one, other) = self.some_pair();
        for id in [one, other] {
            self.cluster.kill(id);
        }
        self.exchange(one, other)?;
        for id in [one, other] {
            self.cluster.start_node(id)?;
            let end = self.cluster.wait_for_end(id, STOPS_WITHIN)?;
            if end.is_none_or(|status| status.success()) || !self.has_said(id, NOT_ITS_OWN)? {
                self.complaints.push(format!("node {id} has another node's directory: {end:?}"));
                self.cluster.kill(id);
            }
        }
        self.exchange(one, other)?;
        for id in [one, other] {
            self.cluster.start_node(id)?;
        }
        Ok(())
    }

    fn exchange(&self, one: usize, other: usize) -> anyhow::Result<()> {
        let (one, other) = (self.cluster.dir_of(one), self.cluster.dir_of(other));
        let aside = one.with_extension("aside");
        fs::rename(&one, &aside)?;
        fs::rename(&other, &one)?;
        Ok(fs::rename(&aside, &other)?)
    }

    /// Waits until a node has applied entries that it did not have when it started.
    fn applies_more(&mut self, id: usize) -> anyhow::Result<bool> {
        let deadline = Instant::now() + RECOVERS_WITHIN;
        let mut had = None;
        while Instant::now() < deadline {
            let status = self.cluster.status(id)?;
            let applied = |id| member(&status, id)["last_applied"].as_u64().unwrap_or_default();
            if applied(id) > 0 {
                let had = *had.get_or_insert_with(|| {
                    self.cluster.ids().map(applied).max().unwrap_or_default()
                });
                if applied(id) > had + IN_FLIGHT {
                    return Ok(true);
                }
            }
            thread::sleep(LOOK_AGAIN_AFTER);
        }
        self.complaints.push(format!("node {id} applies nothing more"));
        Ok(false)
    }

    /// Starts a node that has lost what it had: it must say so, and gives way to a new node.
    fn replace_lost(&mut self, victim: usize, how: &str) -> anyhow::Result<()> {
        self.cluster.start_node(victim)?;
        let deadline = Instant::now() + RECOVERS_WITHIN;
        while !self.says_it_is_lost(victim)? {
            // A node that once joined asks a member first, and does not even start.
            if self.cluster.has_ended(victim)? {
                if self.has_said(victim, DOES_NOT_START)? {
                    break;
                }
                self.cluster.start_node(victim)?;
            }
            if Instant::now() >= deadline {
                self.complaints.push(format!("node {victim} {how} and does not say so"));
                self.kinds.retain(|kind| !kind.needs_new_node());
                return Ok(());
            }
            thread::sleep(LOOK_AGAIN_AFTER);
        }
        let new = self.cluster.unused().context("a fault that needs a new node has one")?;
        self.cluster.start_node(new)?;
        if self.change(&["replace", &victim.to_string(), &self.member(new)], new)? {
            self.cluster.has_joined(new);
            self.leaves(victim)?;
        }
        Ok(())
    }

    fn says_it_is_lost(&self, id: usize) -> anyhow::Result<bool> {
        let status = self.cluster.status(id)?;
        let trouble = member(&status, id)["trouble"].as_str();
        Ok(trouble.is_some_and(|trouble| trouble.contains(LOST)))
    }
}

fn copy_directory(from: &Path, to: &Path) -> anyhow::Result<()> {
    let status = Command::new("cp").arg("-r").args([from, to]).status().context("cp")?;
    ensure!(status.success(), "cannot copy {} to {}", from.display(), to.display());
    Ok(())
}
