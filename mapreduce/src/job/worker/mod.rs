//! Workers: threads that ask a coordinator for tasks, and run them until the job has ended.
//!
//! - `coordinators` finds the leading coordinator and sends it the requests.
//! - `tasks` makes one attempt at a task.

mod coordinators;
mod tasks;

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use oarlock_rpc::Service;
use oarlock_rpc::tcp::{Identity, Secret, ServerOptions, TcpServer};
use oarlock_sync::threads::Thread;

use super::budget::TaskBudget;
use super::folder::Folder;
use super::message::{Description, Inputs, Report, TaskReply, TaskRequest};
use super::programs::Program;
use super::rules::{End, WorkerId};
use super::transfer::{Fetcher, FileService};
use coordinators::Coordinators;
pub use coordinators::WorkError;
use tasks::TaskRunner;

/// Set in the random id of a worker process, so that it differs from the small ids of coordinators.
const WORKER_PROCESS_BIT: u64 = 1 << 63;

/// How the workers of a process find their job, and where they write.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// The addresses of the job's coordinators. One is enough: it names the others.
    pub coordinators: Vec<String>,
    /// The secret that all processes of the job share, to encrypt their messages. Default: none.
    pub secret: Option<Secret>,
    /// The number of tasks that run at the same time. Default: one for each processor core.
    pub workers: usize,
    /// The workers give up when no coordinator has answered for this long. Default: 10 s.
    pub patience: Duration,
    /// Where the tasks write their files.
    pub files: Files,
}

/// Where the tasks of a process write their files, and how other processes get them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Files {
    /// In the job's own folder, which this process shares with the coordinator.
    Shared(PathBuf),
    /// In a folder of this process, which serves the files over TCP.
    Served {
        /// The folder.
        folder: PathBuf,
        /// The `host:port` at which other processes can reach this one. With `None`, the host is the local address of
        /// this machine's route to the coordinator, and the port is any free one.
        listen: Option<String>,
    },
}

impl WorkerOptions {
    /// The default options for the job whose coordinator listens at `coordinator`.
    pub fn new(coordinator: impl Into<String>, files: Files) -> Self {
        Self {
            coordinators: vec![coordinator.into()],
            secret: None,
            workers: thread::available_parallelism().map_or(1, usize::from),
            patience: Duration::from_secs(10),
            files,
        }
    }
}

/// Joins a job, runs its tasks until it has ended, and returns how it ended.
///
/// `choose` gets the job's description, and returns the program that the tasks are to run.
pub fn work(
    options: &WorkerOptions,
    choose: impl FnOnce(&Description) -> Result<Arc<dyn Program>, WorkError>,
) -> Result<End, WorkError> {
    let process = WORKER_PROCESS_BIT | RandomState::new().build_hasher().finish();
    let secret = options.secret.as_ref();
    let (coordinators, description) =
        Coordinators::join(&options.coordinators, process, secret, options.patience)?;
    let program = choose(&description)?;

    let (Files::Shared(folder) | Files::Served { folder, .. }) = &options.files;
    let folder = Folder::new(folder)?;
    let (_server, address) = match &options.files {
        Files::Shared(_) => None,
        Files::Served { listen, .. } => {
            let listen = listen.clone().map_or_else(|| own_address(&options.coordinators), Ok)?;
            let identity = Identity { cluster_id: description.cluster_id, node_id: process };
            Some(serve_files(&folder, &listen, identity, secret)?)
        }
    }
    .unzip();

    let runner = TaskRunner {
        program,
        coordinators,
        fetcher: Fetcher::new(options.secret.clone()),
        folder,
        is_job_folder: address.is_none(),
        process,
        reduces: description.reduces,
        intermediate: description.intermediate,
        sends_summaries: description.recipe.has_summaries(),
    };
    WorkerPool { runner, address }.run(options.workers)
}

/// The worker threads of one process.
pub(super) struct WorkerPool {
    runner: TaskRunner,
    /// The address at which this process serves its files, if it does.
    address: Option<String>,
}

