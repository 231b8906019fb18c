//! The coordinator's main thread. It commits the workers' reports and requests to the job's Raft log as events.
//! Applying the log runs the state machine in `rules`, which decides which worker gets which task. This thread then
//! sends those decisions to the workers.
//!
//! Events are batched: all events that arrive while one log entry is being committed go into the next entry.
//!
//! Workers use long polling. If there is no task for a worker, its request is *parked*: the reply is delayed until a
//! task can start. After `PARKED_MAX` without a task, the worker is told to ask again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crossbeam_channel::{Receiver, Sender};
use oarlock_raft::{Replicated, SubmitError};
use oarlock_rpc::Completion;
use oarlock_sync::threads::Thread;

use super::collect::Collector;
use super::workers::{OpenRequest, Workers};
use crate::job::message::{
    Assignment, AttemptResult, Inputs, MapOutput, Report, TaskInput, TaskReply, TaskRequest,
};
use crate::job::rules::{Event, Job, Millis, Order, Plan, Task, TaskId};
use crate::job::state::{AttemptTotals, Command, JobState};
use crate::job::summary::TaskSummary;

/// The delay before a log entry that Raft has rejected is submitted again. For example, a leader rejects entries while
/// it is bootstrapping its cluster.
const RETRY_AFTER: Duration = Duration::from_millis(10);

/// A message to the scheduler's thread.
pub(super) enum Notice {
    /// A worker asks for a task.
    Request(TaskRequest, Completion),
    /// The process with this id has disconnected.
    Disconnected(u64),
    /// This coordinator has become the leader, or has ceased to be.
    Leads(bool),
    /// The collector has finished, with this event as its result.
    Collected(Event),
    /// Another coordinator asks to be notified, through this reply, once this coordinator knows that the job has ended.
    AwaitEnd(Completion),
    /// The program is about to exit, and waits on this channel. The scheduler drops the sender once the workers have
    /// been told that the job has ended.
    Dismiss(Sender<()>),
}

/// The parts of a scheduler that never change.
pub(super) struct Setup {
    pub(super) node_id: u64,
    pub(super) has_peers: bool,
    pub(super) replicated: Replicated<JobState>,
    pub(super) state: JobState,
    /// Submitted if the log holds no job yet.
    pub(super) plan: Plan,
    pub(super) inputs: Arc<Inputs>,
    pub(super) collector: Arc<Collector>,
    /// The scheduler's own channel, for the collector's result.
    pub(super) notices: Sender<Notice>,
}

pub(super) struct Scheduler {
    setup: Setup,
    workers: Workers,
    is_leader: bool,
    is_collecting: bool,
    /// When to try again, if the log has refused the last entry.
    retry_at: Option<Instant>,
    /// Whether the user has been warned that the log refuses entries.
    has_warned: bool,
    /// The open [`Notice::AwaitEnd`] calls of other coordinators.
    awaiting_end: Vec<Completion>,
    /// The warnings of tasks that have been logged.
    task_warnings: BTreeSet<String>,
}

/// The events of the next log entry.
#[derive(Default)]
struct Batch {
    events: Vec<Event>,
    /// The task requests that will be answered once the entry is applied. Each comes with the index of its
    /// [`Event::Asks`] in `events`, which is also the index of the resulting order.
    requests: Vec<(usize, OpenRequest)>,
    /// The record counts and counters of the attempts that `events` report as done.
    totals: Vec<AttemptTotals>,
}

impl Batch {
    fn add_request(&mut self, request: OpenRequest) {
        let index = self.events.len();
        self.events.push(Event::Asks(request.worker));
        self.requests.push((index, request));
    }

    fn into_requests(self) -> Vec<OpenRequest> {
        self.requests.into_iter().map(|(_, request)| request).collect()
    }
}

impl Scheduler {
    pub(super) fn new(setup: Setup) -> Self {
        Self {
            setup,
            workers: Workers::default(),
            is_leader: false,
            is_collecting: false,
            retry_at: None,
            has_warned: false,
            awaiting_end: Vec::new(),
            task_warnings: BTreeSet::new(),
        }
    }

    /// The body of the thread. It returns when the log has stopped.
    pub(super) fn run(mut self, notices: &Receiver<Notice>) {
        if !self.setup.has_peers {
            // A single coordinator is about to elect itself, so wait for that. Requests stay in the channel meanwhile.
            self.is_leader = self.setup.replicated.leadership().next().flatten().is_some();
        }

        loop {
            if let Some(reason) = self.setup.replicated.raft().stopped() {
                return self.setup.state.stop(reason.to_string());
            }

            let first = match self.next_deadline() {
                Some(deadline) => notices.recv_deadline(deadline).ok(),
                None => notices.recv().ok(),
            };
            let mut batch = Batch::default();
            for notice in first.into_iter().chain(notices.try_iter()) {
                self.receive(notice, &mut batch);
            }
            self.schedule(batch);

            let state = &self.setup.state;
            self.workers.expire(Instant::now(), |worker| state.holds(|job| job.is_busy(worker)));
        }
    }

