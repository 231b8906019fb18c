//! A job as the program that begins it sees it: a coordinator, and workers in the same process.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use oarlock_rpc::Service;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{Identity, Secret, ServerOptions, TcpServer};
use serde::{Deserialize, Serialize};

use super::coordinator::{Coordinator, CoordinatorOptions};
use super::folder::Folder;
use super::json_lines::Intermediate;
use super::log::{JobLog, LogError};
use super::message::{Description, Inputs, Recipe};
use super::programs::Program;
use super::rules::{End, Plan};
use super::state::Progress;
use super::transfer::Links;
use super::worker;
use super::worker::coordinators::{Coordinators, WorkError};
use super::worker::tasks::Tasks;
use crate::engine::input::Split;

/// In this time, the coordinators that follow learn of the end: a heartbeat comes every 50 ms.
const HEARTBEATS: Duration = Duration::from_secs(1);

/// How a job is run.
#[derive(Clone, Debug)]
pub struct JobOptions {
    /// The files of the job, `mr-out-0` and so on at its end.
    pub folder: PathBuf,
    /// How many reduce tasks there are, and files of output. Default: 4.
    pub reduces: u32,
    /// The format of the files between map and reduce tasks. Default: binary.
    pub intermediate: Intermediate,
    /// How many tasks this process does at the same time; it may leave all to others. Default: one for each processor core.
    pub workers: usize,
    /// After this time another worker that has nothing else to do gets a task, too. Default: 10 s.
    pub deadline: Duration,
    /// So many failures of one task end the job. Default: 3.
    pub failures_max: u32,
    /// What all processes of the job have in common, if what they say is to be encrypted. Default: none.
    pub secret: Option<Secret>,
}

impl JobOptions {
    /// The usual options for a job in `folder`.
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

/// Why there is no output.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// The user's code failed too often, or files cannot be read or written.
    #[error("{task} failed: {reason}")]
    Failed {
        /// At this task.
        task: super::rules::TaskId,
        /// What it said the last time.
        reason: String,
    },
    /// The log has another job: other files, another number of tasks, or other commands.
    #[error(
        "another job has begun in {}, or at the other coordinators: they need the same command and the same files",
        folder.display()
    )]
    OtherJob {
        /// The folder.
        folder: PathBuf,
    },
    /// The coordinator has stopped, perhaps since its disk failed.
    #[error("the job's log has stopped: {reason}; the same job goes on from here")]
    Stopped {
        /// What it said.
        reason: String,
    },
    /// The job's log cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The system has no room for a file, a thread or a socket.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Where the output of a job is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// In these files, in the order of the reduce tasks.
    Here(Vec<PathBuf>),
    /// With the coordinator at this address.
    At(String),
}

/// A job that has begun, or goes on.
pub struct RunningJob {
    coordinator: Coordinator,
    description: Description,
    program: Arc<dyn Program>,
    fingerprint: u64,
    folder: Folder,
    identity: Identity,
    secret: Option<Secret>,
    server: Option<TcpServer>,
    workers: Option<JoinHandle<Result<End, WorkError>>>,
}

/// What makes one job another than the next.
#[derive(Serialize, Deserialize)]
struct Content {
    splits: Vec<Split>,
    reduces: u32,
    intermediate: Intermediate,
    recipe: Recipe,
}

impl Wire for Content {
    const MAX_BYTES: usize = usize::MAX;
}

