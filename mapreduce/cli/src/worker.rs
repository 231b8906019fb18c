//! `oarlock mr worker`: runs tasks of a job that another machine coordinates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use crossbeam_channel::{bounded, select};
use oarlock_cli::address::check_address;
use oarlock_cli::exit::NoAnswer;
use oarlock_cli::secret::read_secret;
use oarlock_cli::{open_files, output, signals};
use oarlock_mapreduce::engine::input::UnknownEncoding;
use oarlock_mapreduce::job::rules::End;
use oarlock_mapreduce::job::{
    CommandProgram, Commands, Files, Index, Program, Recipe, WorkError, WorkerOptions, work,
};
use oarlock_sync::threads::Thread;

use super::job::OPEN_FILES;
use super::temporary::TemporaryFolder;

/// Run tasks for a job that was started on another machine, until that job ends.
///
/// The job sends its commands and scripts, and the parts of the input that this machine lacks.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The --listen address of the job. If the job has several coordinators, any of theirs.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    #[arg(value_delimiter = ',', required = true)]
    join: Vec<String>,
    /// Run the commands that the job sends. Any program that listens at the --join address can then
    /// run anything on this machine, so use --secret-file or a private network.
    #[arg(long)]
    allow_commands: bool,
    /// How many tasks run at the same time [default: the number of processor cores].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    workers: Option<u16>,
    /// Where other workers fetch the files that this one writes
    /// [default: the address by which this machine reaches the job, any port].
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    listen: Option<String>,
    /// The folder for the job's files [default: the system's folder for temporary files].
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// A file whose first line is the job's secret.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Wait this many seconds for a coordinator that does not answer, as it may be restarted.
    #[arg(long, value_name = "S", default_value_t = 60)]
    patience: u32,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let stop_requests = signals::stop_requests().context("cannot install the signal handlers")?;
    open_files::make_room_for(OPEN_FILES);
    let folder = TemporaryFolder::new(args.folder.as_deref());
    let folder = folder.context("cannot create a folder for the job's files")?;

    let files = Files::Served { folder: folder.path().to_owned(), listen: args.listen.clone() };
    let mut options = WorkerOptions::new(String::new(), files);
    options.coordinators.clone_from(&args.join);
    options.secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    options.patience = Duration::from_secs(args.patience.into());
    options.workers = args.workers.map_or(options.workers, usize::from);

    // The workers run on another thread, so that this one can wait for a request to stop.
    let allows_commands = args.allow_commands;
    let commands_folder = folder.path().join("commands");
    let (sender, result) = bounded(1);
    Thread::optional("job-workers").spawn_detached(move || {
        let end = work(&options, |job| {
            let program = program_for(&job.recipe, allows_commands, &commands_folder)?;
            output::remark(format!(
                "joined the job; running up to {} tasks at a time",
                options.workers
            ));
            Ok(program)
        });
        // Fails if the program is stopping already.
        let _ = sender.send(end);
    })?;

    let end = select! {
        recv(result) -> end => end.context("the workers panicked; see the message above")?,
        recv(stop_requests) -> _ => bail!("stopped; other workers will run the remaining tasks"),
    };
    match end {
        Ok(End::Done { .. }) => {
            output::remark("the job is done");
            Ok(())
        }
        Ok(End::Failed { task, reason }) => bail!("the job has failed at {task}: {reason}"),
        Err(error @ WorkError::CoordinatorsGone { .. }) => Err(NoAnswer(error.to_string()).into()),
        Err(error) => Err(error.into()),
    }
}

/// Builds the map and reduce program that the job's `recipe` describes. If the job runs shell commands, the files that
/// are attached to the job are written to `folder`, which is also the commands' working directory.
fn program_for(
    recipe: &Recipe,
    allows_commands: bool,
    folder: &Path,
) -> Result<Arc<dyn Program>, WorkError> {
    let admit = |commands: &Commands| {
        if !allows_commands {
            return Err(WorkError::Refused(format!(
                "the job runs commands (`{}`): start this worker with --allow-commands if you trust \
                 the one who started the job",
                commands.map
            )));
        }
        Ok(std::fs::create_dir_all(folder)?)
    };

    match recipe {
        Recipe::Streaming(job) => {
            admit(&job.commands)?;
            Ok(Arc::new(CommandProgram::unpack_streaming(job.clone(), folder)?))
        }
        Recipe::Commands(commands) => {
            admit(commands)?;
            Ok(Arc::new(CommandProgram::unpack(commands.clone(), folder)?))
        }
        Recipe::Index { encoding, ignored, is_exact } => {
            let unknown = |error: UnknownEncoding| WorkError::Refused(error.to_string());
            Ok(Index::program(encoding.parse().map_err(unknown)?, ignored.clone(), *is_exact))
        }
        _ => Err(WorkError::Refused(
            "the job runs a custom program: start that program as the worker instead".to_owned(),
        )),
    }
}
