//! `oarlock bench`: a load generator that measures a cluster from the clients' side, and checks
//! every answer (`checker.rs`).
//!
//! One thread drives all connections with epoll, so that the load generator takes little processor
//! time from nodes on the same machine.
//!
//! In a *closed loop*, each client sends its next request when the last is answered. In an *open
//! loop*, requests are due at a fixed rate whether or not earlier ones are answered, and latency
//! counts from the time at which a request was due.
//!
//! Only the program `oarlock` uses this crate, and any release may change its names.

#![doc(hidden)]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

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

pub use self::options::Args;
use self::workload::Workload;
use oarlock_cli::{open_files, output};

/// Runs the subcommand.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let config = options::config(args)?;
    let workload = Workload::new(args)?;
    open_files::make_room_for(config.clients);
    let results = driver::run(&config, workload)?;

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
