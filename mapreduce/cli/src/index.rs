//! `oarlock mr index`: lists the files that each word is in.

use oarlock_mapreduce::engine::input::{self, Encoding, Planner};
use oarlock_mapreduce::job::{Index, Recipe};

use super::inputs::ENCODING_HELP;
use super::job::{self, Identity, JobArgs, Phase, PlannedJob, hash_splits};
use super::spelling::SpellingArgs;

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
    #[command(flatten)]
    spelling: SpellingArgs,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let encoding = args.encoding;
    let ignored = args.spelling.ignored();
    let is_exact = args.spelling.exact;
    job::run(&args.job, move |input, _| {
        input::check_text(&input.files, encoding)?;
        let splits = Planner::new(input.task_bytes()).decoding(encoding).plan(&input.files)?;
        let splits = input.spread(&splits, false);

        let identity = Identity {
            input: input.hash,
            splits: hash_splits(&splits),
            map: Phase::new(&("index", encoding.to_string(), &ignored), []),
            reduce: Phase::default(),
            shares_processes: false,
        };
        Ok(PlannedJob {
            splits,
            recipe: Recipe::Index {
                encoding: encoding.to_string(),
                ignored: ignored.clone(),
                is_exact,
            },
            program: Index::program(encoding, ignored, is_exact),
            // A single reduce task makes one output file, sorted as a whole.
            reduces: 1,
            identity: Some(identity),
            is_map_faulty: Box::new(|| false),
        })
    })
}
