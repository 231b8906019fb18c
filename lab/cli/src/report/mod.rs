//! Results for graders and for programs: points by part, JSON and JUnit XML.

mod junit;
mod model;
mod points;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

pub(crate) use self::model::Report;
pub(crate) use self::points::Points;
use oarlock_cli::table::aligned;

/// The files that a report goes to.
#[derive(clap::Args)]
pub(crate) struct Files {
    /// Write the results into this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results into this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

impl Files {
    /// Checks the folders of the report files, so that a wrong path is reported before the tests
    /// run and not after.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        self.json.iter().chain(&self.junit).try_for_each(|file| check_folder_of(file, "results"))
    }

    pub(crate) fn write(&self, report: &Report) -> anyhow::Result<()> {
        if let Some(file) = &self.json {
            write(file, serde_json::to_string_pretty(report)? + "\n")?;
        }
        if let Some(file) = &self.junit {
            write(file, junit::junit(report))?;
        }
        Ok(())
    }
}

/// Checks that `file`, which is to hold `what`, can be made.
pub(crate) fn check_folder_of(file: &Path, what: &str) -> anyhow::Result<()> {
    ensure!(!file.is_dir(), "{} is a folder; name a file for the {what}", file.display());
    let folder = file.parent().unwrap_or(Path::new(""));
    let is_there = folder.as_os_str().is_empty() || folder.is_dir();
    ensure!(is_there, "there is no folder {} for the {what}", folder.display());
    Ok(())
}

fn write(file: &Path, text: String) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("{} cannot be written", file.display()))
}

/// A table of the points of each part, and their sum. Empty if no part has points.
pub(crate) fn points_table(report: &Report) -> String {
    if report.parts.is_empty() {
        return String::new();
    }

    let row = |part: &model::PartReport| {
        let passed = format!("{} of {}", part.passed, part.tests);
        [part.part.clone(), passed, format!("{} of {}", part.points, part.points_max)]
    };
    let rows: Vec<_> = report.parts.iter().map(row).collect();
    let table = aligned(["part", "tests passed", "points"], &rows);
    format!("\n{table}{} of {} points\n", report.points, report.points_max)
}
