//! `oarlock mr index`: lists the files that each word is in.

use oarlock_mapreduce::engine::input::Encoding;
use oarlock_mapreduce::job::{Index, Recipe};

use super::inputs::ENCODING_HELP;
use super::job::{self, JobArgs, Work};

/// List the files that each word is in.
///
/// Writes a line for each word, sorted, with tabs between the word and its files. Words are those
/// that `oarlock mr count` counts.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  oarlock mr index notes/                       each word of the files in a folder
  oarlock mr index notes/ | grep -P '^oar\\t'    the files with one word")]
pub(crate) struct Args {
    #[command(flatten)]
    job: JobArgs,
    #[arg(long, value_name = "NAME", default_value = "auto", help = ENCODING_HELP)]
    encoding: Encoding,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let program = Index::program(args.encoding);
    // A single reduce task makes one output file, sorted as a whole.
    job::run(&args.job, Work { recipe: Recipe::Index, program, reduces: 1 })
}
