//! Runs a scenario in a new directory, and keeps the directory if the scenario fails.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

/// A test of one cluster, from starting its nodes to checking what its clients observed.
pub(crate) trait Scenario {
    /// The result of a run.
    type Report;

    /// The name of this run in failure messages.
    fn name(&self) -> String;

    /// Starts the nodes with their files in the empty directory `dir`, and runs the scenario. The
    /// nodes have been stopped when this returns.
    fn play(&self, dir: &Path) -> anyhow::Result<Self::Report>;

    /// Whether `report` describes a failure. By default, a run fails only by returning an error.
    fn has_failed(_report: &Self::Report) -> bool {
        false
    }
}

/// Runs `scenario` in the new directory `dir`, and removes the directory after a success.
pub(crate) fn run<S: Scenario>(scenario: &S, dir: &Path) -> anyhow::Result<S::Report> {
    let shown = dir.display();
    ensure!(!dir.exists(), "{shown} exists; remove it, or name another --dir");
    fs::create_dir_all(dir).with_context(|| format!("cannot create {shown}"))?;

    let failure = || format!("{} FAILED; {shown} has the logs", scenario.name());
    let report = scenario.play(dir).with_context(failure)?;
    if !S::has_failed(&report) {
        fs::remove_dir_all(dir).with_context(|| format!("cannot remove {shown}"))?;
    }
    Ok(report)
}

/// The absolute path of the program under test: the `named` one, or `oarlock` in the same directory
/// as this program.
pub fn find_binary(named: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    let binary = match named {
        Some(binary) => binary,
        None => std::env::current_exe()?.with_file_name("oarlock"),
    };
    binary.canonicalize().with_context(|| {
        let path = binary.display();
        format!("{path}: build it (`cargo build --release`), or name it with --binary")
    })
}
