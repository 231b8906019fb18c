//! The baseline of a put: the time that this machine takes for a sync, a round trip over the
//! loopback device and a thread wake-up, with nothing built on them.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use crate::disk_baseline::DiskBaseline;
use crate::document::median;

/// How often each step is measured.
const TIMES: usize = 2000;
/// The size of a put on the wire.
const PUT_BYTES: usize = 300;
/// The log is written in blocks of this size.
const BLOCK_BYTES: usize = 4096;
/// The number of nodes that write to the disk at once.
const NODES: usize = 3;

/// The median time of each step, in microseconds.
pub(crate) struct Baseline {
    /// Writing and syncing a batch.
    pub(crate) sync: f64,
    /// Writing and syncing a batch while two other threads do the same.
    pub(crate) shared_sync: f64,
    /// Sending a batch and receiving a short reply.
    pub(crate) round_trip: f64,
    /// One thread waking another.
    pub(crate) wake_up: f64,
}

impl Baseline {
    /// The sum of the steps that a put cannot avoid, in microseconds.
    ///
    /// The round trips are client to leader and leader to follower. The wake-ups are those of the
    /// follower's log writer, the leader's applier and the thread that answers the client.
    pub(crate) fn of_a_put(&self) -> f64 {
        self.shared_sync + 2.0 * self.round_trip + 3.0 * self.wake_up
    }
}

/// Measures baselines. It has one file for each node.
pub(crate) struct Probe {
    disks: Vec<DiskBaseline>,
}

impl Probe {
    /// Creates the files below `dir`.
    pub(crate) fn new(dir: &Path) -> Self {
        let disks = (0..NODES).map(|node| {
            let dir = dir.join(format!("baseline-{node}"));
            std::fs::create_dir_all(&dir).expect("the data directory can be created");
            DiskBaseline::new(&dir, 16 << 20)
        });
        Self { disks: disks.collect() }
    }

    /// Measures every step, with `puts` puts in a batch.
    pub(crate) fn measure(&mut self, puts: usize, is_test: bool) -> Baseline {
        let times = if is_test { 20 } else { TIMES };
        let batch = &vec![7; (puts * PUT_BYTES).next_multiple_of(BLOCK_BYTES)];
        let sync = timed(times, || self.disks[0].append(batch));
        let shared_sync = std::thread::scope(|scope| {
            let disks = self.disks.iter_mut();
            let all = disks.map(|disk| scope.spawn(|| timed(times, || disk.append(batch))));
            let all: Vec<_> = all.collect();
            median(
                all.into_iter().map(|one| one.join().expect("a writer does not panic")).collect(),
            )
        });
        let round_trip = round_trip(times, puts * PUT_BYTES);
        let wake_up = two_wake_ups(times) / 2.0;

        Baseline { sync, shared_sync, round_trip, wake_up }
    }
}

/// The median time of `f`, in microseconds.
fn timed(times: usize, mut f: impl FnMut()) -> f64 {
    let all = (0..times).map(|_| {
        let began = Instant::now();
        f();
        began.elapsed().as_secs_f64() * 1e6
    });
    median(all.collect())
}

/// The time to send `len` bytes to another thread over TCP and to receive a short reply.
fn round_trip(times: usize, len: usize) -> f64 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("bound");
    let echo = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        stream.set_nodelay(true).expect("TCP_NODELAY can be set");
        let mut bytes = vec![0; len];
        while stream.read_exact(&mut bytes).is_ok() {
            stream.write_all(&bytes[..PUT_BYTES]).expect("the reply is sent");
        }
    });
    let mut stream = TcpStream::connect(addr).expect("the echo thread listens");
    stream.set_nodelay(true).expect("TCP_NODELAY can be set");
    let message = vec![1; len];
    let micros = timed(times, || {
        stream.write_all(&message).expect("the message is sent");
        stream.read_exact(&mut [0; PUT_BYTES]).expect("the reply arrives");
    });
    drop(stream);
    echo.join().expect("the echo thread does not panic");
    micros
}

/// The time for one thread to wake another and to be woken by it.
fn two_wake_ups(times: usize) -> f64 {
    // The parity of the counter says which thread has the turn.
    let shared = Arc::new((Mutex::new(0), Condvar::new()));
    let pass = |shared: &(Mutex<usize>, Condvar), mine: usize| {
        let (turn, changed) = shared;
        let mut turn = turn.lock().expect("no thread panics");
        while *turn % 2 != mine {
            turn = changed.wait(turn).expect("no thread panics");
        }
        *turn += 1;
        changed.notify_all();
    };
    let other = Arc::clone(&shared);
    let thread = std::thread::spawn(move || (0..times).for_each(|_| pass(&other, 1)));
    let micros = timed(times, || pass(&shared, 0));
    thread.join().expect("the other thread does not panic");
    micros
}