    /// The time at which the thread must wake even if no notice arrives.
    fn next_deadline(&self) -> Option<Instant> {
        let now = Instant::now();
        let could_start_backup = self.is_leader && self.workers.has_parked();
        let backup_due = self.setup.state.look(|job| job.and_then(Job::next_due));
        let backup_due = backup_due
            .filter(|_| could_start_backup)
            .map(|due| now + Duration::from_millis(due.saturating_sub(wall_clock())));

        [backup_due, self.workers.next_expiry(now), self.retry_at].into_iter().flatten().min()
    }

    fn receive(&mut self, notice: Notice, batch: &mut Batch) {
        match notice {
            Notice::Request(request, reply) => self.receive_request(request, reply, batch),
            Notice::Disconnected(process) => self.workers.disconnect(process),
            Notice::Leads(is_leader) => self.is_leader = is_leader,
            Notice::Collected(event) => {
                self.is_collecting = false;
                batch.events.push(event);
            }
            Notice::AwaitEnd(reply) => self.awaiting_end.push(reply),
            Notice::Dismiss(done) => self.workers.begin_dismissal(done),
        }
    }

    fn receive_request(&mut self, request: TaskRequest, reply: Completion, batch: &mut Batch) {
        let TaskRequest { worker, name, address, report } = request;
        let request = self.workers.open_request(worker, reply);
        let state = self.setup.state.clone();
        // Messages from another process name its machine.
        let is_local = worker.process == self.setup.node_id;
        let origin = if is_local { String::new() } else { format!("on {name}: ") };

        let has_joined = state.holds(|job| {
            job.processes().get(&worker.process).is_some_and(|known| known.address == address)
        });
        let joins_in_batch = batch.events.iter().any(
            |event| matches!(event, Event::Joined { process, .. } if *process == worker.process),
        );
        if !has_joined && !joins_in_batch {
            batch.events.push(Event::Joined { process: worker.process, name, address });
        }

        if let Some(Report { task, attempt, result }) = report {
            let event = match result {
                AttemptResult::Done => Event::Done(worker, task, attempt),
                AttemptResult::Summarized(summary) => {
                    self.log_messages(&summary, &origin);
                    let TaskSummary { counters, records, .. } = summary;
                    batch.totals.push(AttemptTotals { task, attempt, records, counters });
                    Event::Done(worker, task, attempt)
                }
                AttemptResult::Failed(reason) => {
                    Event::Failed(worker, task, attempt, format!("{origin}{reason}"))
                }
                AttemptResult::FetchFailed(from) => Event::Missed(worker, task, attempt, from),
            };
            batch.events.push(event);
            batch.add_request(request);
        } else if state.holds(|job| job.is_busy(worker)) {
            // The job's state says that this worker is running a task, but it has asked without a report. It must have
            // missed its assignment, and applying the request sends that assignment again.
            batch.add_request(request);
        } else {
            self.workers.park(request);
        }
    }

    fn log_messages(&mut self, summary: &TaskSummary, origin: &str) {
        for message in &summary.messages {
            log::warn!(target: "JOB", "{origin}{message}");
        }
        for warning in &summary.warnings {
            if self.task_warnings.insert(warning.clone()) {
                log::warn!(target: "JOB", "{warning}");
            }
        }
    }

    /// Commits the events in `batch` as one log entry, and replies to the workers that sent them. Then commits further
    /// entries that assign tasks to parked workers, for as long as tasks can be started.
    fn schedule(&mut self, mut batch: Batch) {
        self.retry_at = None;
        if self.announce_end(&mut batch) {
            return;
        }
        if !self.is_leader {
            return self.defer_to_leader(batch);
        }
        let state = self.setup.state.clone();
        if !state.has_begun() && self.submit(&Command::Begin(self.setup.plan.clone())).is_none() {
            return;
        }

        for process in self.workers.disconnected() {
            if state.holds(|job| job.is_connected(process)) {
                batch.events.push(Event::Gone(process));
            }
        }

        while !self.announce_end(&mut batch) {
            let now = wall_clock();
            let startable = state.look(|job| job.map_or(0, |job| job.startable(now)));
            for request in self.workers.unpark(startable) {
                batch.add_request(request);
            }
            if batch.events.is_empty() {
                return self.start_collector();
            }

            let Batch { events, requests, totals } = std::mem::take(&mut batch);
            let command = if totals.is_empty() {
                Command::Step { now, events }
            } else {
                Command::StepWithTotals { now, events, totals }
            };
            // If the log refuses the entry, the workers get no reply and repeat their reports.
            let Some(orders) = self.submit(&command) else { return };
            for (index, request) in requests {
                self.pass_on(orders[index].clone(), request);
            }
        }
    }

