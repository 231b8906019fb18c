//! The coordinator: one thread that takes what workers report, and answers their questions.
//!
//! What came while it waited for the log goes into the next entry together. Workers for whom there is nothing to do are parked:
//! they are answered when a task can begin, and after [`PARKED_MAX`] at the latest. Only the coordinator that leads answers.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use oarlock_raft::{Replicated, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{ReplySlot, Router, Service, UnknownMethod};

mod collect;
use super::folder::Folder;
use super::message::{
    Answer, Ask, Assignment, DESCRIBE, Description, Ended, Inputs, NEXT, Report, Source, TaskInput,
};
use super::rules::{Event, Job, Millis, Order, Plan, TaskId, WorkerId};
use super::state::{Command, Progress};
use super::transfer::{FileService, Links};
use collect::{Collected, Collector};

/// How long a worker waits for a task before it must ask again.
pub(super) const PARKED_MAX: Duration = Duration::from_secs(5);

/// A leader that takes no commands yet, as one does that founds its cluster, is tried again after this time.
const RETRY: Duration = Duration::from_millis(10);

/// How long the end of a job waits for workers that have not heard of it. They ask at once, unless the machine is busy.
const FAREWELL_MAX: Duration = Duration::from_secs(10);
/// How long it waits for those that are at a task which another has done. They find out by themselves.
const BUSY_FAREWELL_MAX: Duration = Duration::from_secs(1);

/// How often a coordinator looks whether one of them leads, and for how long none may before it gives up.
const LEADER_MISSED_MAX: Duration = Duration::from_secs(30);

/// What the thread learns.
enum Message {
    Ask(Ask, ReplySlot),
    Gone(u64),
    /// This coordinator leads now, or does no longer.
    Leads(bool),
    Collected(Collected),
    /// The program is about to end, once the workers have heard of the job's end.
    Dismiss(Sender<()>),
}

/// A coordinator of a job. Dropped, it ends its thread; the job's state stays in the log.
pub(super) struct Coordinator {
    messages: Sender<Message>,
    service: Arc<dyn Service>,
    progress: Progress,
    replicated: Replicated<Progress>,
    threads: Vec<JoinHandle<()>>,
}

/// What a coordinator is started with.
pub(super) struct CoordinatorOptions {
    /// The members of the log, this one among them, in one state with `progress`.
    pub(super) replicated: Replicated<Progress>,
    /// The state that this member applies the log to.
    pub(super) progress: Progress,
    /// The job, if it has not begun.
    pub(super) plan: Plan,
    /// The input of the map tasks.
    pub(super) inputs: Arc<Inputs>,
    /// What workers are told. It names this coordinator.
    pub(super) description: Description,
    /// Where the output is collected.
    pub(super) folder: Folder,
    /// To reach processes that serve output.
    pub(super) secret: Option<oarlock_rpc::tcp::Secret>,
}

impl Coordinator {
    /// Starts the coordinator. It answers once [`service`](Self::service) is served.
    pub(super) fn start(options: CoordinatorOptions) -> io::Result<Self> {
        let (messages, received) = unbounded();
        let CoordinatorOptions { replicated, progress, plan, inputs, description, folder, secret } =
            options;
        let (node_id, has_others) = (description.node_id, description.coordinators.len() > 1);
        let files = FileService::start(&folder, Arc::clone(&inputs))?;
        let description = codec::encode(&description).map_err(io::Error::other)?;
        let questions = Questions { messages: messages.clone(), description };
        let service = Router::new().with("Job", Arc::new(questions)).with("Files", Arc::new(files));
        let collector = Collector { folder, links: Links::new(secret), node_id };
        let desk = Desk {
            node_id,
            replicated: replicated.clone(),
            progress: progress.clone(),
            plan,
            inputs,
            collector: Arc::new(collector),
            messages: messages.clone(),
            leads: false,
            parked: VecDeque::new(),
            present: BTreeSet::new(),
            gone: BTreeSet::new(),
            is_collecting: false,
            retry_at: None,
            has_complained: false,
            dismissal: None,
        };
        let notices = (replicated.leadership(), messages.clone());
        let watched = (replicated.clone(), progress.clone());
        let spawn = |name: &str| thread::Builder::new().name(name.to_owned());
        let mut threads = vec![
            spawn("job-coordinator").spawn(move || desk.run(&received))?,
            spawn("job-leadership").spawn(move || {
                let (leadership, messages) = notices;
                for leads in leadership {
                    let _ = messages.send(Message::Leads(leads.is_some()));
                }
                // The log has stopped, and the other thread is to see that.
                let _ = messages.send(Message::Leads(false));
            })?,
        ];
        if has_others {
            threads.push(spawn("job-others").spawn(move || watch_others(&watched.0, &watched.1))?);
        }
        Ok(Self { messages, service: Arc::new(service), progress, replicated, threads })
    }

