//! Workers: threads that ask for tasks and do them until the job has ended.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use oarlock_rpc::tcp::{Identity, Secret, ServerOptions, TcpServer};

pub(super) mod coordinators;
pub(super) mod tasks;
use super::folder::Folder;
use super::message::{Answer, Ask, Description, Inputs, Report};
use super::programs::Program;
use super::rules::{End, WorkerId};
use super::transfer::{FileService, Links};
use coordinators::Coordinators;
pub use coordinators::WorkError;
use tasks::Tasks;

/// How the workers of a process find the job, and where they write.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// Where coordinators listen; one is enough.
    pub coordinators: Vec<String>,
    /// What all processes of the job have in common, if what they say is to be encrypted. Default: none.
    pub secret: Option<Secret>,
    /// How many tasks are done at the same time. Default: one for each processor core.
    pub workers: usize,
    /// How long no coordinator may answer before the workers give up. Default: 10 s.
    pub patience: Duration,
    /// Where the files are written, and how others get them.
    pub files: Files,
}

/// Where the files of a process are written, and how others get them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Files {
    /// In the job's folder, on the machine of the coordinator.
    Shared(PathBuf),
    /// In a folder of this process, which serves them.
    Served {
        /// The folder.
        folder: PathBuf,
        /// `host:port`, as the others reach this machine. `None`: the address by which this machine reaches the coordinator, with
        /// any port.
        listen: Option<String>,
    },
}

impl WorkerOptions {
    /// Workers for the job whose coordinator listens at `coordinator`.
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

/// Does tasks until the job has ended, and returns how. `choose` gives the program for what the job asks for.
pub fn work(
    options: &WorkerOptions,
    choose: impl FnOnce(&Description) -> Result<Arc<dyn Program>, WorkError>,
) -> Result<End, WorkError> {
    // The numbers of coordinators are small.
    let process = 1 << 63 | random();
    let secret = options.secret.as_ref();
    let (coordinators, description) =
        Coordinators::connect(&options.coordinators, process, secret, options.patience)?;
    let program = choose(&description)?;
    let (folder, server) = match &options.files {
        Files::Shared(folder) => (Folder::new(folder)?, None),
        Files::Served { folder, listen } => {
            let folder = Folder::new(folder)?;
            let listen = match listen {
                Some(listen) => listen.clone(),
                None => own_address(&options.coordinators)?,
            };
            let service = FileService::start(&folder, Arc::new(Inputs::default()))?;
            let identity = Identity { cluster_id: description.cluster_id, node_id: process };
            let mut serving = ServerOptions::new(identity).serve_clients(Arc::new(service));
            serving.secret = secret.cloned();
            let server = TcpServer::bind(&*listen, serving)?;
            (folder, Some((server, listen)))
        }
    };
    let address = server.as_ref().map(|(server, listen)| {
        let port = server.local_addr().map_or(0, |address| address.port());
        let host = listen.rsplit_once(':').map_or(&**listen, |(host, _)| host);
        format!("{host}:{port}")
    });
    let links = Links::new(options.secret.clone());
    let (reduces, intermediate) = (description.reduces, description.intermediate);
    let is_job_folder = address.is_none();
    let tasks = Tasks {
        program,
        coordinators,
        folder,
        is_job_folder,
        process,
        links,
        reduces,
        intermediate,
    };
    run(&Arc::new(tasks), &machine_name(), address.as_deref(), options.workers)
}

/// The workers of a process: threads that end with the job.
pub(super) fn run(
    tasks: &Arc<Tasks>,
    name: &str,
    address: Option<&str>,
    workers: usize,
) -> Result<End, WorkError> {
    let mut threads = Vec::new();
    for slot in 0..workers.max(1) as u32 {
        let (tasks, name) = (Arc::clone(tasks), name.to_owned());
        let address = address.map(str::to_owned);
        let thread = thread::Builder::new().name(format!("job-worker-{slot}"));
        threads.push(thread.spawn(move || work_in_slot(&tasks, slot, name, address))?);
    }
    let ended = threads.into_iter().map(|thread| {
        thread.join().unwrap_or_else(|_| {
            Err(WorkError::Io(io::Error::other("a worker ended by a panic, as it says above")))
        })
    });
    ended.reduce(Result::and).expect("there is a worker")
}

fn work_in_slot(
    tasks: &Tasks,
    slot: u32,
    name: String,
    address: Option<String>,
) -> Result<End, WorkError> {
    let worker = WorkerId { process: tasks.process, slot };
    let mut ask = Ask { worker, name, address, report: None };
    loop {
        let answer = tasks.coordinators.ask(&ask)?;
        ask.report = match answer {
            Answer::Work(assignment) => {
                let ended = tasks.work(&assignment);
                Some(Report { task: assignment.task, attempt: assignment.attempt, ended })
            }
            Answer::Leave(end) => {
                // Other workers of this process may still be at a task that another was quicker at.
                tasks.program.stop();
                return Ok(end);
            }
            Answer::Wait | Answer::NotLeader(_) => None,
        };
    }
}

/// The address by which this machine reaches a coordinator: others are likely to reach it by the same. The system chooses the
/// port.
fn own_address(coordinators: &[String]) -> io::Result<String> {
    let mut failed = io::Error::other("there is no coordinator");
    for coordinator in coordinators {
        match address_towards(coordinator) {
            Ok(ip) => return Ok(SocketAddr::new(ip, 0).to_string()),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

fn address_towards(coordinator: &str) -> io::Result<IpAddr> {
    let to = coordinator.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Nothing is sent: the system looks up by which of its addresses it would be.
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

/// This machine, as people know it.
pub(super) fn machine_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}

fn random() -> u64 {
    use std::hash::{BuildHasher as _, Hasher as _, RandomState};
    RandomState::new().build_hasher().finish()
}
