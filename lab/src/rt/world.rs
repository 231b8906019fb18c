//! The state of one run: its threads and its clock. In virtual time only one thread runs at a time;
//! that thread is said to *have the turn*.
//!
//! A thread that waits picks its successor from the [`Scheduler`], resumes it, and parks. A thread
//! that was spawned gets a *worker*, an OS thread, only when it first has the turn.
//!
//! A run is over at its first failure, or when its test returns. From then on there are no turns:
//! all threads are resumed at once, and unwind.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Condvar, MutexGuard};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use super::recorder::Recorder;
use super::scheduler::Scheduler;
use super::task::{Body, Line, Process, Task};
use super::waits::{self, Tasks};
use super::watchdog;
use crate::raw_mutex::RawMutex;
use crate::record::Failure;

/// The labs' limit for one test.
pub(super) const TEST_MAX: Duration = Duration::from_secs(120);

/// The settings of one run.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) seed: u64,
    pub(crate) is_real_time: bool,
    /// The topics of the trace that are printed, in capitals.
    pub(crate) topics: Vec<String>,
    /// The harness prints nothing.
    pub(crate) is_quiet: bool,
    /// The run ends as soon as it has its early fingerprint.
    pub(crate) ends_early: bool,
}

/// One run.
pub(super) struct World {
    pub(super) settings: Settings,
    /// The OS thread name that all threads of the run share. The watchdog uses the name to find
    /// threads that were spawned without the runtime.
    pub(super) name: String,
    began: Instant,
    pub(super) state: RawMutex<State>,
    /// Notified when the run is over, and when its last thread has ended.
    pub(super) ended: Condvar,
    is_over: AtomicBool,
    /// The system's id of the thread that has the turn; 0 while the turn is being passed.
    pub(super) turn: AtomicU64,
    pub(super) steps: AtomicU64,
}

pub(super) struct State {
    pub(super) scheduler: Scheduler,
    pub(super) tasks: Tasks,
    tasks_made: u64,
    /// The id of the task that has the turn.
    pub(super) running: u64,
    idle_workers: Vec<Arc<Worker>>,
    /// The system's ids of all threads that the run has had.
    pub(super) thread_ids: BTreeSet<u64>,
    pub(super) recorder: Recorder,
    pub(super) failure: Option<Failure>,
    /// A failure whose report is postponed until all threads are blocked. The peers are then
    /// inspected. If one has violated a rule of the Raft paper, that violation is reported instead,
    /// as the likely cause.
    pub(super) symptom: Option<Failure>,
    /// Called in virtual time whenever all threads wait.
    pub(super) inspector: Option<Arc<dyn Fn() + Send + Sync>>,
}

/// An OS thread that runs one task after the other.
struct Worker {
    thread: Thread,
    next: RawMutex<Option<Job>>,
}

/// A task, and its code.
type Job = (Arc<Task>, Body);

/// The task that an OS thread runs, and its run.
type Identity = (Arc<Task>, Option<Arc<World>>);

thread_local! {
    pub(super) static CURRENT: RefCell<Option<Identity>> = const { RefCell::new(None) };
    static THREAD_ID: u64 = watchdog::own_thread_id();
    /// Whether this thread is running the inspector. The inspector must neither block nor draw
    /// random numbers, because that would change the run.
    pub(super) static IS_INSPECTING: Cell<bool> = const { Cell::new(false) };
}

impl World {
    pub(super) fn new(settings: Settings) -> Arc<Self> {
        static RUNS: AtomicU64 = AtomicU64::new(0);
        let state = RawMutex::new(State {
            scheduler: Scheduler::new(settings.seed),
            tasks: Tasks::new(),
            tasks_made: 0,
            running: 0,
            idle_workers: Vec::new(),
            thread_ids: BTreeSet::new(),
            recorder: Recorder::default(),
            failure: None,
            symptom: None,
            inspector: None,
        });
        Arc::new(Self {
            settings,
            name: format!("lab-{}", RUNS.fetch_add(1, SeqCst)),
            began: Instant::now(),
            state,
            ended: Condvar::new(),
            is_over: AtomicBool::new(false),
            turn: AtomicU64::new(0),
            steps: AtomicU64::new(0),
        })
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(SeqCst)
    }

