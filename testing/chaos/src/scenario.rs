//! The one runner: it gives a scenario a new directory, and keeps the directory if the scenario fails.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

/// Something that happens to one cluster, from its start to the check of what its clients saw.
pub(crate) trait Scenario {
    /// What a run has to tell.
    type Report;

    /// What the message of a failure calls this run.
    fn name(&self) -> String;

    /// Starts the nodes with their files in the empty directory `dir`, and plays the scenario. The
    /// nodes are dead when this returns.
    fn play(&self, dir: &Path) -> anyhow::Result<Self::Report>;

    /// Whether the report tells of a failure. By default only an error does.
    fn has_failed(_report: &Self::Report) -> bool {
        false
    }
}

/// Plays `scenario` in the new directory `dir`, and removes the directory after a success.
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

/// The absolute path of the program under test: the `named` one, or `oarlock` beside this program.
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
