//! Which threads can run, what the others wait for, and the virtual clock with its timers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;
use std::time::Duration;

use oarlock_sync::random::{SplitMix64, mix};

use crate::c_library::Context;
use crate::host::Host;
use crate::number_map::NumberMap;
use crate::processes::ProcessId;

/// The index of a thread in the scheduler's table. It is never reused.
pub(crate) type ThreadId = usize;

/// The number of a socket, an `epoll` instance or an `eventfd`.
pub(crate) type ObjectId = u64;

/// How long a thread runs between two switches.
const STEP: Range<Duration> = Duration::from_micros(1)..Duration::from_micros(8);

/// What a thread can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Signal {
    /// A wake-up of the futex at this address.
    Futex(ProcessId, usize),
    /// Any change of an object.
    Object(ObjectId),
    /// The end of a thread.
    Exit(ThreadId),
    /// The exit of a child process.
    ProcessExit(ProcessId),
    /// Any change of any real pipe.
    Pipes,
    /// Nothing but the deadline.
    Never,
}

/// What happens when a timer is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Deadline(ThreadId),
    /// A socket sends what it has queued.
    Transmit(ObjectId),
    /// A socket sends a keep-alive probe.
    Probe(ObjectId),
}

/// When a timer is due, and a sequence number that orders simultaneous timers by their creation.
type TimerKey = (Duration, u64);

pub(crate) struct Thread {
    pub(crate) host: Host,
    pub(crate) process: ProcessId,
    pub(crate) context: Context,
    /// Whether the deadline has ended its last wait.
    pub(crate) has_timed_out: bool,
    /// The addresses of its thread-local variables.
    locals: Range<usize>,
    signal: Option<Signal>,
    deadline: Option<TimerKey>,
}

pub(crate) struct Scheduler {
    pub(crate) now: Duration,
    pub(crate) random: SplitMix64,
    /// A hash of which thread ran when.
    pub(crate) fingerprint: u64,
    pub(crate) switches: u64,
    /// The hosts whose threads get no turn.
    pub(crate) paused: BTreeSet<Host>,
    /// The processes that have received `SIGSTOP`.
    pub(crate) stopped: BTreeSet<ProcessId>,
    /// The thread that has the turn.
    pub(crate) running: ThreadId,
    /// If set, this thread gets the next turn instead of a random one, provided that it can run.
    pub(crate) next: Option<ThreadId>,
    /// Indexed by `ThreadId`. Ids are not reused, so the threads are boxed to keep the entries of finished ones small.
    threads: Vec<Option<Box<Thread>>>,
    /// The threads by the first address of their thread-local variables.
    by_locals: BTreeMap<(ProcessId, usize), ThreadId>,
    runnable: Vec<ThreadId>,
    waiting: NumberMap<Signal, Vec<ThreadId>>,
    /// The pending timers, earliest first. Most waits end before their deadline, and their timers are not removed at
    /// that point. Such a timer stays in the heap until it reaches the top, and is then skipped.
    timers: BinaryHeap<Reverse<(TimerKey, Timer)>>,
    last_number: u64,
}