    /// What answers the workers: the methods named `Job.…` and `Files.…`.
    pub(super) fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.service)
    }

    /// The job's state.
    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Waits until the workers that are connected know that the job has ended, and no longer than [`FAREWELL_MAX`].
    pub(super) fn dismiss_workers(&self) {
        let (is_done, done) = bounded(0);
        if self.messages.send(Message::Dismiss(is_done)).is_ok() {
            // Disconnected when it is done.
            let _ = done.recv();
        }
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        // Ends the threads: one has no leadership to wait for, and the other no log.
        self.replicated.kill();
        let _ = self.messages.send(Message::Leads(false));
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Stops a job that has begun once no majority of the coordinators is there any more.
fn watch_others(replicated: &Replicated<Progress>, progress: &Progress) {
    let soon = || Instant::now() + LEADER_MISSED_MAX;
    while replicated.raft().stopped().is_none() {
        let leader = replicated.wait_for_leader((0, None), soon());
        let runs = replicated.raft().stopped().is_none();
        // Before the job has begun, the others may not have been started yet.
        if runs && leader.1.is_none() && progress.look(|job| job.is_some()) {
            let why = "the other coordinators are gone, perhaps since the job has ended there";
            return progress.stop(why.to_owned());
        }
        replicated.wait_for_leader(leader, soon());
    }
}

/// Hands the workers' questions to the thread.
struct Questions {
    messages: Sender<Message>,
    description: Vec<u8>,
}

impl Service for Questions {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method == DESCRIBE.name {
            reply.reply(self.description.clone());
        } else if method == NEXT.name {
            match codec::decode(args) {
                Ok(ask) => drop(self.messages.send(Message::Ask(ask, reply))),
                Err(error) => {
                    log::warn!(target: "JOB", "a worker's question cannot be read: {error}");
                }
            }
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }

    fn hung_up(&self, process: u64) {
        let _ = self.messages.send(Message::Gone(process));
    }
}

/// A worker that waits for a task.
struct Parked {
    worker: WorkerId,
    until: Instant,
    reply: ReplySlot,
}

/// What the thread knows besides the job's state.
struct Desk {
    node_id: u64,
    replicated: Replicated<Progress>,
    progress: Progress,
    plan: Plan,
    inputs: Arc<Inputs>,
    collector: Arc<Collector>,
    messages: Sender<Message>,
    leads: bool,
    parked: VecDeque<Parked>,
    /// The workers that have not heard of the end.
    present: BTreeSet<WorkerId>,
    /// The processes whose connections have ended, until they are back. Another coordinator may have led at that moment.
    gone: BTreeSet<u64>,
    is_collecting: bool,
    /// The log took no command: when to try again.
    retry_at: Option<Instant>,
    /// Whether the user knows that the log takes none.
    has_complained: bool,
    /// Since when the program waits for the workers, and what is dropped when it need not any more.
    dismissal: Option<(Instant, Sender<()>)>,
}

/// The events of one entry. The answers to some of them are for workers.
#[derive(Default)]
struct Batch {
    events: Vec<Event>,
    asked: Vec<(usize, Parked)>,
}

impl Batch {
    fn ask(&mut self, parked: Parked) {
        self.events.push(Event::Asks(parked.worker));
        self.asked.push((self.events.len() - 1, parked));
    }
}

impl Desk {
    fn run(mut self, messages: &Receiver<Message>) {
        while self.replicated.raft().stopped().is_none() {
            let mut batch = Batch::default();
            let first = match self.wakes_at() {
                Some(at) => messages.recv_deadline(at).ok(),
                None => messages.recv().ok(),
            };
            for message in first.into_iter().chain(messages.try_iter()) {
                self.take(message, &mut batch);
            }
            self.step(batch);
            self.expire();
        }
        let stopped = self.replicated.raft().stopped();
        self.progress.stop(stopped.map_or_else(String::new, |stopped| stopped.to_string()));
    }

    /// When something is due without a message.
    fn wakes_at(&self) -> Option<Instant> {
        let now = Instant::now();
        let due = self.progress.look(|job| job.and_then(Job::next_due));
        let due = due.filter(|_| self.leads && !self.parked.is_empty());
        let due = due.map(|due| now + Duration::from_millis(due.saturating_sub(millis())));
        let parked = self.parked.iter().map(|parked| parked.until).min();
        let dismissal = self.dismissal.as_ref().map(|(since, _)| {
            let busy = *since + BUSY_FAREWELL_MAX;
            if now < busy { busy } else { *since + FAREWELL_MAX }
        });
        [due, parked, dismissal, self.retry_at].into_iter().flatten().min()
    }

    fn take(&mut self, message: Message, batch: &mut Batch) {
        match message {
            Message::Ask(ask, reply) => self.take_ask(ask, reply, batch),
            Message::Gone(process) => {
                self.parked.retain(|parked| parked.worker.process != process);
                self.present.retain(|worker| worker.process != process);
                self.gone.insert(process);
            }
            Message::Leads(leads) => self.leads = leads,
            Message::Collected(collected) => {
                self.is_collecting = false;
                batch.events.push(match collected {
                    Collected::All => Event::Collected { by: self.node_id },
                    Collected::Missed(process) => Event::OutputMissed(process),
                    Collected::Failed(task, reason) => Event::OutputFailed(task, reason),
                });
            }
            Message::Dismiss(is_done) => self.dismissal = Some((Instant::now(), is_done)),
        }
    }

    fn take_ask(&mut self, ask: Ask, reply: ReplySlot, batch: &mut Batch) {
        let Ask { worker, name, address, report } = ask;
        let process = worker.process;
        self.present.insert(worker);
        self.gone.remove(&process);
        let is_known = self.progress.look(|job| {
            let known = job.and_then(|job| job.processes().get(&process));
            known.is_some_and(|known| known.address == address)
        });
        let joins =
            |event: &Event| matches!(event, Event::Joined { process: p, .. } if *p == process);
        if !is_known && !batch.events.iter().any(joins) {
            batch.events.push(Event::Joined { process, name, address });
        }
        let parked = Parked { worker, until: Instant::now() + PARKED_MAX, reply };
        let Some(Report { task, attempt, ended }) = report else {
            if self.progress.look(|job| job.is_some_and(|job| job.is_busy(worker))) {
                batch.ask(parked);
            } else {
                self.parked.push_back(parked);
            }
            return;
        };
        batch.events.push(match ended {
            Ended::Done => Event::Done(worker, task, attempt),
            Ended::Failed(reason) => Event::Failed(worker, task, attempt, reason),
            Ended::Missed(process) => Event::Missed(worker, task, attempt, process),
        });
        batch.ask(parked);
    }

    /// Puts the events into the log, with the questions of workers for whom there is a task, and answers.
    fn step(&mut self, mut batch: Batch) {
        self.retry_at = None;
        if self.send_home(&mut batch) {
            return;
        }
        if !self.leads {
            let (_, leader) = self.replicated.leader();
            let leader = leader.map(|leader| leader.0).filter(|leader| *leader != self.node_id);
            let asked = batch.asked.into_iter().map(|(_, parked)| parked);
            for parked in asked.chain(self.parked.drain(..)) {
                answer(parked.reply, &Answer::NotLeader(leader));
            }
            self.present.clear();
            return;
        }
        if self.progress.look(|job| job.is_none())
            && self.submit(&Command::Begin(self.plan.clone())).is_none()
        {
            return;
        }
        self.progress.look(|job| {
            let is_news = |process: &&u64| {
                job.and_then(|job| job.processes().get(process)).is_some_and(|known| !known.is_gone)
            };
            batch.events.extend(self.gone.iter().filter(is_news).copied().map(Event::Gone));
        });
        loop {
            if self.send_home(&mut batch) {
                return;
            }
            let now = millis();
            let startable = self.progress.look(|job| job.map_or(0, |job| job.startable(now)));
            for parked in self.parked.drain(..startable.min(self.parked.len())) {
                batch.ask(parked);
            }
            if batch.events.is_empty() {
                break;
            }
            let Batch { events, asked } = std::mem::take(&mut batch);
            // Without an answer, workers ask again, and say again what they reported.
            let Some(orders) = self.submit(&Command::Step { now, events }) else { return };
            for (nth, parked) in asked {
                self.give(orders[nth].clone(), parked);
            }
        }
        self.collect();
    }

    /// Tells the workers that the job has ended, if it has. That is final, and takes no entry: other coordinators may have ended, too.
    fn send_home(&mut self, batch: &mut Batch) -> bool {
        let Some(end) = self.progress.look(|job| job.and_then(Job::end).cloned()) else {
            return false;
        };
        let asked = std::mem::take(&mut batch.asked).into_iter().map(|(_, parked)| parked);
        for parked in asked.chain(self.parked.drain(..)) {
            self.present.remove(&parked.worker);
            answer(parked.reply, &Answer::Leave(end.clone()));
        }
        true
    }

    fn submit(&mut self, command: &Command) -> Option<Vec<Order>> {
        let submitted = self.replicated.submit(command);
        self.retry_at = submitted.is_err().then(|| Instant::now() + RETRY);
        submitted
            .map_err(|error| match error {
                SubmitError::NotLeader { .. } | SubmitError::Stopped { .. } => {}
                error if !self.has_complained => {
                    self.has_complained = true;
                    log::warn!(target: "JOB", "the job waits: its log took no entry: {error}");
                }
                _ => {}
            })
            .ok()
    }

    /// Tells a worker what to do, or keeps it waiting.
    fn give(&mut self, order: Order, parked: Parked) {
        let told = match order {
            Order::Do(task, attempt) => Answer::Work(self.assignment(task, attempt)),
            Order::Leave(end) => {
                self.present.remove(&parked.worker);
                Answer::Leave(end)
            }
            Order::Wait => return self.parked.push_back(parked),
        };
        answer(parked.reply, &told);
    }

    fn assignment(&self, task: TaskId, attempt: u32) -> Assignment {
        self.progress.look(|job| {
            let job = job.expect("it has given the order");
            let input = match task {
                TaskId::Map(map) => TaskInput::Split(
                    self.inputs.splits[map as usize].clone(),
                    self.inputs.stamps[map as usize].clone(),
                ),
                TaskId::Reduce(_) => TaskInput::Sources(sources(job)),
            };
            Assignment { task, attempt, is_last_try: job.is_last_try(task), input }
        })
    }

    /// Begins to collect the output, if all tasks are done.
    fn collect(&mut self) {
        if self.is_collecting || !self.progress.look(|job| job.is_some_and(Job::is_worked_off)) {
            return;
        }
        let (collector, messages) = (Arc::clone(&self.collector), self.messages.clone());
        let reduces = self.progress.look(|job| job.expect("it is worked off").clone());
        let thread = thread::Builder::new().name("job-collector".to_owned());
        // It ends by itself: the coordinator need not wait for it.
        let spawned =
            thread.spawn(move || drop(messages.send(Message::Collected(collector.run(&reduces)))));
        match spawned {
            Ok(_) => self.is_collecting = true,
            Err(error) => log::warn!(target: "JOB", "no thread to collect the output: {error}"),
        }
    }

    /// Answers workers that have waited for long, and lets the program end that waits for the workers.
    fn expire(&mut self) {
        let now = Instant::now();
        while self.parked.front().is_some_and(|parked| parked.until <= now) {
            let parked = self.parked.pop_front().expect("there is one");
            answer(parked.reply, &Answer::Wait);
        }
        if let Some((since, _)) = &self.dismissal {
            let waited = now.saturating_duration_since(*since);
            let is_busy = |worker: &WorkerId| {
                self.progress.look(|job| job.is_some_and(|job| job.is_busy(*worker)))
            };
            if self.present.is_empty()
                || waited >= FAREWELL_MAX
                || waited >= BUSY_FAREWELL_MAX && self.present.iter().all(is_busy)
            {
                self.dismissal = None;
            }
        }
    }
}

/// Where the files of each map task are.
fn sources(job: &Job) -> Vec<Source> {
    let source = |(map, task): (u32, &super::rules::Task)| {
        let attempt = task.done()?;
        let process = task.attempts[attempt as usize].worker.process;
        let address = job.processes().get(&process).and_then(|process| process.address.clone());
        Some(Source { map, attempt, process, address })
    };
    (0..).zip(job.maps()).filter_map(source).collect()
}

fn answer(reply: ReplySlot, answer: &impl Wire) {
    match codec::encode(answer) {
        Ok(bytes) => reply.reply(bytes),
        Err(error) => log::error!(target: "JOB", "a worker gets no answer: {error}"),
    }
}

/// The time that the rules count in.
fn millis() -> Millis {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as Millis)
}
