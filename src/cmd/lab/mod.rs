//! `oarlock lab`: for people who take or teach the labs. It runs the suites many times, keeps the logs of failed runs, and
//! shows their traces.
//!
//! - [`mod@run`]: the command line of `lab run`, and its course from the build to the exit code.
//! - [`binary`]: builds and finds the test binary, and asks it for its tests; [`choose`]: which of
//!   them are meant; [`course`]: what the course says of each.
//! - [`schedule`]: what runs next; [`pool`]: the threads that run it; [`job`]: one run, as a process;
//!   [`output`]: what that process printed.
//! - [`tally`]: what the runs add up to; [`summary`] and [`page`]: how it is told.
//! - [`mistakes`]: `lab mistakes`, which builds known mistakes into Raft; [`trace`]: `lab trace`, which shows a trace.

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
    what: What,
}

#[derive(Subcommand)]
enum What {
    Run(run::Args),
    Mistakes(mistakes::Args),
    Trace(trace::Args),
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    match &args.what {
        What::Run(args) => run::run(args),
        What::Mistakes(args) => mistakes::run(args),
        What::Trace(args) => trace::run(args),
    }
}
