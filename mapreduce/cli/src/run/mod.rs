//! `oarlock mr run`: a job of shell commands, as Hadoop Streaming runs them.
//!
//! - `split` decides which lines one process of the map command reads.
//! - `numbered` recognises a stopped job whose identity is stored as a single number.

mod numbered;
mod split;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use oarlock_cli::output;
use oarlock_mapreduce::engine::input::{self, Split};
use oarlock_mapreduce::job::{
    CommandProgram, Commands, Failure, FieldRange, KeyFormat, Recipe, Streaming, Variable,
    files_used_by, surroundings_of,
};
use split::SplitMode;

use super::inputs;
use super::job::{self, Identity, JobArgs, JobInput, Phase, PlannedJob, StoppedJob, hash_splits};

/// The maximum total size of the scripts and other files that are sent to remote workers. They all have to fit into one
/// message.
const ATTACHED_BYTES_MAX: usize = 48 << 20;

/// Run a map and a reduce command over files.
///
/// Each command reads lines and writes lines, `key TAB value`. The reduce command gets the lines of
/// the map command sorted by key. A command is the path of a program, or anything that a shell
/// accepts. It must give the same result each time, because a task may run twice.
///
/// A command that fails three times on the same input ends the job, and is shown with the line at
/// which it fails. A pipeline fails if any of its stages does; a `grep` that finds no match does
/// not fail. Lines `reporter:counter:GROUP,NAME,AMOUNT` on standard error are summed.
///
/// An archive or another binary file goes to one process of the map command, with a warning.
#[derive(Clone, clap::Args)]
#[command(after_help = "\
Examples:
  oarlock mr run --map ./map.py --reduce ./reduce.py logs/ --output counts
  oarlock mr run --map \"grep -o 'status=[0-9]*'\" --reduce 'uniq -c' access.log.gz
  oarlock mr run --map ./map.py --reduce ./reduce.py logs/ --listen 10.0.0.1:7400
                         … and on other machines:  oarlock mr worker --join 10.0.0.1:7400 --allow-commands")]
pub(crate) struct Args {
    /// The command that reads the lines of the input on standard input.
    #[arg(long, value_name = "CMD")]
    map: String,
    /// The command that reads the lines of the map command, sorted. All lines with one key go to the
    /// same process. Without this option, those lines are the output.
    #[arg(long, value_name = "CMD")]
    reduce: Option<String>,
    /// A command that reads the sorted lines of one map task and pre-aggregates them (a
    /// combiner). The reduce command can often be used for this.
    #[arg(long, value_name = "CMD")]
    combine: Option<String>,
    /// The number of reduce processes, and of output files. With 0 nothing is sorted: the lines of
    /// the map command are the output, in the order of the input.
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=256))]
    reducers: u32,
    /// The character between the fields of the map command's lines [default: a tab].
    #[arg(long, value_name = "CHAR", value_parser = parse_separator)]
    key_separator: Option<u8>,
    /// The key of a line is its first N fields.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    key_fields: u32,
    /// Choose a line's reducer by these fields and not by its key. FIELDS is as in `sort -k`: `1,2`
    /// is the first two fields. May be given several times.
    #[arg(long, value_name = "FIELDS", allow_hyphen_values = true)]
    partition_key: Vec<FieldRange>,
    /// Sort a reducer's lines by these fields before their key. FIELDS is as in `sort -k`: `2,2nr`
    /// is the second field, numeric and reversed. May be given several times.
    #[arg(long, value_name = "FIELDS", allow_hyphen_values = true)]
    sort_key: Vec<FieldRange>,
    /// How the input is divided among the processes of the map command.
    #[arg(long, value_name = "HOW", value_enum, default_value_t = SplitMode::Auto)]
    split: SplitMode,
    /// Give the map command compressed files as they are stored, as `xz -dc` or `md5sum` needs them.
    #[arg(long)]
    no_decompress: bool,
    /// A file that the commands read. Workers on other machines get it, and a stopped job does not
    /// resume once it has changed. Files that a command names need no --file.
    #[arg(long = "file", value_name = "FILE")]
    extra_files: Vec<PathBuf>,
    /// An environment variable that the commands get, also on other machines. Without a value, its
    /// value on this machine is used. May be given several times.
    #[arg(long = "env", value_name = "NAME[=VALUE]", value_parser = parse_variable)]
    environment: Vec<(String, String)>,
    #[command(flatten)]
    job: JobArgs,
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').map_or((text, None), |(name, it)| (name, Some(it)));
    if name.is_empty() {
        return Err("expected NAME or NAME=VALUE".to_owned());
    }
    let own_value = || std::env::var(name).map_err(|error| format!("{error}; give {name}=VALUE"));
    Ok((name.to_owned(), value.map_or_else(own_value, |value| Ok(value.to_owned()))?))
}

