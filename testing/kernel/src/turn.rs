//! Passes the *turn* (the right to run) from thread to thread, so that exactly one simulated thread runs at a time.
//!
//! A thread is recognised as simulated by the identity in one of its thread-local variables. During a [`Call`], which
//! is a simulated system call, that identity is removed, so the thread looks like a real one. When the kernel's own
//! code calls the C library, it therefore reaches the real functions. That includes the wait for the next turn.

use std::cell::Cell;
use std::ops::{Deref, DerefMut, Range};
use std::sync::{Mutex, MutexGuard, TryLockError};
use std::time::Duration;

use crate::c_library::{Context, Sharing, pass_turn, wait_for_turn};
use crate::descriptors::Owner;
use crate::host::Host;
use crate::kernel::Kernel;
use crate::processes::ProcessId;
use crate::scheduler::{Signal, Thread, ThreadId};

/// Some simulated system calls are points at which the calling thread can be preempted. On average, it is preempted at
/// one in this many of those calls.
const PREEMPTION_RARITY: u64 = 16;

/// For how long a thread of an overloaded host is preempted.
const STALL: Range<Duration> = Duration::ZERO..Duration::from_millis(20);

/// Identifies a simulated thread, and the kernel that it belongs to. The kernel is never freed, because threads that
/// remain at the end of a run still refer to it.
#[derive(Clone, Copy)]
pub(crate) struct Identity {
    pub(crate) kernel: &'static Mutex<Kernel>,
    pub(crate) thread: ThreadId,
    pub(crate) host: Host,
    pub(crate) process: ProcessId,
    pub(crate) context: Context,
}

thread_local! {
    // The identity of the current thread, if it is simulated. The variable has no destructor, so it can still be read
    // while the thread exits.
    static IDENTITY: Cell<Option<Identity>> = const { Cell::new(None) };
}

impl Identity {
    /// Gives the current thread this identity, so that its calls of the C library are simulated. The thread must have
    /// the turn.
    pub(crate) fn assume(self) {
        IDENTITY.set(Some(self));
    }

    /// `None` on a real thread, and within a call.
    pub(crate) fn current() -> Option<Self> {
        IDENTITY.get()
    }

    /// Makes the current thread a real one again.
    pub(crate) fn give_up() -> Option<Self> {
        IDENTITY.take()
    }

    /// Ends this thread's part in the run, and passes the turn on.
    pub(crate) fn exit(self) {
        let mut kernel = self.lock();
        kernel.scheduler.remove_thread(self.thread);
        kernel.choose_next_thread();
        self.context.finish(self.next_context_of_process(kernel));
    }

    pub(crate) fn lock(self) -> LockedKernel {
        LockedKernel::of(self.kernel)
    }

    /// Blocks while other processes have the turn. Returns once the scheduler has chosen a thread of this process, with
    /// the context (the saved registers) of that thread.
    pub(crate) fn next_context_of_process(self, mut kernel: LockedKernel) -> Context {
        loop {
            let &Thread { process, context, .. } = kernel.scheduler.running_thread();
            if process == self.process {
                return context;
            }

            let other = kernel.processes.get(process).real_pid;
            let own = kernel.processes.get(self.process).real_pid;
            drop(kernel);
            pass_turn(other);
            wait_for_turn(own);
            kernel = self.lock();
        }
    }
}

/// A guard for the lock on the kernel's state. While it exists, the thread allocates from shared memory, so that the
/// other processes of the run can see what it stores in the kernel.
pub(crate) struct LockedKernel {
    kernel: MutexGuard<'static, Kernel>,
    _sharing: Sharing,
}

impl LockedKernel {
    /// Locks the kernel. This never blocks, because the caller is the only thread that is running.
    pub(crate) fn of(kernel: &'static Mutex<Kernel>) -> Self {
        let kernel = match kernel.try_lock() {
            Ok(kernel) => kernel,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => panic!("the kernel is locked already"),
        };
        Self { kernel, _sharing: Sharing::begin() }
    }
}

impl Deref for LockedKernel {
    type Target = Kernel;

    fn deref(&self) -> &Kernel {
        &self.kernel
    }
}

impl DerefMut for LockedKernel {
    fn deref_mut(&mut self) -> &mut Kernel {
        &mut self.kernel
    }
}

/// A call of a simulated thread into the kernel, like a system call.
pub(crate) struct Call {
    pub(crate) identity: Identity,
    pub(crate) host: Host,
}

impl Call {
    /// Returns `None` on a real thread, and within another call.
    pub(crate) fn begin() -> Option<Self> {
        let identity = IDENTITY.take()?;
        Some(Self { identity, host: identity.host })
    }

    pub(crate) fn kernel(&self) -> LockedKernel {
        self.identity.lock()
    }

    pub(crate) fn owner(&self) -> Owner {
        Owner { host: self.host, process: self.identity.process }
    }

    pub(crate) fn deadline_in(&self, timeout: Option<Duration>) -> Option<Duration> {
        self.kernel().scheduler.now.checked_add(timeout?)
    }

    /// Lets other threads run until `signal` is raised or `deadline` is reached. Returns `true` for the signal, and
    /// `false` for a timeout.
    pub(crate) fn wait(&self, signal: Signal, deadline: Option<Duration>) -> bool {
        let thread = self.identity.thread;
        self.kernel().scheduler.begin_wait(thread, signal, deadline);
        self.switch();
        !self.kernel().scheduler.thread(thread).has_timed_out
    }

    pub(crate) fn sleep(&self, time: Duration) {
        self.wait(Signal::Never, self.deadline_in(Some(time)));
    }

    /// Lets any thread that can run have the turn, this one included.
    pub(crate) fn yield_turn(&self) {
        self.kernel().scheduler.make_runnable(self.identity.thread);
        self.switch();
    }

    /// Preempts the thread with a probability of one in `PREEMPTION_RARITY`.
    pub(crate) fn maybe_preempt(&self) {
        let mut kernel = self.kernel();
        if !kernel.scheduler.random.chance(1, PREEMPTION_RARITY) {
            return;
        }
        let stall = kernel.overloaded.contains(&self.host).then(|| kernel.scheduler.draw(&STALL));
        drop(kernel);

        match stall {
            Some(stall) => self.sleep(stall),
            None => self.yield_turn(),
        }
    }

    fn switch(&self) {
        let mut kernel = self.kernel();
        kernel.choose_next_thread();
        self.identity.context.switch_to(self.identity.next_context_of_process(kernel));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.identity.assume();
    }
}
