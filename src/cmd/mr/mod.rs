//! `oarlock mr`: MapReduce jobs on this machine, and on others that help.
//!
//! - [`count`]: counts words and fields, on all processors.
//! - [`run`]: jobs of commands; [`index`]: the files that words are in; [`worker`]: helps with a job.
//! - [`job`]: the course of a job, from its input to its output; [`workspace`]: the folders of both; [`peers`]: a job with
//!   several coordinators.

mod count;
mod index;
mod inputs;
mod job;
mod peers;
mod run;
mod worker;
mod workspace;

use std::io::Write as _;

use clap::Subcommand;

use super::shared::progress::Stream;

/// Count words and fields of files, or run commands over them, on all processors and on other machines.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    Count(count::Args),
    Run(run::Args),
    Index(index::Args),
    Worker(worker::Args),
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    if !matches!(args.what, What::Count(_)) {
        start_logging();
    }
    match args.what {
        What::Count(args) => count::run(args),
        What::Run(args) => run::run(&args),
        What::Index(args) => index::run(&args),
        What::Worker(args) => worker::run(&args),
    }
}

/// What commands say on standard error comes as warnings. That connections of workers end is part of every job.
fn start_logging() {
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("error,JOB=warn"))
        .format(|out, record| writeln!(out, "{}{}", Stream::Stderr.erase_sequence(), record.args()))
        .init();
}