fn parse_separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"\\t" => Ok(b'\t'),
        &[byte] if byte != b'\n' => Ok(byte),
        _ => Err("expected one ASCII character, or \\t"),
    }
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let here = std::env::current_dir().context("cannot determine the current directory")?;
    args.check(&here)?;
    if args.reduce.is_some() && !args.keys().sorts_groups_together() {
        output::remark(format!(
            "--sort-key does not begin with the fields of the key, so a reducer may not get the lines \
             of one key together; if it needs that, give --sort-key 1,{} first",
            args.key_fields
        ));
    }

    let owned_args = args.clone();
    job::run(&args.job, move |input, stopped| {
        let stored_input = owned_args.no_decompress.then(|| input.without_decompression());
        let input = stored_input.as_ref().unwrap_or(input);
        let binary_files = inputs::check_for_commands(&input.files)?;

        match owned_args.resume_numbered(input, stopped, &here)? {
            Some(planned) => Ok(planned),
            None => owned_args.plan(input, &binary_files, &here),
        }
    })
}

impl Args {
    fn commands(&self) -> Commands {
        Commands {
            map: self.map.clone(),
            reduce: self.reduce.clone(),
            combine: self.combine.clone(),
            files: Vec::new(),
        }
    }

    fn keys(&self) -> KeyFormat {
        let mut keys = KeyFormat::default();
        keys.separator = self.key_separator.unwrap_or(keys.separator);
        keys.key_fields = self.key_fields;
        keys.partition_by.clone_from(&self.partition_key);
        keys.sort_by.clone_from(&self.sort_key);
        keys
    }

    /// Checks everything that can be checked without the input.
    fn check(&self, here: &Path) -> anyhow::Result<()> {
        let sorts =
            self.reduce.is_some() || self.combine.is_some() || self.keys() != KeyFormat::default();
        ensure!(
            self.reducers > 0 || !sorts,
            "with --reducers 0 nothing is sorted or reduced: leave out --reduce, --combine and the \
             options for keys"
        );
        for path in &self.extra_files {
            File::open(path).with_context(|| path.display().to_string())?;
        }

        let checked = self.commands().check(here, self.job.has_local_workers());
        checked.map_err(|Failure(reason)| anyhow!(reason))
    }

    fn plan(
        &self,
        input: &JobInput,
        binary_files: &BTreeSet<PathBuf>,
        here: &Path,
    ) -> anyhow::Result<PlannedJob> {
        let (map_files, reduce_files) = self.files_of_phases(here);
        let surroundings = |command: &String| {
            let given = self.environment.iter().cloned();
            let given = given.map(|(name, value)| (format!("${name}"), value.into_bytes()));
            surroundings_of(command, here).into_iter().chain(given)
        };
        let map_settings = (&self.map, &self.combine, self.reducers, self.keys(), self.split);
        // Include `--no-decompress` in the hash only if it is given. The stored hashes of stopped jobs have no field
        // for its absence.
        let map = if self.no_decompress {
            Phase::new(&(map_settings, "no-decompress"), map_files)
        } else {
            Phase::new(&map_settings, map_files)
        };
        let map =
            map.with_surroundings(self.combine.iter().chain([&self.map]).flat_map(surroundings));
        let reduce = Phase::new(&self.reduce, reduce_files)
            .with_surroundings(self.reduce.iter().flat_map(surroundings));

        let shares_processes = match self.split {
            _ if !binary_files.is_empty() => false,
            SplitMode::Lines => true,
            SplitMode::Auto => split::may_share_processes(input, &self.commands(), here),
            SplitMode::Files | SplitMode::Header => false,
        };
        let splits = split::plan(input, binary_files, self.split, &self.commands(), here)?;
        let splits = input.spread(&splits, !shares_processes);

        let mut streaming = Streaming::new(self.commands());
        streaming.keys = self.keys();
        streaming.is_map_only = self.reducers == 0;
        streaming.shares_processes = shares_processes;
        streaming.environment.clone_from(&self.environment);
        if self.split == SplitMode::Header {
            streaming.headers = split::headers(&splits)?;
        }

        let program = CommandProgram::streaming(streaming.clone(), here);
        if self.job.accepts_remote_workers() {
            streaming.variables = self.variables_for_remote_workers(&streaming, here);
            streaming.commands = self.commands_for_remote_workers(here)?;
        }
        let identity = Identity {
            input: input.hash,
            splits: hash_splits(&splits),
            map,
            reduce,
            shares_processes,
        };
        Ok(self.planned(splits, Recipe::Streaming(streaming), program, Some(identity)))
    }

