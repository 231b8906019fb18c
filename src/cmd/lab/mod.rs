//! `oarlock lab`: tools for people who take or teach the labs. It runs the suites many times, keeps
//! the logs of failed runs, and shows their traces.
//!
//! - [`mod@run`] is `lab run`, from the command line to the exit code.
//! - [`binary`] builds the test binary and lists its tests, and [`choose`] selects among them.
//! - [`schedule`] orders the runs, [`pool`] has the threads for them, [`job`] runs one test as a
//!   process, and [`output`] parses that process's output.
//! - [`tally`] adds the runs up. [`summary`] prints the result, and [`page`] writes it as Markdown
//!   beside the figures in [`course`].
//! - [`mistakes`] is `lab mistakes`, which plants known bugs in Raft. [`trace`] is `lab trace`.

mod binary;
mod choose;
mod course;
mod job;
mod mistakes;
mod output;
mod page;
mod pool;
mod run;
mod schedule;
mod stats;
mod summary;
mod tally;
mod trace;

use clap::Subcommand;

/// Run the lab suites many times, and read the traces of their peers.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    Run(run::Args),
    Mistakes(mistakes::Args),
    Trace(trace::Args),
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    match &args.action {
        Action::Run(args) => run::run(args),
        Action::Mistakes(args) => mistakes::run(args),
        Action::Trace(args) => trace::run(args),
    }
}