impl Scheduler {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: Duration::ZERO,
            random: SplitMix64::new(seed),
            fingerprint: 0,
            switches: 0,
            paused: BTreeSet::new(),
            stopped: BTreeSet::new(),
            running: 0,
            threads: Vec::new(),
            by_locals: BTreeMap::new(),
            runnable: Vec::new(),
            next: None,
            waiting: NumberMap::default(),
            timers: BinaryHeap::new(),
            last_number: 0,
        }
    }

    /// A number that no object or timer has had.
    pub(crate) fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn draw(&mut self, range: &Range<Duration>) -> Duration {
        let width = range.end.saturating_sub(range.start).as_nanos() as u64;
        range.start + Duration::from_nanos(self.random.below(width.max(1)))
    }

    pub(crate) fn thread(&mut self, id: ThreadId) -> &mut Thread {
        self.threads[id].as_mut().expect("the thread lives")
    }

    pub(crate) fn running_thread(&mut self) -> &Thread {
        self.thread(self.running)
    }

    pub(crate) fn lives(&self, id: ThreadId) -> bool {
        self.threads[id].is_some()
    }

    /// Adds a thread that is neither runnable nor waiting. It gets no turn until the caller makes it runnable.
    /// The exception is the first thread of a run, which starts as the running thread.
    pub(crate) fn add_thread(
        &mut self,
        host: Host,
        process: ProcessId,
        context: Context,
    ) -> ThreadId {
        let thread = Thread {
            host,
            process,
            context,
            has_timed_out: false,
            locals: 0..0,
            signal: None,
            deadline: None,
        };
        self.threads.push(Some(Box::new(thread)));
        self.threads.len() - 1
    }

    /// Takes a thread out of the run. It gets no further turn.
    pub(crate) fn remove_thread(&mut self, id: ThreadId) {
        self.end_wait(id);
        self.runnable.retain(|&other| other != id);
        if let Some(thread) = self.threads[id].take() {
            self.by_locals.remove(&(thread.process, thread.locals.start));
        }
        self.wake(Signal::Exit(id), usize::MAX);
    }

    pub(crate) fn remove_threads(&mut self, is_removed: impl Fn(&Thread) -> bool) {
        for id in 0..self.threads.len() {
            if self.threads[id].as_deref().is_some_and(&is_removed) {
                self.remove_thread(id);
            }
        }
    }

    /// The thread of `process` that has a thread-local variable at `address`.
    pub(crate) fn owner_of(&self, process: ProcessId, address: usize) -> Option<ThreadId> {
        let (_, &id) = self.by_locals.range((process, 0)..=(process, address)).next_back()?;
        self.threads[id].as_ref()?.locals.contains(&address).then_some(id)
    }

    pub(crate) fn set_locals(&mut self, id: ThreadId, locals: Range<usize>) {
        let process = self.thread(id).process;
        self.by_locals.insert((process, locals.start), id);
        self.thread(id).locals = locals;
    }

    pub(crate) fn make_runnable(&mut self, id: ThreadId) {
        self.end_wait(id);
        self.runnable.push(id);
    }

    pub(crate) fn begin_wait(&mut self, id: ThreadId, signal: Signal, deadline: Option<Duration>) {
        let deadline = deadline.map(|at| self.set_timer(at, Timer::Deadline(id)));
        let signal = Some(signal).filter(|&signal| signal != Signal::Never);
        if let Some(signal) = signal {
            self.waiting.entry(signal).or_default().push(id);
        }

        let thread = self.thread(id);
        thread.has_timed_out = false;
        thread.signal = signal;
        thread.deadline = deadline;
    }

    fn end_wait(&mut self, id: ThreadId) {
        self.thread(id).deadline = None;
        if let Some(signal) = self.thread(id).signal.take()
            && let Some(waiters) = self.waiting.get_mut(&signal)
        {
            waiters.retain(|&other| other != id);
            if waiters.is_empty() {
                self.waiting.remove(&signal);
            }
        }
    }

    /// Wakes at most `count` of the threads that wait for `signal`, the oldest first. Returns how many.
    pub(crate) fn wake(&mut self, signal: Signal, count: usize) -> usize {
        let mut woken = 0;
        while woken < count
            && let Some(waiters) = self.waiting.get(&signal)
        {
            self.make_runnable(waiters[0]);
            woken += 1;
        }
        woken
    }

    pub(crate) fn set_timer(&mut self, at: Duration, timer: Timer) -> TimerKey {
        let key = (at, self.new_number());
        self.timers.push(Reverse((key, timer)));
        key
    }

    /// When the next timer is due.
    fn next_timer_at(&mut self) -> Option<Duration> {
        loop {
            let &Reverse((key, timer)) = self.timers.peek()?;
            let Timer::Deadline(id) = timer else { return Some(key.0) };
            if self.threads[id].as_ref().is_some_and(|thread| thread.deadline == Some(key)) {
                return Some(key.0);
            }
            self.timers.pop();
        }
    }

    pub(crate) fn take_due_timer(&mut self) -> Option<Timer> {
        self.next_timer_at().filter(|&at| at <= self.now)?;
        self.timers.pop().map(|Reverse((_, timer))| timer)
    }

    /// Lets the time pass that the running thread has used.
    pub(crate) fn end_step(&mut self) {
        let step = self.draw(&STEP);
        self.now += step;
    }

    pub(crate) fn jump_to_next_timer(&mut self) {
        let at =
            self.next_timer_at().expect("deadlock: every thread waits, and none has a deadline");
        self.now = self.now.max(at);
    }

    /// Chooses the thread that runs next. Returns false if none can run.
    pub(crate) fn run_another_thread(&mut self) -> bool {
        let count = self.runnable.len();
        let decided =
            self.next.take().and_then(|next| self.runnable.iter().position(|&id| id == next));
        let first = decided.unwrap_or_else(|| self.random.below(count.max(1) as u64) as usize);
        let may_run = |&at: &usize| {
            self.threads[self.runnable[at]].as_ref().is_some_and(|thread| {
                !self.paused.contains(&thread.host) && !self.stopped.contains(&thread.process)
            })
        };
        let Some(position) = (first..count).chain(0..first).find(may_run) else { return false };

        let id = self.runnable.swap_remove(position);
        self.running = id;
        self.switches += 1;
        self.fingerprint = mix(mix(self.fingerprint ^ id as u64) ^ self.now.as_nanos() as u64);
        true
    }
}
