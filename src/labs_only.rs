//! The program on other systems than Linux, where it has only `oarlock lab`.

use std::process::ExitCode;

use clap::Parser;
use oarlock_cli::exit::FAILED;
use oarlock_cli::output::remark;

/// The labs of Oarlock. The store and MapReduce need Linux.
#[derive(Parser)]
#[command(name = "oarlock", version)]
enum Command {
    #[cfg(feature = "lab")]
    Lab(oarlock_lab_cli::Args),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

pub(crate) fn main() -> ExitCode {
    let result = match Command::parse() {
        #[cfg(feature = "lab")]
        Command::Lab(args) => oarlock_lab_cli::run(&args),
        Command::Other(words) => Err(anyhow::anyhow!(
            "this system has only `oarlock lab`; run `oarlock {}` on Linux, for example in a virtual machine",
            words[0]
        )),
    };
    result.map_or_else(
        |error| {
            remark(format_args!("oarlock: {error:#}"));
            ExitCode::from(FAILED)
        },
        |()| ExitCode::SUCCESS,
    )
}