impl RunningJob {
    /// Begins the job, or goes on with it if the log has a part of it. `recipe` is what other processes are told; `program` does
    /// the same here.
    pub fn start(
        log: JobLog,
        splits: Vec<Split>,
        recipe: Recipe,
        program: Arc<dyn Program>,
        options: &JobOptions,
    ) -> Result<Self, JobError> {
        let folder = Folder::new(&options.folder)?;
        let JobLog { node_id, cluster_id, coordinators, replicated, progress } = log;
        let (reduces, intermediate) = (options.reduces.max(1), options.intermediate);
        let content = Content { splits, reduces, intermediate, recipe };
        let bytes = codec::of_state(|| codec::encode(&content)).map_err(io::Error::other)?;
        let plan = Plan {
            maps: content.splits.len() as u32,
            reduces,
            deadline: options.deadline.as_millis() as u64,
            failures_max: options.failures_max.max(1),
            fingerprint: u64::from(crc32fast::hash(&bytes)),
        };
        let description = Description {
            cluster_id,
            node_id,
            coordinators,
            reduces,
            intermediate,
            recipe: content.recipe,
        };
        let own = description.coordinators.iter().find(|(id, _)| *id == node_id);
        let address = own.map(|(_, address)| address.clone());
        let coordinator = Coordinator::start(CoordinatorOptions {
            replicated,
            progress,
            plan: plan.clone(),
            inputs: Arc::new(Inputs::new(content.splits)),
            description: description.clone(),
            folder: folder.clone(),
            secret: options.secret.clone(),
        })?;
        let secret = options.secret.clone();
        let mut job = Self {
            identity: Identity { cluster_id, node_id },
            description: description.clone(),
            program: Arc::clone(&program),
            fingerprint: plan.fingerprint,
            coordinator,
            folder: folder.clone(),
            secret: secret.clone(),
            server: None,
            workers: None,
        };
        if options.workers > 0 {
            let service = job.coordinator.service();
            let coordinators = Coordinators::here(&description, service, secret.as_ref())?;
            let tasks = Arc::new(Tasks {
                program,
                coordinators,
                folder,
                is_job_folder: true,
                process: node_id,
                links: Links::new(secret),
                reduces,
                intermediate,
            });
            let workers = options.workers;
            let thread = thread::Builder::new().name("job-workers".to_owned());
            let run =
                move || worker::run(&tasks, &worker::machine_name(), address.as_deref(), workers);
            job.workers = Some(thread.spawn(run)?);
        }
        Ok(job)
    }

    /// Listens for workers on `address`, `host:port`, and returns where: with port 0, the system has chosen one.
    pub fn listen(&mut self, address: &str) -> io::Result<String> {
        let service = self.coordinator.service();
        let mut options = ServerOptions::new(self.identity)
            .serve_peers(Arc::clone(&service))
            .serve_clients(service);
        options.secret.clone_from(&self.secret);
        let server = TcpServer::bind(address, options)?;
        let port = server.local_addr().map_or(0, |address| address.port());
        self.server = Some(server);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(format!("{host}:{port}"))
    }

    /// Keeps a server for as long as workers need it: for programs that listen themselves.
    pub fn keep(&mut self, server: TcpServer) {
        self.server = Some(server);
    }

    /// What answers workers, for programs that listen themselves.
    pub fn service(&self) -> Arc<dyn Service> {
        self.coordinator.service()
    }

    /// The job's state.
    pub fn progress(&self) -> &Progress {
        self.coordinator.progress()
    }

    /// Waits until the job has ended, and returns where its output is.
    pub fn wait(mut self) -> Result<Output, JobError> {
        let fingerprint = self.fingerprint;
        let end = self.progress().wait_for(None, |job| {
            let is_other = job.plan().fingerprint != fingerprint;
            if is_other { Some(None) } else { job.end().cloned().map(Some) }
        });
        let end = match end {
            Some(Some(end)) => end,
            Some(None) => {
                return Err(JobError::OtherJob { folder: self.folder.path().to_owned() });
            }
            None => {
                let reason = self.progress().stopped().unwrap_or_default();
                return Err(JobError::Stopped { reason });
            }
        };
        self.program.stop();
        self.coordinator.dismiss_workers();
        if self.description.coordinators.len() > 1 {
            thread::sleep(HEARTBEATS);
        }
        self.server = None;
        match end {
            End::Done { by } if by == self.identity.node_id => {
                let reduces = 0..self.description.reduces;
                Ok(Output::Here(reduces.map(|reduce| self.folder.output(reduce)).collect()))
            }
            End::Done { by } => {
                let others = self.description.coordinators.iter();
                let address =
                    others.into_iter().find(|(id, _)| *id == by).map(|(_, at)| at.clone());
                Ok(Output::At(address.unwrap_or_default()))
            }
            End::Failed { task, reason } => Err(JobError::Failed { task, reason }),
        }
    }

    /// Ends what the workers of this process run. The job goes on where it is when it is started again.
    pub fn abandon(self) {
        // Before the commands end: that is no failure of theirs.
        drop(self.coordinator);
        self.program.stop();
    }
}
