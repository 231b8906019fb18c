//! `oarlock-overload`: a separate program that does the same as `oarlock-chaos overload`.

use std::path::PathBuf;

use clap::Parser as _;
use oarlock_chaos::{Overload, find_binary};

/// Run nodes under `ulimit -d`, overload them, kill them all, and check that they recover.
///
/// The exit code is 1 if a node exits unexpectedly or a value is lost. The nodes' logs and data are
/// then kept.
#[derive(clap::Parser)]
struct Args {
    #[command(flatten)]
    overload: Overload,
    /// The `oarlock` program [default: the one in the same directory as this program].
    #[arg(long, value_name = "FILE", global = true)]
    binary: Option<PathBuf>,
    /// A new directory for the nodes. They need disk space for up to three times their data.
    #[arg(long, default_value = "overload-data", value_name = "DIR", global = true)]
    dir: PathBuf,
}

fn main() -> anyhow::Result<()> {
    let Args { overload, binary, dir } = Args::parse();
    overload.run(&find_binary(binary)?, &dir)
}
