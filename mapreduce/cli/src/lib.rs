//! `oarlock mr`: MapReduce jobs on this machine, and on others that help.
//!
//! - `count`, `run`, `index` and `worker` are the subcommands.
//! - `job` runs a job of `run` or `index`, from its input to its output.
//! - `inputs` lists and checks the files.
//! - `temporary` creates folders that are removed even if the program is killed.
//! - `spelling` has the options that `count` and `index` share.
//!
//! Only the program `oarlock` uses this crate, and any release may change its names.

#![doc(hidden)]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod count;
mod index;
mod inputs;
mod job;
mod run;
mod spelling;
mod temporary;
mod worker;

use std::io::Write as _;

use clap::Subcommand;
use oarlock_cli::progress::Stream;

/// Count words and fields of files, or run commands over them, on all processors and on other machines.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    subcommand: MrCommand,
}

#[derive(Subcommand)]
enum MrCommand {
    Count(count::Args),
    Run(run::Args),
    Index(index::Args),
    Worker(worker::Args),
}

pub fn run(args: Args) -> anyhow::Result<()> {
    if !matches!(args.subcommand, MrCommand::Count(_)) {
        oarlock_mapreduce::job::make_room()?;
        start_logging();
    }
    match args.subcommand {
        MrCommand::Count(args) => count::run(args),
        MrCommand::Run(args) => run::run(&args),
        MrCommand::Index(args) => index::run(&args),
        MrCommand::Worker(args) => worker::run(&args),
    }
}

/// Sets up logging. Warnings are shown only for the log target `JOB`, which includes the messages of the job's
/// commands. Other warnings are hidden, because they would report disconnecting workers, which is normal in every job.
fn start_logging() {
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("error,JOB=warn"))
        .format(|out, record| writeln!(out, "{}{}", Stream::Stderr.erase_sequence(), record.args()))
        .init();
}
