//! `oarlock mr worker`: helps with a job of another machine.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail};
use crossbeam_channel::{bounded, select};
use oarlock_mapreduce::job::rules::End;
use oarlock_mapreduce::job::{
    CommandProgram, Description, Files, Index, Program, Recipe, WorkError, WorkerOptions, program,
    work,
};

use crate::cmd::shared::member::check_address;
use crate::cmd::shared::process::exit::NoAnswer;
use crate::cmd::shared::process::{open_files, output, signals};
use crate::cmd::shared::secret::read_secret;

/// Help with a job that runs on another machine, until it has ended. The job brings its commands along, and this machine fetches
/// what it needs of the input.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The --listen address of the job. Of a job with several coordinators, any of them.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, value_delimiter = ',', required = true)]
    join: Vec<String>,
    /// Run the commands that the job brings along. A program that listens at the address above can then run anything here: use
    /// --secret-file, or a network of your own.
    #[arg(long)]
    allow_commands: bool,
    /// How many tasks run at the same time [default: the number of processor cores].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    workers: Option<u16>,
    /// Where other workers fetch the files that are written here [default: the address by which this machine reaches the job, any port].
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    listen: Option<String>,
    /// Where there is room for the files of the job [default: the system's folder for temporary files].
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// A file whose first line is the secret of the job.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Wait so many seconds for a coordinator that does not answer: it may be started again.
    #[arg(long, value_name = "S", default_value_t = 60)]
    patience: u32,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let requests = signals::stop_requests().context("cannot listen for signals")?;
    open_files::make_room_for(256);
    let mut temporary = tempfile::Builder::new();
    temporary.prefix("oarlock-mr-");
    let folder = match &args.folder {
        Some(folder) => temporary.tempdir_in(folder),
        None => temporary.tempdir(),
    };
    let folder = folder.context("there is no room for the files of the job")?;
    let files = Files::Served { folder: folder.path().to_owned(), listen: args.listen.clone() };
    let mut options = WorkerOptions::new(String::new(), files);
    options.coordinators.clone_from(&args.join);
    options.secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    options.patience = Duration::from_secs(args.patience.into());
    if let Some(workers) = args.workers {
        options.workers = workers.into();
    }
    let (ended, end) = bounded(1);
    let (allows, commands) = (args.allow_commands, folder.path().join("commands"));
    thread::Builder::new().name("job-workers".to_owned()).spawn(move || {
        let choose = |job: &Description| {
            output::remark(format!("helps with {} tasks at a time", options.workers));
            choose(job, allows, commands)
        };
        // Fails if the program is stopping already.
        let _ = ended.send(work(&options, choose));
    })?;
    let end = select! {
        recv(end) -> end => end.context("the workers panicked, as it says above")?,
        recv(requests) -> _ => bail!("stopped; other workers do the rest"),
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

/// The program for what the job asks for.
fn choose(
    job: &Description,
    allows_commands: bool,
    folder: PathBuf,
) -> Result<Arc<dyn Program>, WorkError> {
    match &job.recipe {
        Recipe::Index => Ok(program(Index)),
        Recipe::Commands(commands) if allows_commands => {
            std::fs::create_dir_all(&folder)?;
            Ok(Arc::new(CommandProgram::unpack(commands.clone(), folder)?))
        }
        Recipe::Commands(commands) => Err(WorkError::Refused(format!(
            "the job runs commands (`{}`): start this worker with --allow-commands if you trust the one who started the job",
            commands.map
        ))),
        _ => Err(WorkError::Refused(
            "the job runs a program of its own: start that as a worker".to_owned(),
        )),
    }
}