    /// If the job has ended, sends that news to all waiting workers and coordinators, and returns `true`.
    ///
    /// These replies do not go through the log, because a job's end is final. A new log entry might not even commit,
    /// since the other coordinators may already have exited.
    fn announce_end(&mut self, batch: &mut Batch) -> bool {
        let Some(end) = self.setup.state.look(|job| job.and_then(Job::end).cloned()) else {
            return false;
        };
        self.workers.reply_to_all(std::mem::take(batch).into_requests(), &TaskReply::Leave(end));
        for coordinator in self.awaiting_end.drain(..) {
            coordinator.reply(Vec::new());
        }
        true
    }

    /// Redirects the workers to the leader, if one is known.
    fn defer_to_leader(&mut self, batch: Batch) {
        let (_, leader) = self.setup.replicated.leader();
        let leader = leader.map(|leader| leader.0).filter(|&id| id != self.setup.node_id);
        self.workers.redirect(batch.into_requests(), leader);
    }

    /// Commits `command` to the log, and returns the result of applying it: one order (a reply for a worker) per event.
    /// Returns `None` if the log rejects it.
    fn submit(&mut self, command: &Command) -> Option<Vec<Order>> {
        let error = match self.setup.replicated.submit(command) {
            Ok(orders) => return Some(orders),
            Err(error) => error,
        };
        self.retry_at = Some(Instant::now() + RETRY_AFTER);

        let is_routine =
            matches!(error, SubmitError::NotLeader { .. } | SubmitError::Stopped { .. });
        if !is_routine && !self.has_warned {
            self.has_warned = true;
            log::warn!(target: "JOB", "the job is stalled: its log rejected an entry: {error}");
        }
        None
    }

    /// Answers a worker's `request` with the `order` that the job's state machine has produced for it. For
    /// `Order::Wait`, the request is parked instead.
    fn pass_on(&mut self, order: Order, request: OpenRequest) {
        let reply = match order {
            Order::Do(task, attempt) => TaskReply::Work(self.assignment(task, attempt)),
            Order::Leave(end) => TaskReply::Leave(end),
            Order::Wait => return self.workers.park(request),
        };
        self.workers.reply(request, &reply);
    }

    fn assignment(&self, task: TaskId, attempt: u32) -> Assignment {
        let inputs = &self.setup.inputs;
        let reduces_nothing = task == TaskId::Reduce(0) && self.setup.state.has_no_records();
        self.setup.state.look(|job| {
            let job = job.expect("a job that gives orders has begun");
            let input = match task {
                TaskId::Map(map) => {
                    let split = inputs.splits[map as usize].clone();
                    TaskInput::Split(split, inputs.stamps[map as usize].clone())
                }
                TaskId::Reduce(_) if reduces_nothing => TaskInput::NoRecords,
                TaskId::Reduce(_) => TaskInput::MapOutputs(map_outputs(job)),
            };
            Assignment { task, attempt, is_last_try: job.is_last_try(task), input }
        })
    }

    /// Starts a thread that collects the output, once all tasks are done.
    fn start_collector(&mut self) {
        if self.is_collecting {
            return;
        }
        let finished = self.setup.state.look(|job| job.filter(|job| job.is_worked_off()).cloned());
        let Some(job) = finished else { return };

        let collector = Arc::clone(&self.setup.collector);
        let notices = self.setup.notices.clone();
        let collect = move || drop(notices.send(Notice::Collected(collector.run(&job))));
        match Thread::needed("job-collector").spawn_detached(collect) {
            Ok(()) => self.is_collecting = true,
            Err(error) => log::warn!(target: "JOB", "no thread to collect the output: {error}"),
        }
    }
}

/// Where the files of each finished map task are.
fn map_outputs(job: &Job) -> Vec<MapOutput> {
    let output = |(map, task): (u32, &Task)| {
        let (attempt, process) = task.winner()?;
        let address = job.address_of(process).map(str::to_owned);
        Some(MapOutput { map, attempt, process, address })
    };
    (0..).zip(job.maps()).filter_map(output).collect()
}

/// The current time in milliseconds since the Unix epoch, which is the unit that the rules use.
fn wall_clock() -> Millis {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_1970.as_millis() as Millis
}
