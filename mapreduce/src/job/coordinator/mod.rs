//! The coordinator of a job: its threads, and the service that workers call.
//!
//! A job may have several coordinators, which replicate its state. Only the leader hands out tasks.
//!
//! - `service` receives the workers' calls.
//! - `scheduler` commits their reports to the log, and replies.
//! - `workers` tracks the connected workers and their open requests.
//! - `collect` gathers the output at the end.

mod collect;
mod scheduler;
mod service;
mod workers;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, bounded, unbounded};
use oarlock_raft::{Leadership, Replicated};
use oarlock_rpc::tcp::{EndOptions, Secret, TcpEnd};
use oarlock_rpc::{End as _, Router, Service};
use oarlock_sync::threads::{Thread, ThreadSupervisor};

use super::folder::Folder;
use super::message::{AWAIT_END, Description, Inputs};
use super::rules::Plan;
use super::state::JobState;
use super::transfer::{Fetcher, FileService};
use collect::Collector;
use scheduler::{Notice, Scheduler, Setup};
use service::JobService;

/// A coordinator stops if its job has begun and has had no leader for this long.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);

/// The maximum time for which a coordinator waits until the other coordinators know that the job has ended. They
/// normally learn it from the leader's next heartbeat, within 50 ms.
const PEERS_LEARN_END_MAX: Duration = Duration::from_secs(1);

/// A coordinator of a job. Dropping it ends its threads; the job's state stays in the log.
pub(super) struct Coordinator {
    scheduler: Sender<Notice>,
    service: Arc<dyn Service>,
    state: JobState,
    replicated: Replicated<JobState>,
    threads: Vec<Thread>,
}

/// Everything that a coordinator is started with.
pub(super) struct CoordinatorOptions<'a> {
    /// This coordinator's Raft peer, which applies the log to `state`.
    pub(super) replicated: Replicated<JobState>,
    pub(super) state: JobState,
    /// The job to begin, unless the log holds one already.
    pub(super) plan: Plan,
    /// The input of the map tasks.
    pub(super) inputs: Arc<Inputs>,
    /// The description that workers get. It holds this coordinator's id.
    pub(super) description: &'a Description,
    /// The folder in which the output is collected.
    pub(super) folder: Folder,
    /// The secret for fetching output from other processes.
    pub(super) secret: Option<Secret>,
}

impl Coordinator {
    /// Starts the coordinator's threads. Workers reach it through [`service`](Self::service).
    pub(super) fn start(options: CoordinatorOptions<'_>) -> io::Result<Self> {
        let CoordinatorOptions { replicated, state, plan, inputs, description, folder, secret } =
            options;
        let node_id = description.node_id;
        let has_peers = description.has_several_coordinators();
        let (notices, inbox) = unbounded();

        let supervisor = replicated.raft().thread_supervisor().clone();
        state.stop_on_loss(&supervisor);
        let _entered = supervisor.enter();

        let files = FileService::start(&folder, Arc::clone(&inputs))?;
        let job = JobService::new(notices.clone(), description)?;
        let service = Router::new().with("Job", Arc::new(job)).with("Files", Arc::new(files));

        // From here on an early return drops the coordinator, which ends the threads started so far.
        let mut coordinator = Self {
            scheduler: notices.clone(),
            service: Arc::new(service),
            state: state.clone(),
            replicated: replicated.clone(),
            threads: Vec::new(),
        };

        let scheduler = Scheduler::new(Setup {
            node_id,
            has_peers,
            replicated: replicated.clone(),
            state: state.clone(),
            plan,
            inputs,
            collector: Arc::new(Collector { folder, fetcher: Fetcher::new(secret), node_id }),
            notices: notices.clone(),
        });
        coordinator.spawn("job-coordinator", move || scheduler.run(&inbox))?;

        let leadership = replicated.leadership();
        coordinator.spawn("job-leadership", move || forward_leadership(leadership, &notices))?;
        if has_peers {
            coordinator.spawn("job-peers", move || stop_when_leaderless(&replicated, &state))?;
        }
        Ok(coordinator)
    }

    fn spawn(&mut self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = Thread::needed(name).spawn(body)?;
        self.threads.push(thread);
        Ok(())
    }

    /// The service that workers call: the methods `Job.…` and `Files.…`.
    pub(super) fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.service)
    }

    /// The supervisor that stops this coordinator if one of its required threads is lost.
    pub(super) fn thread_supervisor(&self) -> &ThreadSupervisor {
        self.replicated.raft().thread_supervisor()
    }

    pub(super) fn state(&self) -> &JobState {
        &self.state
    }

    /// Waits, for a limited time, until the connected workers know that the job has ended.
    pub(super) fn dismiss_workers(&self) {
        let (done, wait) = bounded(0);
        if self.scheduler.send(Notice::Dismiss(done)).is_ok() {
            // Returns when the scheduler drops the sender.
            let _ = wait.recv();
        }
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        // Every thread ends once it sees that the log has stopped. The notice wakes the scheduler.
        self.replicated.kill();
        let _ = self.scheduler.send(Notice::Leads(false));
        self.threads.clear();
    }
}

/// Waits until each of the other coordinators knows that the job has ended, or is unreachable.
///
/// If the leader exited immediately, a follower might never learn that the last log entry, which ends the job, was
/// committed.
pub(super) fn await_end_at_peers(description: &Description, secret: Option<&Secret>) {
    let deadline = Instant::now() + PEERS_LEARN_END_MAX;
    let connect = |(_, address): &(u64, String)| {
        let mut options = EndOptions::client(address);
        options.secret = secret.cloned();
        TcpEnd::connect(options).ok()
    };
    let peers: Vec<_> = description.other_coordinators().filter_map(connect).collect();

    let calls: Vec<_> = peers.iter().map(|peer| peer.call(AWAIT_END, Vec::new())).collect();
    for call in calls {
        let _ = call.wait_until(deadline);
    }
}

/// Notifies the scheduler whenever this coordinator gains or loses leadership.
fn forward_leadership(leadership: Leadership, scheduler: &Sender<Notice>) {
    for term in leadership {
        let _ = scheduler.send(Notice::Leads(term.is_some()));
    }
    // The log has stopped. Wake the scheduler, so that it notices.
    let _ = scheduler.send(Notice::Leads(false));
}

/// Stops this coordinator if the job has begun and has had no leader for `LEADERLESS_MAX`, as
/// happens when a majority of the coordinators is gone.
fn stop_when_leaderless(replicated: &Replicated<JobState>, state: &JobState) {
    let is_running = || replicated.raft().stopped().is_none();
    let deadline = || Instant::now() + LEADERLESS_MAX;

    while is_running() {
        let (term, leader) = replicated.wait_for_leader((0, None), deadline());
        // Before the job has begun, the other coordinators may just not have been started yet.
        if is_running() && leader.is_none() && state.has_begun() {
            let reason = "the other coordinators are unreachable; the job may have finished there";
            return state.stop(reason.to_owned());
        }
        replicated.wait_for_leader((term, leader), deadline());
    }
}
