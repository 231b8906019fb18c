//! The handle through which a program runs a job: a coordinator, and workers in the same process.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use oarlock_rpc::Service;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{Identity, Secret, ServerOptions, TcpServer};
use oarlock_sync::threads::Thread;
use serde::{Deserialize, Serialize};

use super::coordinator::{Coordinator, CoordinatorOptions, await_end_at_peers};
use super::folder::Folder;
use super::json_lines::Intermediate;
use super::log::{JobLog, LogError};
use super::message::{Description, Inputs, Recipe};
use super::programs::Program;
use super::rules::{End, Plan, TaskId};
use super::state::{Command, JobState};
use super::worker::{WorkError, WorkerPool, bound_address};
use crate::engine::input::Split;

/// How a job is run.
#[derive(Clone, Debug)]
pub struct JobOptions {
    /// The folder for the job's files. In the end it holds the output: `mr-out-0`, `mr-out-1` and
    /// so on.
    pub folder: PathBuf,
    /// The number of reduce tasks, and of output files. Default: 4.
    pub reduces: u32,
    /// The format of the files between map and reduce tasks. Default: binary.
    pub intermediate: Intermediate,
    /// The number of tasks that this process runs at the same time; 0 leaves all tasks to other
    /// processes. Default: one for each processor core.
    pub workers: usize,
    /// Once a task has run for this long, an idle worker starts a backup attempt. Default: 10 s.
    pub deadline: Duration,
    /// The job fails when one task has failed this often. Default: 3.
    pub failures_max: u32,
    /// The secret that all processes of the job share, to encrypt their messages. Default: none.
    pub secret: Option<Secret>,
}

impl JobOptions {
    /// The default options for a job in `folder`.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: folder.into(),
            reduces: 4,
            intermediate: Intermediate::default(),
            workers: thread::available_parallelism().map_or(1, usize::from),
            deadline: Duration::from_secs(10),
            failures_max: 3,
            secret: None,
        }
    }
}

/// Why a job has no output.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// The user's code has failed too often, or files cannot be read or written.
    #[error("{task} failed: {reason}")]
    Failed {
        /// The task that failed.
        task: TaskId,
        /// The reason for its last failure.
        reason: String,
    },
    /// The log holds a job with other files, other commands, or another number of tasks.
    #[error(
        "another job has begun in {}, or at the other coordinators: they need the same command and the same files",
        folder.display()
    )]
    OtherJob {
        /// The job's folder.
        folder: PathBuf,
    },
    /// The coordinator has stopped, for example because its disk has failed.
    #[error("the job's log has stopped: {reason}; run the same job again to resume it")]
    Stopped {
        /// Why the coordinator has stopped.
        reason: String,
    },
    /// The job's log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An I/O error: for example, a file, a thread or a socket could not be created.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Where the output of a job is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// In these files, in the order of the reduce tasks.
    Here(Vec<PathBuf>),
    /// At the coordinator with this address.
    At(String),
}

/// Which finished tasks [`RunningJob::restart`] reuses from the job in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reuse {
    /// The map tasks. The reduce tasks run again.
    MapTasks,
    /// The map tasks, and also the reduce tasks if the recipe is unchanged.
    AllTasks,
}

/// A job that has been started or resumed.
pub struct RunningJob {
    coordinator: Coordinator,
    description: Description,
    program: Arc<dyn Program>,
    /// The fingerprint (a checksum of input and program) of the job that the caller asked to run. It is compared with
    /// the one in the log, which may belong to a different job.
    fingerprint: u64,
    folder: Folder,
    secret: Option<Secret>,
    server: Option<TcpServer>,
}

/// The fields that identify a job. Their checksum is the job's fingerprint.
#[derive(Serialize, Deserialize)]
struct Definition {
    splits: Vec<Split>,
    reduces: u32,
    intermediate: Intermediate,
    recipe: Recipe,
}

impl Wire for Definition {
    const MAX_BYTES: usize = usize::MAX;
}

impl Definition {
    fn new(splits: Vec<Split>, recipe: Recipe, options: &JobOptions) -> Self {
        Self { splits, reduces: options.reduces.max(1), intermediate: options.intermediate, recipe }
    }

    fn plan(&self, options: &JobOptions) -> io::Result<Plan> {
        let encoded = codec::of_state(|| codec::encode(self)).map_err(io::Error::other)?;
        Ok(Plan {
            maps: self.splits.len() as u32,
            reduces: self.reduces,
            deadline: options.deadline.as_millis() as u64,
            failures_max: options.failures_max.max(1),
            fingerprint: u64::from(crc32fast::hash(&encoded)),
        })
    }
}

impl RunningJob {
    /// Begins the job, or resumes it if `log` holds an earlier part of it.
    ///
    /// The workers of this process run `program`. Workers that join get `recipe`, which must
    /// describe the same program.
    pub fn start(
        log: JobLog,
        splits: Vec<Split>,
        recipe: Recipe,
        program: Arc<dyn Program>,
        options: &JobOptions,
    ) -> Result<Self, JobError> {
        let definition = Definition::new(splits, recipe, options);
        let plan = definition.plan(options)?;
        Self::launch(log, definition, plan, program, options)
    }

