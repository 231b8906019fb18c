//! Sets up the simulated kernel as one machine whose processes talk over loopback.

use std::ops::Range;
use std::time::Duration;

use oarlock_kernel::Host;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit on a test's real CPU time, after which Linux ends it with `SIGXCPU`. A thread that spins without a system
/// call stops the virtual clock, so no timeout would end such a test. CPU time is used because it does not depend on
/// the load of the machine.
const CPU_SECONDS_MAX: u64 = 300;

/// Linux lets a socket's send buffer grow to this size by default (`net.ipv4.tcp_wmem`).
const SEND_BUFFER_BYTES: usize = 4 << 20;

pub(crate) fn run(seed: u64, sync_time: Range<Duration>, body: impl FnOnce() + Send) {
    let inherited = getrlimit(Resource::Cpu);
    let seconds = inherited.current.map_or(CPU_SECONDS_MAX, |limit| limit.min(CPU_SECONDS_MAX));
    setrlimit(Resource::Cpu, Rlimit { current: Some(seconds), ..inherited })
        .expect("a process may lower its limits");

    oarlock_kernel::run(seed, || {
        // On loopback, the peer can read the bytes as soon as `write` has returned. Tests rely on that order.
        oarlock_kernel::set_latency(Duration::ZERO..Duration::ZERO);
        oarlock_kernel::set_send_buffer_bytes(SEND_BUFFER_BYTES);
        Host::default().change_disk(|disk| disk.sync_time = sync_time);
        body();
    });
}
