//! [`Processes`]: the real processes that take part in a run.
//!
//! The first process is the one that has called [`run`](crate::run). The others are its descendants that were started
//! with the kernel preloaded. Each has its own memory and its own real descriptors, so the kernel's tables identify a
//! futex, a thread-local variable or an open file together with its process.

use libc::pid_t;

use crate::host::Host;

/// The first simulated process id. Linux assigns no id above 2²², so passing one to an unsimulated call cannot affect
/// an unrelated process.
const FIRST_SIMULATED_PID: pid_t = 1 << 30;

/// The index of a process in the table. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ProcessId(u32);

impl ProcessId {
    pub(crate) const FIRST: Self = Self(0);

    /// The id that simulated threads see. Unlike the real one, it is the same in each run.
    pub(crate) fn simulated_pid(self) -> pid_t {
        FIRST_SIMULATED_PID + self.0.cast_signed()
    }

    pub(crate) fn from_simulated_pid(pid: pid_t) -> Option<Self> {
        u32::try_from(pid.checked_sub(FIRST_SIMULATED_PID)?).ok().map(Self)
    }
}

pub(crate) struct Process {
    pub(crate) real_pid: pid_t,
    pub(crate) parent: Option<ProcessId>,
    /// The host of the thread that has started it.
    pub(crate) host: Host,
    pub(crate) has_exited: bool,
}

pub(crate) struct Processes(Vec<Process>);

impl Processes {
    pub(crate) fn new(first_real_pid: pid_t) -> Self {
        let host = Host::default();
        Self(vec![Process { real_pid: first_real_pid, parent: None, host, has_exited: false }])
    }

    pub(crate) fn add(&mut self, process: Process) -> ProcessId {
        self.0.push(process);
        ProcessId(self.0.len() as u32 - 1)
    }

    pub(crate) fn get(&mut self, id: ProcessId) -> &mut Process {
        &mut self.0[id.0 as usize]
    }

    /// Whether a child was ever started in the simulation.
    pub(crate) fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    pub(crate) fn with_real_pid(&self, real_pid: pid_t) -> Option<ProcessId> {
        self.running().find(|(_, process)| process.real_pid == real_pid).map(|(id, _)| id)
    }

    pub(crate) fn children_of(&self, parent: ProcessId) -> Vec<ProcessId> {
        let children = self.running().filter(|(_, process)| process.parent == Some(parent));
        children.map(|(id, _)| id).collect()
    }

    /// The real ids of all descendants of `ancestor`.
    pub(crate) fn real_pids_below(&self, ancestor: ProcessId) -> Vec<pid_t> {
        let mut pids = Vec::new();
        for child in self.children_of(ancestor) {
            pids.push(self.0[child.0 as usize].real_pid);
            pids.extend(self.real_pids_below(child));
        }
        pids
    }

    fn running(&self) -> impl Iterator<Item = (ProcessId, &Process)> {
        (0..).map(ProcessId).zip(&self.0).filter(|(_, process)| !process.has_exited)
    }
}