    /// Like [`start`](Self::start), but can also continue a job that has failed, or whose reducer has been changed.
    /// `log` must belong to a job with a [single coordinator](JobLog::alone).
    ///
    /// The caller must ensure that the tasks selected by `reuse` would give the same results again.
    pub fn restart(
        log: JobLog,
        splits: Vec<Split>,
        recipe: Recipe,
        program: Arc<dyn Program>,
        options: &JobOptions,
        reuse: Reuse,
    ) -> Result<Self, JobError> {
        assert!(log.coordinators.len() <= 1, "a job of {:?} cannot restart", log.coordinators);
        let definition = Definition::new(splits, recipe, options);
        let plan = definition.plan(options)?;

        // Commit the restart before starting the coordinator, which would otherwise see the old, already ended job.
        // That needs a leader, so first wait for the leadership notification that arrives when this peer has elected
        // itself.
        log.replicated.leadership().next();
        let restart =
            Command::Restart { plan: plan.clone(), keeps_reduces: reuse == Reuse::AllTasks };
        let submitted = log.replicated.submit(&restart);
        submitted.map_err(|error| JobError::Stopped { reason: error.to_string() })?;

        Self::launch(log, definition, plan, program, options)
    }

    /// Starts the coordinator and the workers of this process.
    fn launch(
        log: JobLog,
        definition: Definition,
        plan: Plan,
        program: Arc<dyn Program>,
        options: &JobOptions,
    ) -> Result<Self, JobError> {
        let folder = Folder::new(&options.folder)?;
        let fingerprint = plan.fingerprint;

        let description = Description {
            cluster_id: log.cluster_id,
            node_id: log.node_id,
            coordinators: log.coordinators,
            reduces: definition.reduces,
            intermediate: definition.intermediate,
            recipe: definition.recipe,
        };
        let coordinator = Coordinator::start(CoordinatorOptions {
            replicated: log.replicated,
            state: log.progress,
            plan,
            inputs: Arc::new(Inputs::new(definition.splits)),
            description: &description,
            folder: folder.clone(),
            secret: options.secret.clone(),
        })?;

        let secret = options.secret.clone();
        let job =
            Self { coordinator, description, program, fingerprint, folder, secret, server: None };
        if options.workers > 0 {
            job.start_workers(options.workers)?;
        }
        Ok(job)
    }

    /// Starts the workers of this process. They end by themselves when the job does.
    fn start_workers(&self, count: usize) -> io::Result<()> {
        let _entered = self.coordinator.thread_supervisor().enter();
        let pool = WorkerPool::for_coordinator(
            &self.description,
            self.service(),
            Arc::clone(&self.program),
            self.folder.clone(),
            self.secret.as_ref(),
        )?;

        let state = self.progress().clone();
        let run = move || {
            // Without workers the job would wait for ever.
            if let Err(WorkError::Io(error)) = pool.run(count) {
                state.stop(format!("its workers cannot run: {error}"));
            }
        };
        Thread::needed("job-workers").spawn_detached(run)
    }

    /// Listens for workers at `address`, which is `host:port`. Returns the address with the actual
    /// port, which the system chooses if the requested port is 0.
    pub fn listen(&mut self, address: &str) -> io::Result<String> {
        let Description { cluster_id, node_id, .. } = self.description;
        let mut options = ServerOptions::new(Identity { cluster_id, node_id })
            .serve_peers(self.service())
            .serve_clients(self.service());
        options.secret.clone_from(&self.secret);

        let _entered = self.coordinator.thread_supervisor().enter();
        let server = TcpServer::bind(address, options)?;
        let address = bound_address(address, &server);
        self.keep(server);
        Ok(address)
    }

    /// Takes ownership of `server`, and keeps it open until the workers no longer need it. This is for programs that
    /// run their own server for [`service`](Self::service).
    pub fn keep(&mut self, server: TcpServer) {
        self.server = Some(server);
    }

    /// The service that workers call. For programs that run their own server.
    pub fn service(&self) -> Arc<dyn Service> {
        self.coordinator.service()
    }

    /// The job's state.
    pub fn progress(&self) -> &JobState {
        self.coordinator.state()
    }

    /// Waits until the job has ended, and returns where its output is.
    pub fn wait(mut self) -> Result<Output, JobError> {
        let end = self.wait_for_end()?;

        self.program.stop();
        self.coordinator.dismiss_workers();
        await_end_at_peers(&self.description, self.secret.as_ref());
        self.server = None;

        match end {
            End::Done { by } if by == self.description.node_id => {
                let reduces = 0..self.description.reduces;
                Ok(Output::Here(reduces.map(|reduce| self.folder.output(reduce)).collect()))
            }
            End::Done { by } => {
                Ok(Output::At(self.description.address_of(by).unwrap_or_default().to_owned()))
            }
            End::Failed { task, reason } => Err(JobError::Failed { task, reason }),
        }
    }

    fn wait_for_end(&self) -> Result<End, JobError> {
        let state = self.progress();
        let end = state.wait_for(None, |job| {
            if job.plan().fingerprint == self.fingerprint {
                job.end().cloned().map(Ok)
            } else {
                Some(Err(JobError::OtherJob { folder: self.folder.path().to_owned() }))
            }
        });
        end.unwrap_or_else(|| {
            Err(JobError::Stopped { reason: state.stopped().unwrap_or_default() })
        })
    }

    /// Stops the coordinator and the tasks of this process. Starting the job again resumes it.
    pub fn abandon(self) {
        // The coordinator stops first, so that it does not count the killed tasks as failures.
        drop(self.coordinator);
        self.program.stop();
    }
}
