//! `oarlock bench`: how fast a cluster is from its clients' side, and whether it answers right.
//!
//! One thread serves many connections without waiting for any of them, so that the load costs little
//! of the machine it shares with what it measures. Every answer is checked (`checker.rs`). In the closed
//! loop each client asks again as soon as it is answered; in the open one requests come at a rate,
//! whether or not earlier ones are answered, and time counts from when each was to be sent.

mod checker;
mod connection;
mod driver;
mod etcd;
mod jute;
mod options;
mod plot;
mod protocol;
mod protocol_kind;
mod redis;
mod report;
mod results;
mod workload;
mod zookeeper;

use anyhow::{Context as _, ensure};

pub(crate) use self::options::Args;
use self::workload::Workload;
use super::shared::process::{open_files, output};

/// Runs the subcommand.
pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let plan = options::plan(args)?;
    let workload = Workload::new(args)?;
    open_files::make_room_for(plan.clients);
    let results = driver::run(&plan, workload)?;
    let files: [(_, fn(&_) -> String); 3] =
        [(&args.csv, report::csv), (&args.svg, plot::svg), (&args.pauses, report::pauses)];
    for (path, content) in files {
        if let Some(path) = path {
            let written = std::fs::write(path, content(&results));
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    let text = if args.json { report::json(&results) } else { report::text(&results) };
    output::write(text.as_bytes())?;
    ensure!(results.wrong.is_empty(), "{} answers are wrong", results.wrong.len());
    Ok(())
}