impl WorkerPool {
    /// The workers in a coordinator's own process. They call its `service` directly, and write
    /// into the job's folder.
    pub(super) fn for_coordinator(
        description: &Description,
        service: Arc<dyn Service>,
        program: Arc<dyn Program>,
        folder: Folder,
        secret: Option<&Secret>,
    ) -> io::Result<Self> {
        let runner = TaskRunner {
            program,
            coordinators: Coordinators::local(description, service, secret)?,
            fetcher: Fetcher::new(secret.cloned()),
            folder,
            is_job_folder: true,
            process: description.node_id,
            reduces: description.reduces,
            intermediate: description.intermediate,
            sends_summaries: description.recipe.has_summaries(),
        };
        let address = description.address_of(description.node_id).map(str::to_owned);
        Ok(Self { runner, address })
    }

    /// Starts `count` worker threads, or as many as the memory and the system allow, and waits
    /// until all of them have ended.
    pub(super) fn run(self, count: usize) -> Result<End, WorkError> {
        let (fitting, budget) = TaskBudget::for_workers(count);
        if fitting < count {
            log::warn!(target: "JOB", "only {fitting} of {count} workers run: not enough memory");
        }

        let pool = Arc::new(self);
        let mut threads = Vec::new();
        for slot in 0..fitting as u32 {
            let pool = Arc::clone(&pool);
            let thread = Thread::optional(format!("job-worker-{slot}"));
            match thread.spawn(move || pool.run_worker(slot, budget)) {
                Ok(thread) => threads.push(thread),
                Err(error) if threads.is_empty() => return Err(error.into()),
                Err(error) => {
                    log::warn!(target: "JOB", "only {slot} of {count} workers run: {error}");
                    break;
                }
            }
        }

        let panicked = || io::Error::other("a worker panicked; see the message above").into();
        let ends =
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err(panicked())));
        ends.reduce(Result::and).expect("there is at least one worker")
    }

    /// The body of one worker thread. Each request carries the report on the previous task.
    fn run_worker(&self, slot: u32, budget: TaskBudget) -> Result<End, WorkError> {
        let mut request = TaskRequest {
            worker: WorkerId { process: self.runner.process, slot },
            name: host_name(),
            address: self.address.clone(),
            report: None,
        };
        loop {
            request.report = match self.runner.coordinators.ask(&request)? {
                TaskReply::Work(assignment) => {
                    let result = self.runner.run(&assignment, budget);
                    Some(Report { task: assignment.task, attempt: assignment.attempt, result })
                }
                TaskReply::Leave(end) => {
                    // Other threads of this process may still be running redundant attempts.
                    self.runner.program.stop();
                    return Ok(end);
                }
                TaskReply::Wait | TaskReply::NotLeader(_) => None,
            };
        }
    }
}

/// Serves the files of `folder` at `listen`. Returns the server and its address.
fn serve_files(
    folder: &Folder,
    listen: &str,
    identity: Identity,
    secret: Option<&Secret>,
) -> io::Result<(TcpServer, String)> {
    let service = FileService::start(folder, Arc::new(Inputs::default()))?;
    let mut options = ServerOptions::new(identity).serve_clients(Arc::new(service));
    options.secret = secret.cloned();

    let server = TcpServer::bind(listen, options)?;
    let address = bound_address(listen, &server);
    Ok((server, address))
}

/// Returns `requested` with its port replaced by the one that `server` actually listens on. They differ if the
/// requested port was 0, which lets the system choose.
pub(super) fn bound_address(requested: &str, server: &TcpServer) -> String {
    let host = requested.rsplit_once(':').map_or(requested, |(host, _)| host);
    let port = server.local_addr().map_or(0, |address| address.port());
    format!("{host}:{port}")
}

/// The address from which this machine reaches a coordinator, with port 0. Other workers are
/// likely to reach this machine at the same address.
fn own_address(coordinators: &[String]) -> io::Result<String> {
    let mut last_error = io::Error::other("there is no coordinator");
    for coordinator in coordinators {
        match source_ip_towards(coordinator) {
            Ok(ip) => return Ok(SocketAddr::new(ip, 0).to_string()),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn source_ip_towards(coordinator: &str) -> io::Result<IpAddr> {
    let target = coordinator.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };

    // Connecting a UDP socket sends nothing. It only makes the system choose a source address.
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip())
}

/// The name of this machine, for messages and the timeline.
fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}
