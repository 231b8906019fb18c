//! The API for tests: starts a run, starts threads on hosts, and injects faults.
//!
//! Every function that acts on a run panics on a thread that is not simulated. Start a simulation with [`run`].

use std::ops::Range;
use std::sync::Mutex;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use crate::c_library::{self, Context, Sharing};
use crate::disk::Disk;
use crate::host::Host;
use crate::kernel::{Kernel, WALL_START, new_process_id};
use crate::processes::ProcessId;
use crate::turn::{Call, Identity};

/// Runs `main` as the first thread of a new simulation. Threads that remain when it returns never run again, and their
/// memory and files are leaked.
///
/// No other thread of the process may be active during a run. The standard library has process-wide locks, and a
/// simulated thread that waits for one can be woken only by a thread of its own run.
pub fn run<T: Send>(seed: u64, main: impl FnOnce() -> T + Send) -> T {
    struct Leave;

    impl Drop for Leave {
        fn drop(&mut self) {
            Identity::give_up();
        }
    }

    // Run the simulation on a new thread. Rust draws the random keys of `HashMap` once per thread, and a new thread
    // draws them from the seeded generator.
    let result = thread::scope(|scope| {
        let simulate = || {
            c_library::enter(first_thread_of_new_kernel(seed));
            let _leave = Leave;
            assert!(c_library::is_replaced(), "the C library's functions were not replaced");
            main()
        };
        scope.spawn(simulate).join()
    });
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn first_thread_of_new_kernel(seed: u64) -> Identity {
    let host = Host::default();
    let process = ProcessId::FIRST;
    let context = Context::for_first_thread();

    let _sharing = Sharing::begin();
    let mut kernel = Kernel::new(seed, c_library::real_pid());
    let thread = kernel.scheduler.add_thread(host, process, context);
    Identity { kernel: Box::leak(Box::new(Mutex::new(kernel))), thread, host, process, context }
}

fn call() -> Call {
    Call::begin().expect("this thread was started within `oarlock_kernel::run`")
}

/// The virtual time since the start of the run.
pub fn elapsed() -> Duration {
    call().kernel().scheduler.now
}

/// The simulated wall-clock time, without any host's clock error.
pub fn true_wall_time() -> SystemTime {
    SystemTime::UNIX_EPOCH + WALL_START + elapsed()
}

/// A hash of which thread has run at which time. It shows whether two runs were the same.
pub fn fingerprint() -> u64 {
    call().kernel().scheduler.fingerprint
}

/// How many turns the threads have had.
pub fn switches() -> u64 {
    call().kernel().scheduler.switches
}

/// Lets no packet pass between two hosts, in either direction.
pub fn cut(one: Host, other: Host) {
    cut_one_way(one, other);
    cut_one_way(other, one);
}

/// Drops the packets that `from` sends to `to`, including TCP acknowledgements. Data from `to` to `from` is therefore
/// never acknowledged, and also stops after its first few packets.
pub fn cut_one_way(from: Host, to: Host) {
    call().kernel().network.links.link(from, to).is_cut = true;
}

/// Heals a [`cut`] or a [`cut_one_way`]. A connection resumes at its next retransmission.
pub fn heal(one: Host, other: Host) {
    for (from, to) in [(one, other), (other, one)] {
        call().kernel().network.links.link(from, to).is_cut = false;
    }
}

/// Limits how many bytes per second pass between two hosts in each direction, or with `None` lifts the limit. The
/// connections between the hosts share that bandwidth equally.
pub fn set_bandwidth(one: Host, other: Host, bytes_per_second: Option<u64>) {
    for (from, to) in [(one, other), (other, one)] {
        call().kernel().network.links.link(from, to).bytes_per_second = bytes_per_second;
    }
}

/// Sets how long a packet takes.
pub fn set_latency(latency: Range<Duration>) {
    call().kernel().network.latency = latency;
}

/// Sets how many bytes a socket accepts for sending before its peer reads them. This applies to new sockets.
pub fn set_send_buffer_bytes(bytes: usize) {
    call().kernel().network.send_buffer_bytes = bytes;
}

/// Puts all new sockets on host 0, so that all hosts reach each other over loopback. Hosts then differ only in their
/// clocks and disks, like containers that use the network of their machine.
pub fn share_network() {
    call().kernel().network.is_shared = true;
}

impl Host {
    /// The host of the current thread, or `None` if the thread is not simulated.
    pub fn current() -> Option<Self> {
        Identity::current().map(|identity| identity.host)
    }

    /// Starts a thread on this host.
    pub fn spawn<T: Send + 'static>(
        self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let spawned = self.enter(|| thread::Builder::new().name(name.to_owned()).spawn(work));
        spawned.expect("the machine has room for a thread")
    }

    /// Calls `action` as if the current thread were on this host. So `action` uses this host's clock and disk, and the
    /// threads and the child processes that it starts belong to this host.
    pub fn enter<T>(self, action: impl FnOnce() -> T) -> T {
        let own = call().identity;
        Identity { host: self, ..own }.assume();
        let result = action();
        own.assume();
        result
    }

    /// Ends all threads of the host, and closes their sockets and files, as `kill -9` does. Threads that are started on
    /// the host afterwards appear to belong to a new process.
    pub fn kill(self) {
        let call = call();
        assert_ne!(call.host, self, "a thread cannot kill its own host");
        let mut kernel = call.kernel();
        assert!(!kernel.processes.are_several(), "kill a child process with a signal");

        if let Some(process) = kernel.host_process(self) {
            process.id = new_process_id();
        }
        c_library::reset_heap_count(self);
        kernel.scheduler.remove_threads(|thread| thread.host == self);
        kernel.close_descriptors(|owner| owner.host == self);
        kernel.files.retain(|&(_, descriptor), file| {
            if file.host == self {
                c_library::close_for_the_dead(descriptor);
            }
            file.host != self
        });
    }

    /// Like [`kill`](Self::kill), but the sockets send nothing more, as if the machine had been reset. Its files
    /// keep all that was written.
    pub fn kill_silently(self) {
        call().kernel().network.forget(self);
        self.kill();
    }

    /// Suspends the host's threads as `SIGSTOP` does, or resumes them. While the host is paused, its TCP stack still
    /// accepts connections and acknowledges data.
    pub fn set_paused(self, is_paused: bool) {
        let call = call();
        let paused = &mut call.kernel().scheduler.paused;
        if is_paused {
            paused.insert(self);
        } else {
            paused.remove(&self);
        }
    }

    /// Sets whether the host's threads lose their processor now and then, for up to 20 ms.
    pub fn set_overloaded(self, is_overloaded: bool) {
        let call = call();
        let overloaded = &mut call.kernel().overloaded;
        if is_overloaded {
            overloaded.insert(self);
        } else {
            overloaded.remove(&self);
        }
    }

    /// Sets the host's wall clock ahead of the true time, or with a negative number behind it.
    pub fn set_wall_error_millis(self, millis: i64) {
        call().kernel().wall_errors.insert(self, millis);
    }

    /// Sets the amount of memory that the host appears to have, and the speed of its CPU. Both apply to threads that
    /// are started afterwards. `step_time` is the virtual time of one step, which is the unit in which the work of Lua
    /// scripts is counted.
    ///
    /// The defaults are 8 GiB and 20 ns. Host 0 is the real machine, on which a script takes no virtual time. A child
    /// process sees the real machine's hardware on every host.
    pub fn set_hardware(self, memory_bytes: u64, step_time: Duration) {
        let call = call();
        let mut kernel = call.kernel();
        let process = kernel.host_process(self).expect("host 0 has the real machine's hardware");
        process.memory_bytes = memory_bytes;
        process.step_time = step_time;
    }

    /// The most bytes that the host has had allocated at one time, since it was last killed. This is 0 unless the
    /// program uses the [`CountingAllocator`](crate::CountingAllocator).
    pub fn peak_heap_bytes(self) -> u64 {
        c_library::peak_heap_bytes(self)
    }

    /// Changes the host's disk.
    pub fn change_disk(self, change: impl FnOnce(&mut Disk)) {
        let call = call();
        let mut kernel = call.kernel();
        let mut disk = kernel.disk(self).clone();
        change(&mut disk);
        // Store a second clone, so that all strings in the disk are allocated in shared memory. Only allocations under
        // the kernel's lock go there, and `change` may have stored a string that was allocated earlier.
        *kernel.disk(self) = disk.clone();
    }
}
