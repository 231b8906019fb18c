//! `oarlock lab show`: runs a test in virtual time, and keeps the HTML page of that run.

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::output;
use oarlock_cli::signals::stop_requests;

use super::{build_crate, files};
use crate::binary::{self, Built};
use crate::choose::{Test, choose};
use crate::job::{Case, RunSettings, Verdict};
use crate::pool::{Ended, run_all};
use crate::schedule::Schedule;
use crate::seeds::one_seed;

/// The tests that show an election, Figure 8 and a snapshot.
const LECTURES: [&str; 3] = ["re_election_2a", "figure_8_staged_2c", "snapshot_over_conflict_2d"];
const LIMIT: Duration = Duration::from_secs(180);

/// Draw a run of a test as an HTML page, whether it passes or fails.
///
/// The page has a lane for each peer, the messages and the partitions, and all logs side by side.
/// It is one file, and needs no network. Without `--answer` or `--lectures`, run this in a crate
/// that `oarlock lab new` wrote.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  oarlock lab show rejoin_2b --seed 7            your Raft, in the run of seed 7
  oarlock lab show rejoin_2b --seed 7 --answer   a correct Raft in the same test
  oarlock lab show --lectures                    an election, Figure 8 and a snapshot")]
pub(crate) struct Args {
    /// The tests to draw, named as for `lab run`.
    #[arg(required_unless_present = "lectures", value_name = "PART|TEST")]
    patterns: Vec<String>,
    /// The seed of the run.
    #[arg(long, default_value = "1", value_name = "S", value_parser = one_seed)]
    seed: u64,
    /// Run the answer instead of your code. The page does not show the answer's source.
    #[arg(long)]
    answer: bool,
    /// Draw an election, Figure 8 of the paper and a snapshot, as the answer runs them.
    #[arg(long, conflicts_with = "patterns")]
    lectures: bool,
    /// The folder for the pages.
    #[arg(long, default_value = "lab-logs", value_name = "DIR")]
    logs: PathBuf,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let stop_requests = stop_requests()?;
    let scratch = tempfile::tempdir().context("cannot create a temporary folder")?;
    let (binary, logs) = if args.answer || args.lectures {
        // Use a separate folder, so that the answer's HTML page does not overwrite the page of the
        // student's run with the same seed.
        (build_answer(&args.logs, scratch.path())?, args.logs.join("answer"))
    } else {
        let advice = "run this in a crate that `oarlock lab new` wrote, or add --answer";
        files::current_crate().context(advice)?;
        (binary::build(false)?.binary, args.logs.clone())
    };

    let patterns = if args.lectures { &LECTURES.map(str::to_owned)[..] } else { &args.patterns };
    let tests = choose(&binary::tests(&binary)?, patterns)?;
    if let Some(test) = tests.iter().find(|test| test.is_mapreduce()) {
        bail!("{} runs in processes and in real time, so it has no page", test.short());
    }

    fs::create_dir_all(&logs).with_context(|| format!("{} cannot be created", logs.display()))?;
    let mut settings = RunSettings::for_student(binary, logs, LIMIT);
    settings.variables.push(("OARLOCK_PAGE", "always".to_owned()));
    settings.first_seed = Some(args.seed);

    let cases: Vec<_> = tests.into_iter().map(Case::in_memory).collect();
    let schedule = Schedule::new(vec![Duration::ZERO; cases.len()], 1);
    let mut results = Vec::new();
    let ended =
        run_all(&settings, &cases, &schedule, NonZeroUsize::MIN, &stop_requests, |next, run| {
            results.push(describe(
                &cases[next.case].test,
                &run.verdict,
                run.output.page.as_deref(),
            ));
        })?;

    results.into_iter().rev().try_for_each(|result| anyhow::Ok(output::say(result?)?))?;
    ensure!(ended == Ended::Done, "interrupted");
    Ok(())
}

/// Builds the suites on the answers, and puts the test binary into `scratch`.
fn build_answer(logs: &Path, scratch: &Path) -> anyhow::Result<PathBuf> {
    output::remark("building the answer");
    match build_crate::build(logs, scratch, |folder| files::write(folder, files::below("answers")))?
    {
        Built::Binary(binary) => Ok(binary),
        Built::CompileErrors(messages) => bail!("the answer does not compile:\n{messages}"),
    }
}

/// The verdict of a run and the path of its page, or the reason why it has no page.
fn describe(test: &Test, verdict: &Verdict, page: Option<&Path>) -> anyhow::Result<String> {
    let name = test.short();
    match (verdict, page) {
        (Verdict::Passed, Some(page)) => Ok(format!("{name} passed\n  {}", page.display())),
        (Verdict::Failed { why, .. }, Some(page)) => {
            Ok(format!("{name} failed: {why}\n  {}", page.display()))
        }
        (Verdict::Passed, None) => bail!("{name} passed, but wrote no page"),
        (Verdict::Failed { why, log }, None) => {
            bail!("{name} ended before it wrote a page: {why}; see {}", log.display())
        }
    }
}
