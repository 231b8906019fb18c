//! `oarlock lab`: tools for people who take or teach the labs. It writes a student's crate, runs
//! the suites many times, draws runs and grades submissions.
//!
//! - `student` has `lab new`, `answer`, `show` and `grade`.
//! - `run` is `lab run`, from the command line to the exit code.
//! - `binary` builds the test binary and lists its tests, and `choose` selects among them.
//! - `schedule` orders the runs, `pool` has the threads for them, `job` runs one test as a
//!   process, and `output` parses that process's output.
//! - `tally` adds the runs up. `summary` prints the result, and `page` writes it as Markdown
//!   beside the figures in `course`. `report` gives points, and writes JSON and JUnit XML.
//! - `mistakes` is `lab mistakes`, which plants known bugs in Raft. `trace` is `lab trace`.
//!
//! Only the program `oarlock` uses this crate, and any release may change its names.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod binary;
mod choose;
mod course;
mod job;
mod mistakes;
mod output;
mod page;
mod pool;
mod report;
mod run;
mod schedule;
mod seeds;
mod stats;
mod student;
mod summary;
mod tally;
mod trace;

use clap::Subcommand;

/// Do the labs in a crate of your own: run the suites, draw a run, grade a submission.
#[derive(clap::Args)]
#[doc(hidden)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    New(student::new::Args),
    Run(run::Args),
    Show(student::show::Args),
    Answer(student::answer::Args),
    Grade(student::grade::Args),
    Mistakes(mistakes::Args),
    Trace(trace::Args),
}

#[doc(hidden)]
pub fn run(args: &Args) -> anyhow::Result<()> {
    match &args.action {
        Action::New(args) => student::new::run(args),
        Action::Run(args) => run::run(args),
        Action::Show(args) => student::show::run(args),
        Action::Answer(args) => student::answer::run(args),
        Action::Grade(args) => student::grade::run(args),
        Action::Mistakes(args) => mistakes::run(args),
        Action::Trace(args) => trace::run(args),
    }
}
