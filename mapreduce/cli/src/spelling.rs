//! The options of `mr count` and `mr index` that say which spellings are the same key.

use oarlock_mapreduce::engine::spelling::Difference;

#[derive(clap::Args)]
pub(super) struct SpellingArgs {
    /// Convert keys to lower case
    #[arg(long, short)]
    ignore_case: bool,
    /// Give keys one Unicode form: composed accents, plain letters, quotes and blanks, and no
    /// invisible characters
    #[arg(long)]
    normalize: bool,
    /// Count keys exactly as written: keep the blanks in a table such as `1, Oslo`, and do not warn
    /// of similar spellings, blank lines or headers
    #[arg(long)]
    pub(super) exact: bool,
}

impl SpellingArgs {
    pub(super) fn ignored(&self) -> Vec<Difference> {
        let case = self.ignore_case.then_some(Difference::Case);
        let form = self.normalize.then_some(Difference::Form);
        case.into_iter().chain(form).collect()
    }
}