    /// Whether the threads run one at a time, which they do in virtual time until the run is over.
    /// The result changes only while `state` is locked.
    pub(super) fn has_turns(&self) -> bool {
        !self.settings.is_real_time && !self.is_over()
    }

    pub(super) fn time(&self, state: &State) -> Duration {
        if self.settings.is_real_time { self.began.elapsed() } else { state.scheduler.clock }
    }

    /// Adds a thread that begins after `delay`. Without a `body`, the caller provides the OS
    /// thread, which must call [`run_scoped`](Self::run_scoped).
    pub(super) fn add_task(
        self: &Arc<Self>,
        spawned_at: Line,
        process: Option<Arc<Process>>,
        delay: Duration,
        body: Option<Body>,
    ) -> Arc<Task> {
        let mut state = self.state.lock();
        state.tasks_made += 1;
        let task = Task::new(state.tasks_made, spawned_at, process);
        task.state.lock().body = body;
        state.tasks.insert(task.id, Arc::clone(&task));
        if !self.has_turns() {
            self.resume(state, &task);
        } else if delay.is_zero() {
            state.scheduler.add_ready(task.id);
        } else {
            let deadline = state.scheduler.clock + delay;
            state.scheduler.add_waiting(task.id, Some(deadline));
        }
        task
    }

    /// Gives the first turn to the first thread.
    pub(super) fn begin(self: &Arc<Self>) {
        if let Some((state, task)) = self.pick_next() {
            self.resume(state, &task);
        }
    }

    /// Ends the wait of `task`.
    pub(super) fn wake(&self, task: &Task) {
        let mut state = self.state.lock();
        if self.has_turns() { state.scheduler.wake(task.id) } else { task.resume() }
    }

    /// Ends the run, unless it is over already.
    pub(super) fn end(self: &Arc<Self>, failure: Option<Failure>) {
        let mut state = self.state.lock();
        if self.is_over.swap(true, SeqCst) {
            return;
        }
        let now = self.time(&state);
        // If the failure is the violation of a Raft rule, it needs no further explanation.
        // Otherwise look for a lock that is held during an RPC, which would be the likely cause.
        let is_explained = failure.as_ref().is_none_or(|failure| failure.rule.is_some());
        let cause = waits::lock_held_in_call(&state.tasks, now).filter(|_| !is_explained);
        let cause = cause.map_or_default(|cause| cause + ", and then: ");
        state.failure = failure.map(|failure| Failure {
            t: now.as_micros() as u64,
            message: cause + &failure.message + &waits::describe_lock_waits(&state.tasks, now),
            ..failure
        });
        state.idle_workers.drain(..).for_each(|worker| worker.thread.unpark());
        let tasks: Vec<_> = state.tasks.values().cloned().collect();
        drop(state);

        self.ended.notify_all();
        for task in tasks {
            self.resume(self.state.lock(), &task);
        }
    }

    /// Fails the run, and tells where every thread waits.
    pub(super) fn fail_as_hung(self: &Arc<Self>, why: &str) {
        let threads = waits::describe_threads(&self.state.lock().tasks);
        let advice = "A method that the test calls, such as `make`, must return: run each loop in its own \
             thread. In a service on Raft, a caller that still waits for an applied command has \
             missed its output: a command can be applied before `start` returns.";
        self.end(Some(Failure::new(format!("a hang: {why}{threads}\n{advice}"))));
    }

    /// Lets `task` run. If the task has no OS thread yet, assigns it a worker.
    fn resume(self: &Arc<Self>, mut state: MutexGuard<'_, State>, task: &Arc<Task>) {
        let Some(body) = task.state.lock().body.take() else {
            drop(state);
            return task.resume();
        };
        let task = Arc::clone(task);
        if let Some(worker) = state.idle_workers.pop() {
            *worker.next.lock() = Some((task, body));
            drop(state);
            worker.thread.unpark();
        } else {
            drop(state);
            let world = Arc::clone(self);
            let spawned = self.builder().spawn(move || world.work(task, body));
            spawned.expect("cannot spawn a thread; check the limit on threads");
        }
    }

    pub(super) fn builder(&self) -> thread::Builder {
        thread::Builder::new().name(self.name.clone())
    }

