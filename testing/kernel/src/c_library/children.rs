//! The start of simulated child processes, their signals and their exit.
//!
//! A child is a real process that runs an unchanged program. If its `LD_PRELOAD` is [`PRELOAD_LIBRARY`], that library
//! replaces the same functions of the C library in the child, and [joins](join_run_of_parent) the run before `main`
//! begins. Any other child runs in real time.
//!
//! Only one process of a simulation runs at a time, and that process is said to have the *turn*. If a process exited or
//! was killed while it had the turn, the simulation would block forever. So for each child, a real thread in its parent
//! waits for the exit, removes the child from the simulated kernel, and passes the turn on.
//!
//! A simulated child is killed when its parent exits. It can start programs with `posix_spawn`, or replace itself with
//! `exec`, but it must not `fork`. The standard library's `Command` forks for `pre_exec`, and before glibc 2.29 also
//! for `current_dir`.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::Mutex;
use std::time::Duration;

use libc::{cpu_set_t, pid_t, posix_spawn_file_actions_t, posix_spawnattr_t};

use super::shared_memory::{self, pass_turn, real_pid, wait_for_turn};
use super::{Context, checked, enter, replace};
use crate::kernel::Kernel;
use crate::processes::{Process, ProcessId};
use crate::scheduler::Signal;
use crate::turn::{Call, Identity, LockedKernel};

/// The file name of the shared library that makes a child process part of the run.
pub const PRELOAD_LIBRARY: &str = "liboarlock_kernel_preload.so";

/// The virtual time that a program takes to start.
///
/// If starting took no time, a test that polls by running a tool in a loop would start far more processes than it does
/// in real time.
const LOAD_TIME: Duration = Duration::from_millis(50);

/// Attaches this process to its parent's simulation, and returns when the scheduler first lets this process run. The
/// preloaded library calls this before `main`. It panics if the parent is not simulated.
pub fn join_run_of_parent() {
    let kernel = shared_memory::inherited_kernel();
    // SAFETY: the call takes no pointer.
    unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::c_long::from(libc::SIGKILL)) };
    wait_for_turn(real_pid());

    let mut locked = LockedKernel::of(kernel);
    let process = locked.processes.with_real_pid(real_pid()).expect("the parent has added it");
    // If this process has just called `exec`, the simulated kernel still has the threads and sockets of the previous
    // program. Remove them.
    locked.remove_threads_and_descriptors(process);

    let context = Context::for_first_thread();
    let host = locked.processes.get(process).host;
    let thread = locked.scheduler.add_thread(host, process, context);
    locked.scheduler.make_runnable(thread);
    locked.replace_running_thread_if_removed();

    let identity = Identity { kernel, thread, host, process, context };
    context.switch_to(identity.next_context_of_process(locked));
    enter(identity);
    std::thread::sleep(LOAD_TIME);
}

/// # Safety
/// `environment` must be a list of C strings that ends with a null pointer.
unsafe fn preloads_kernel(environment: *const *mut c_char) -> bool {
    // SAFETY: see above.
    let entries = (0..).map(|position| unsafe { *environment.add(position) });
    entries.take_while(|entry| !entry.is_null()).any(|entry| {
        // SAFETY: see above.
        let entry = unsafe { CStr::from_ptr(entry) }.to_bytes();
        entry.strip_prefix(b"LD_PRELOAD=") == Some(PRELOAD_LIBRARY.as_bytes())
    })
}

/// Pins this real thread, and the processes that it starts, to one CPU.
///
/// Only one process of a simulation runs at a time, so more CPUs would not help. Waking a process on another CPU also
/// takes several times as long as waking it on the same one.
///
/// This also sets the scheduling policy `SCHED_BATCH`. Under the default policy, Linux often preempts a process as soon
/// as it wakes another. Linux must then switch back later, only so that the first process can go to sleep.
fn take_turns_on_this_processor() {
    // SAFETY: a set of zeros is valid, and the size is that of the set. If a call fails, runs are only slower.
    unsafe {
        // Use the raw system call. `sched_getcpu` reads a thread-local value, which here belongs to the sleeping real
        // thread that was created for this simulated thread (see `context.rs`).
        let mut processor = 0_u32;
        libc::syscall(libc::SYS_getcpu, &raw mut processor, 0_usize, 0_usize);
        let mut set: cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(processor as usize, &mut set);
        libc::sched_setaffinity(0, size_of::<cpu_set_t>(), &raw const set);

        if libc::sched_getscheduler(0) == libc::SCHED_OTHER {
            let parameter = libc::sched_param { sched_priority: 0 };
            libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameter);
        }
    }
}

/// What the thread that waits for a child's exit needs.
struct Watched {
    kernel: &'static Mutex<Kernel>,
    child: ProcessId,
    real_pid: pid_t,
}

