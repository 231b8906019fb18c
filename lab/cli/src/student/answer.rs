//! `oarlock lab answer`: writes the answer to a lab beside the student's own code.

use std::path::Path;

use anyhow::{Context as _, ensure};
use oarlock_cli::output;

use super::files;

/// Each module of the answers, and the parts that it solves.
const MODULES: [(&str, &[&str]); 9] = [
    ("mr", &["1"]),
    ("versioned", &["2"]),
    ("raft", &["2A", "2B", "2C", "2D"]),
    ("kv", &["3A", "3B"]),
    ("shardctrler", &["4A"]),
    ("shardkv", &["4B"]),
    ("shardgrp", &["5A", "5B", "5C"]),
    ("rsm", &["6A", "6C"]),
    ("rsmkv", &["6B"]),
];

/// The module that the answers to the sharding labs depend on. Those answers are the modules whose
/// names begin with `shard`.
const SHARED: &str = "rsm";

/// Write the answer to a lab into the folder `answers` of your crate.
///
/// An answer covers a whole folder of `src`: the answer to 2A also solves 2B, 2C and 2D. Your own
/// code stays as it is, and the tests keep running on your code.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A part of the lab, such as 2A.
    part: String,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let part = args.part.to_ascii_uppercase();
    let found = MODULES.iter().find(|(_, parts)| parts.contains(&part.as_str()));
    let (module, parts) = found.with_context(|| {
        let all = MODULES.map(|(_, parts)| parts.join(", ")).join(", ");
        format!("there is no answer to {:?}; name one of {all}", args.part)
    })?;
    let root =
        files::current_crate().context("run this in a crate that `oarlock lab new` wrote")?;

    let folder = format!("answers/{module}");
    ensure!(
        root.join(&folder).symlink_metadata().is_err(),
        "{folder} exists, and nothing was written; move it away to get a fresh copy"
    );
    write(&root, &folder)?;

    output::say(format_args!(
        "The answer to {} is in {folder}. To build on it, put your own code aside:\n\n    \
         mv src/{module} my-{module} && cp -r {folder} src/{module}",
        parts.join(", ")
    ))?;

    let shared = format!("answers/{SHARED}");
    if module.starts_with("shard") && root.join(&shared).symlink_metadata().is_err() {
        write(&root, &shared)?;
        output::say(format_args!(
            "\nThe answers to shards build on {shared}, so take that too:\n\n    \
             mv src/{SHARED} my-{SHARED} && cp -r {shared} src/{SHARED}"
        ))?;
    }
    Ok(())
}

/// Writes the answer files of `folder` into the student's crate at `root`.
fn write(root: &Path, folder: &str) -> anyhow::Result<()> {
    files::write(&root.join(folder), files::below(folder))
}