    /// If the `stopped` job is a [numbered] one with the same arguments, plans it exactly as it was planned when it
    /// began, so that it can resume. Otherwise returns `None`.
    ///
    /// The plan must use [`Recipe::Commands`], because the finished map tasks have written their records in that
    /// recipe's format.
    fn resume_numbered(
        &self,
        input: &JobInput,
        stopped: &StoppedJob,
        here: &Path,
    ) -> anyhow::Result<Option<PlannedJob>> {
        let &StoppedJob::Numbered(number) = stopped else { return Ok(None) };
        if self.keys() != KeyFormat::default()
            || self.split != SplitMode::Auto
            || self.no_decompress
            || !self.environment.is_empty()
        {
            return Ok(None);
        }
        let recognised =
            numbered::recognise(number, self.commands(), &self.extra_files, self.reducers, input);
        let Some(commands) = recognised else { return Ok(None) };

        let splits = input::plan(&input.files, input.task_bytes())?;
        let program = CommandProgram::new(self.commands(), here);
        Ok(Some(self.planned(splits, Recipe::Commands(commands), program, None)))
    }

    fn planned(
        &self,
        splits: Vec<Split>,
        recipe: Recipe,
        program: CommandProgram,
        identity: Option<Identity>,
    ) -> PlannedJob {
        let program = Arc::new(program);
        let commands = Arc::clone(&program);
        let is_map_faulty = Box::new(move || commands.is_map_faulty());
        // Without reducers, one reduce task joins the outputs of the map tasks.
        let reduces = self.reducers.max(1);
        PlannedJob { splits, recipe, program, reduces, identity, is_map_faulty }
    }

    /// Returns the files that the map phase depends on, and those that the reduce phase depends on.
    ///
    /// A file given with `--file` is added to both sets, because any command might read it. The exception is a file
    /// that is found to be used by the reduce command, but not by the map or combine command. It belongs only to the
    /// reduce phase.
    fn files_of_phases(&self, here: &Path) -> (BTreeSet<PathBuf>, BTreeSet<PathBuf>) {
        let used_by = |command: &String| files_used_by(command, here);
        let mut map: BTreeSet<_> =
            self.combine.iter().chain([&self.map]).flat_map(used_by).collect();
        let mut reduce: BTreeSet<_> = self.reduce.iter().flat_map(used_by).collect();

        for path in &self.extra_files {
            let path: PathBuf =
                path.components().filter(|part| *part != Component::CurDir).collect();
            if reduce.insert(path.clone()) {
                map.insert(path);
            }
        }
        (map, reduce)
    }

    /// The environment variables that the commands use. A worker on another machine compares them with its own
    /// environment.
    fn variables_for_remote_workers(&self, streaming: &Streaming, here: &Path) -> Vec<Variable> {
        let variables = streaming.used_variables(here);
        if !self.job.has_peers() {
            return variables;
        }

        // All coordinators must produce an identical job description, so it must not depend on one machine's
        // environment. Skip the comparison, and warn the user instead.
        for Variable { name, .. } in
            variables.iter().filter(|it| std::env::var_os(&it.name).is_some())
        {
            output::remark(format!(
                "each machine runs the commands with its own value of ${name}; with --env {name} \
                 at each coordinator, all must have the same"
            ));
        }
        Vec::new()
    }

    /// The commands with the files that workers on other machines need.
    fn commands_for_remote_workers(&self, here: &Path) -> anyhow::Result<Commands> {
        let commands = self.commands().attach_files(here, &self.extra_files)?;
        let bytes: usize = commands.files.iter().map(|file| file.bytes.len()).sum();
        ensure!(
            bytes <= ATTACHED_BYTES_MAX,
            "the files of the commands have {} MB, and at most {} MB can be sent to other workers: \
             install them there under /opt or /usr, and name them by their absolute paths",
            bytes >> 20,
            ATTACHED_BYTES_MAX >> 20
        );
        Ok(commands)
    }
}
