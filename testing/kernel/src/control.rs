//! What a test calls: it begins a run, starts threads on hosts, and causes faults.
//!
//! All but [`run`] panic on a thread that is not simulated.

use std::ops::Range;
use std::sync::Mutex;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use crate::c_library;
use crate::disk::Disk;
use crate::host::Host;
use crate::kernel::{Kernel, WALL_START};
use crate::turn::{Call, Identity};

/// Runs `main` as the first thread of a new simulation. The threads that are left when it returns never run
/// again, and keep their memory and their files.
///
/// No other thread of the process may work meanwhile. The standard library has locks for the whole process, and a
/// simulated thread that waits for one is woken only by a thread of its own run.
pub fn run<T: Send>(seed: u64, main: impl FnOnce() -> T + Send) -> T {
    struct Leave;

    impl Drop for Leave {
        fn drop(&mut self) {
            Identity::give_up();
        }
    }

    let mut kernel = Kernel::new(seed);
    let first = kernel.scheduler.add_thread(Host::default());
    let identity = Identity { kernel: Box::leak(Box::new(Mutex::new(kernel))), thread: first };

    // A new thread has drawn no keys for hash maps yet.
    let result = thread::scope(|scope| {
        let simulate = || {
            c_library::stay_on_this_processor();
            c_library::enlarge_futex_table();
            c_library::enter(identity);
            let _leave = Leave;
            assert!(c_library::is_replaced(), "the C library's functions were not replaced");
            main()
        };
        scope.spawn(simulate).join()
    });
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn call() -> Call {
    Call::begin().expect("this thread was started within `oarlock_kernel::run`")
}

/// The virtual time since the start of the run.
pub fn elapsed() -> Duration {
    call().kernel().scheduler.now
}

/// What a wall clock shows that is right.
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
    call().kernel().network.set_cut(one, other, true);
}

/// Ends a [`cut`]. A connection goes on at its next retransmission.
pub fn mend(one: Host, other: Host) {
    call().kernel().network.set_cut(one, other, false);
}

/// Sets how long a packet takes.
pub fn set_latency(latency: Range<Duration>) {
    call().kernel().network.latency = latency;
}

/// Sets how many bytes a socket accepts for sending before its peer reads them. This applies to new sockets.
pub fn set_send_buffer_bytes(bytes: usize) {
    call().kernel().network.send_buffer_bytes = bytes;
}

impl Host {
    /// The host of the current thread, or `None` if the thread is not simulated.
    pub fn current() -> Option<Self> {
        Call::begin().map(|call| call.host)
    }

    /// Starts a thread on this host.
    pub fn spawn<T: Send + 'static>(
        self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let move_to = |host| {
            let call = call();
            call.kernel().scheduler.thread(call.identity.thread).host = host;
            call.host
        };

        let own = move_to(self);
        let spawned = thread::Builder::new().name(name.to_owned()).spawn(work);
        move_to(own);
        spawned.expect("the machine has room for a thread")
    }

    /// Ends all threads of the host, and closes their sockets and files, as `kill -9` does.
    pub fn kill(self) {
        let call = call();
        assert_ne!(call.host, self, "a thread cannot kill its own host");
        let mut kernel = call.kernel();

        for thread in kernel.scheduler.threads_of(self) {
            kernel.scheduler.remove_thread(thread);
        }
        for descriptor in kernel.descriptors.of_host(self) {
            kernel.close(descriptor).expect("the descriptor was just listed");
        }
        kernel.files.retain(|&descriptor, file| {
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

    /// Stops the host's threads as `SIGSTOP` does, or lets them go on. Its TCP still accepts and acknowledges.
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

    /// Changes the host's disk.
    pub fn change_disk(self, change: impl FnOnce(&mut Disk)) {
        change(call().kernel().disk(self));
    }
}
