//! [`Kernel`]: the whole state of one simulation, and the operations that involve several of its components.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::c_int;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oarlock_sync::random::SplitMix64;
use oarlock_sync::simulated_process::SimulatedProcess;

use crate::descriptors::{Descriptors, Owner};
use crate::disk::{Disk, OpenFiles};
use crate::host::Host;
use crate::processes::{ProcessId, Processes};
use crate::scheduler::{ObjectId, Scheduler, Signal, ThreadId, Timer};
use crate::tcp::{Errno, Network};

/// The initial value of every host's monotonic clock. It is large because programs subtract durations from that clock.
pub(crate) const MONOTONIC_START: Duration = Duration::from_secs(1_000_000);

/// The true Unix time at the start.
pub(crate) const WALL_START: Duration = Duration::from_hours(500_000);

const DEFAULT_MEMORY_BYTES: u64 = 8 << 30;

/// The default virtual time of one step, the unit in which the work of Lua scripts is counted. The step costs are
/// calibrated so that a step takes about this long on real hardware.
const DEFAULT_STEP_TIME: Duration = Duration::from_nanos(20);

/// An id that no process of this run, or of an earlier one, has had.
pub(crate) fn new_process_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed)
}

pub(crate) struct Kernel {
    pub(crate) scheduler: Scheduler,
    pub(crate) network: Network,
    pub(crate) descriptors: Descriptors,
    pub(crate) files: OpenFiles,
    pub(crate) disks: BTreeMap<Host, Disk>,
    pub(crate) processes: Processes,
    /// The imaginary process of each host except host 0. Threads of different hosts can share the test's real process,
    /// but each host's threads get their own `ProcessLocal` values, memory size and CPU speed.
    host_processes: BTreeMap<Host, SimulatedProcess>,
    /// By how many milliseconds each wrong wall clock is ahead.
    pub(crate) wall_errors: BTreeMap<Host, i64>,
    /// The hosts whose threads lose their processor for milliseconds now and then.
    pub(crate) overloaded: BTreeSet<Host>,
    /// The threads by the C library's names for them.
    pub(crate) pthreads: BTreeMap<(ProcessId, libc::pthread_t), ThreadId>,
    /// The source of `getrandom`.
    pub(crate) entropy: SplitMix64,
}

impl Kernel {
    pub(crate) fn new(seed: u64, real_pid: libc::pid_t) -> Self {
        Self {
            scheduler: Scheduler::new(seed),
            network: Network::default(),
            descriptors: Descriptors::default(),
            files: OpenFiles::new(),
            disks: BTreeMap::new(),
            processes: Processes::new(real_pid),
            host_processes: BTreeMap::new(),
            wall_errors: BTreeMap::new(),
            overloaded: BTreeSet::new(),
            pthreads: BTreeMap::new(),
            entropy: SplitMix64::new(!seed),
        }
    }

    pub(crate) fn wall_time(&self, host: Host) -> Duration {
        let error_millis = self.wall_errors.get(&host).copied().unwrap_or(0);
        let error = Duration::from_millis(error_millis.unsigned_abs());
        let time = WALL_START + self.scheduler.now;
        if error_millis < 0 { time.saturating_sub(error) } else { time + error }
    }

    pub(crate) fn disk(&mut self, host: Host) -> &mut Disk {
        self.disks.entry(host).or_default()
    }

    /// Returns the imaginary process of `host`, and creates it on first use. Returns `None` for host 0, whose threads
    /// see the real process.
    pub(crate) fn host_process(&mut self, host: Host) -> Option<&mut SimulatedProcess> {
        let new = || SimulatedProcess {
            id: new_process_id(),
            memory_bytes: DEFAULT_MEMORY_BYTES,
            step_time: DEFAULT_STEP_TIME,
        };
        (host != Host::default()).then(|| self.host_processes.entry(host).or_insert_with(new))
    }

    pub(crate) fn socket_id(&self, descriptor: c_int) -> Result<ObjectId, Errno> {
        let object = self.descriptors.object(descriptor)?;
        self.network.get(object).map(|_| object).ok_or(libc::ENOTSOCK)
    }

    pub(crate) fn close(&mut self, descriptor: c_int) -> Result<(), Errno> {
        if let Some(object) = self.descriptors.remove(descriptor)?
            && self.network.get(object).is_some()
        {
            self.network.close(object, &mut self.scheduler);
        }
        Ok(())
    }

    pub(crate) fn close_descriptors(&mut self, is_chosen: impl Fn(Owner) -> bool) {
        for descriptor in self.descriptors.of(is_chosen) {
            self.close(descriptor).expect("the descriptor was just listed");
        }
    }

    pub(crate) fn remove_threads_and_descriptors(&mut self, process: ProcessId) {
        self.scheduler.remove_threads(|thread| thread.process == process);
        self.close_descriptors(|owner| owner.process == process);
        self.files.retain(|&(owner, _), _| owner != process);
    }

    /// Removes a process that has exited, and its descendants, which Linux kills with it.
    pub(crate) fn remove_process(&mut self, process: ProcessId) {
        for child in self.processes.children_of(process) {
            self.remove_process(child);
        }
        self.remove_threads_and_descriptors(process);
        self.processes.get(process).has_exited = true;
        self.scheduler.wake(Signal::ProcessExit(process), usize::MAX);
        self.scheduler.wake(Signal::Pipes, usize::MAX);
    }

    pub(crate) fn replace_running_thread_if_removed(&mut self) {
        if !self.scheduler.lives(self.scheduler.running) {
            self.choose_next_thread();
        }
    }

    /// Wakes the threads that wait for `object`, directly or through `epoll`.
    pub(crate) fn announce(&mut self, object: ObjectId) {
        self.scheduler.wake(Signal::Object(object), usize::MAX);
        self.descriptors.announce(object, &self.network, |epoll| {
            self.scheduler.wake(Signal::Object(epoll), usize::MAX);
        });
    }

    /// As in Linux, `epoll` reports the sockets in the order in which they became ready.
    pub(crate) fn announce_changed_sockets(&mut self) {
        while let Some(socket) = self.network.changed.pop_front() {
            self.announce(socket);
        }
    }

    /// Lets time pass and timers fire, until a thread can run, and makes that the running thread.
    pub(crate) fn choose_next_thread(&mut self) {
        self.scheduler.end_step();
        loop {
            while let Some(timer) = self.scheduler.take_due_timer() {
                self.fire(timer);
            }
            self.announce_changed_sockets();

            if self.scheduler.run_another_thread() {
                return;
            }
            self.scheduler.jump_to_next_timer();
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Deadline(thread) => {
                self.scheduler.make_runnable(thread);
                self.scheduler.thread(thread).has_timed_out = true;
            }
            Timer::Transmit(socket) => self.network.transmit(socket, &mut self.scheduler),
            Timer::Probe(socket) => self.network.probe(socket, &mut self.scheduler),
        }
    }
}