/// Starts the real thread that waits for a child's exit. It does not use `std::thread`, whose threads take locks that
/// simulated threads also take.
fn start_watching(watched: Watched) {
    extern "C" fn watch(watched: *mut c_void) -> *mut c_void {
        // SAFETY: `start_watching` has given up this box.
        let Watched { kernel, child, real_pid } = *unsafe { Box::from_raw(watched.cast()) };
        // SAFETY: a `siginfo_t` of zeros is valid. The flags do not reap the child, so the simulated `waitpid` can
        // still get its exit status.
        let wait = || unsafe {
            let flags = libc::WEXITED | libc::WNOWAIT;
            checked(libc::waitid(
                libc::P_PID,
                real_pid.cast_unsigned(),
                &mut std::mem::zeroed(),
                flags,
            ))
        };
        while wait() == Err(libc::EINTR) {}

        // Wait until the scheduler passes the turn to the dead child, and act in its place. A child that was killed
        // from outside the simulation did not have the turn when it died.
        wait_for_turn(real_pid);
        let mut kernel = LockedKernel::of(kernel);
        kernel.processes.real_pids_below(child).into_iter().for_each(wait_for_exit);
        kernel.remove_process(child);
        kernel.replace_running_thread_if_removed();

        let next = kernel.scheduler.running_thread().process;
        let next = kernel.processes.get(next).real_pid;
        drop(kernel);
        pass_turn(next);
        std::ptr::null_mut()
    }

    let mut thread = 0;
    let watched = Box::into_raw(Box::new(watched)).cast();
    // SAFETY: the pointers are valid. Inside a simulated system call, this name refers to the C library's own function.
    unsafe {
        let error = libc::pthread_create(&raw mut thread, std::ptr::null(), watch, watched);
        assert_eq!(error, 0, "the machine has no room for a thread");
        libc::pthread_detach(thread);
    }
}

/// Blocks the real thread until a process that is being killed has closed its pipes and released its file locks.
fn wait_for_exit(real_pid: pid_t) {
    // SAFETY: the descriptor is new, and the pointer is to one entry. The first call fails if the process is gone.
    unsafe {
        let Ok(process @ 0..) = c_int::try_from(libc::syscall(libc::SYS_pidfd_open, real_pid, 0))
        else {
            return;
        };
        let mut entry = libc::pollfd { fd: process, events: libc::POLLIN, revents: 0 };
        while checked(libc::poll(&raw mut entry, 1, -1)) == Err(libc::EINTR) {}
        libc::close(process);
    }
}

/// Briefly gives another process the turn, so that it can join the run, handle a signal or die.
///
/// No simulated thread of the other process runs in that time. That process sees that the scheduler's running thread is
/// still the caller, and so returns the turn immediately.
fn lend_turn(to_real_pid: pid_t) {
    pass_turn(to_real_pid);
    wait_for_turn(real_pid());
}

fn send_signal(call: &Call, process: ProcessId, signal: c_int) {
    let mut kernel = call.kernel();
    let &mut Process { real_pid, has_exited, .. } = kernel.processes.get(process);
    match signal {
        _ if has_exited => {}
        libc::SIGSTOP => _ = kernel.scheduler.stopped.insert(process),
        libc::SIGCONT => _ = kernel.scheduler.stopped.remove(&process),
        _ => {
            drop(kernel);
            // SAFETY: the call takes no pointer. Inside a simulated system call, this name refers to the C library's
            // own function.
            unsafe { kill(real_pid, signal) };
            lend_turn(real_pid);
            // A handler usually writes to a pipe.
            call.kernel().scheduler.wake(Signal::Pipes, usize::MAX);
        }
    }
}

fn own_pid(call: &Call) -> pid_t {
    match call.identity.process {
        ProcessId::FIRST => 1000 + pid_t::from(call.host.number()),
        child => child.simulated_pid(),
    }
}

replace! {
    fn posix_spawnp(
        pid: *mut pid_t,
        program: *const c_char,
        actions: *const posix_spawn_file_actions_t,
        attributes: *const posix_spawnattr_t,
        arguments: *const *mut c_char,
        environment: *const *mut c_char
    ) -> c_int,
    |call, real| {
        // SAFETY: see the parent module.
        if !unsafe { preloads_kernel(environment) } {
            return Ok(real());
        }
        if !call.kernel().processes.are_several() {
            take_turns_on_this_processor();
        }
        shared_memory::publish(call.identity.kernel);
        let error = real();
        if error != 0 {
            return Ok(error);
        }

        // SAFETY: the real function has written it.
        let pid = unsafe { &mut *pid };
        let real_pid = *pid;
        let parent = Some(call.identity.process);
        let process = Process { real_pid, parent, host: call.host, has_exited: false };
        let child = call.kernel().processes.add(process);
        *pid = child.simulated_pid();

        start_watching(Watched { kernel: call.identity.kernel, child, real_pid });
        lend_turn(real_pid);
        Ok(0)
    }

    fn waitpid(pid: pid_t, status: *mut c_int, options: c_int) -> pid_t,
    |call, real| {
        let Some(child) = ProcessId::from_simulated_pid(pid) else { return checked(real()) };
        while !call.kernel().processes.get(child).has_exited {
            if options & libc::WNOHANG != 0 {
                return Ok(0);
            }
            call.wait(Signal::ProcessExit(child), None);
        }

        let real_pid = call.kernel().processes.get(child).real_pid;
        // SAFETY: see the parent module. Inside a simulated system call, this name refers to the C library's own
        // function.
        checked(unsafe { waitpid(real_pid, status, 0) }).map(|_| pid)
    }

    fn kill(pid: pid_t, signal: c_int) -> c_int,
    |call, real| {
        assert_ne!(pid, own_pid(call), "a signal to the calling process is not simulated");
        let Some(process) = ProcessId::from_simulated_pid(pid) else { return checked(real()) };
        send_signal(call, process, signal);
        Ok(0)
    }

    fn fork() -> pid_t,
    |call, real| {
        let are_several = call.kernel().processes.are_several();
        assert!(!are_several, "`fork` is not simulated: run this test in real time");
        checked(real())
    }

    fn getpid() -> pid_t,
    |call, _| Ok(own_pid(call))
}