    /// The main loop of a worker.
    fn work(self: &Arc<Self>, task: Arc<Task>, body: Body) {
        self.state.lock().thread_ids.insert(THREAD_ID.with(|id| *id));
        let worker = Arc::new(Worker { thread: thread::current(), next: RawMutex::new(None) });
        let mut job = Some((task, body));
        while let Some((task, body)) = job {
            self.adopt(&task);
            self.take_turn();
            body();
            job = self.finish(&task, Some(&worker)).or_else(|| self.await_job(&worker));
        }
    }

    fn await_job(&self, worker: &Worker) -> Option<Job> {
        loop {
            // Read `is_over` before looking for a job. No job is assigned once the run is over, so
            // in this order the worker cannot miss a job that was assigned just before the end.
            let is_over = self.is_over();
            let job = worker.next.lock().take();
            if job.is_some() || is_over {
                return job;
            }
            thread::park();
        }
    }

    /// Runs `task` on the calling thread, once it has the turn.
    pub(super) fn run_scoped(self: &Arc<Self>, task: &Arc<Task>, body: impl FnOnce()) {
        self.state.lock().thread_ids.insert(THREAD_ID.with(|id| *id));
        self.adopt(task);
        task.park(None);
        self.take_turn();
        body();
        self.finish(task, None);
    }

    fn adopt(self: &Arc<Self>, task: &Arc<Task>) {
        task.state.lock().thread = Some(thread::current());
        CURRENT.set(Some((Arc::clone(task), Some(Arc::clone(self)))));
    }

    pub(super) fn take_turn(&self) {
        self.steps.fetch_add(1, SeqCst);
        self.turn.store(THREAD_ID.with(|id| *id), SeqCst);
    }

    /// Removes a task that has ended, and schedules the next one. If `worker`, the OS thread of the
    /// ended task, can run the next task itself, that task is returned.
    fn finish(self: &Arc<Self>, task: &Task, worker: Option<&Arc<Worker>>) -> Option<Job> {
        self.state.lock().tasks.remove(&task.id);
        let Some((mut state, next)) = self.pick_next() else {
            let mut state = self.state.lock();
            if !self.is_over() {
                state.idle_workers.extend(worker.cloned());
            } else if state.tasks.is_empty() {
                self.ended.notify_all();
            }
            return None;
        };
        if let Some(worker) = worker {
            let body = next.state.lock().body.take();
            if let Some(body) = body {
                return Some((next, body));
            }
            state.idle_workers.push(Arc::clone(worker));
        }
        self.resume(state, &next);
        None
    }

    /// Chooses the thread that has the next turn. `None` if there are no turns any more.
    fn pick_next(self: &Arc<Self>) -> Option<(MutexGuard<'_, State>, Arc<Task>)> {
        let mut state = self.state.lock();
        if self.has_turns() && state.scheduler.all_wait() && !thread::panicking() {
            let inspector = state.inspector.clone();
            let symptom = state.symptom.take();
            drop(state);
            IS_INSPECTING.set(true);
            // A panic has already failed the run, in the panic hook.
            drop(inspector.map(|inspector| panic::catch_unwind(AssertUnwindSafe(&*inspector))));
            IS_INSPECTING.set(false);
            if symptom.is_some() {
                self.end(symptom);
            }
            state = self.state.lock();
        }
        if !self.has_turns() {
            return None;
        }

        if self.settings.ends_early && state.scheduler.early_fingerprint.is_some() {
            drop(state);
            self.end(None);
            return None;
        }

        self.turn.store(0, SeqCst);
        let why = match state.scheduler.take_next() {
            Some(id) if state.scheduler.clock <= TEST_MAX => {
                state.running = id;
                let task = Arc::clone(&state.tasks[&id]);
                return Some((state, task));
            }
            Some(_) => format!("the test is not done after {TEST_MAX:?}"),
            None => "all threads wait, and none has a time-out".to_owned(),
        };
        state.scheduler.clock = state.scheduler.clock.min(TEST_MAX);
        drop(state);
        self.fail_as_hung(&why);
        None
    }

    /// Lets the next thread run in place of `me`, and returns when `me` is scheduled again. The
    /// scheduler must already have recorded `me` as ready or as waiting.
    pub(super) fn switch(self: &Arc<Self>, me: &Task) {
        let Some((state, next)) = self.pick_next() else { return };
        if next.id == me.id {
            drop(state);
        } else {
            self.resume(state, &next);
            me.park(None);
        }
        self.take_turn();
    }
}
