//! Benchmarks of the library, with three peers in one process: the latencies of single calls, and with Criterion
//! the writes of many callers and of several groups. The logs are in memory or on disk.
//! The network has no faults and no delays, so the figures are those of Oarlock's own code.
//!
//! `cargo bench --bench raft` runs all benchmarks. Append `-- latencies` to measure only the latencies of single calls.
//! Append `-- --write` instead to measure only those latencies and update their table in `docs/library/raft.md`.

#[expect(dead_code, reason = "this bench has its table on a page of its own")]
mod document;

use std::assert_matches;
use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, Throughput};
use oarlock_labrpc::Network;
use oarlock_raft::{
    ApplyMsg, EntryId, PeerId, Raft, Replicated, ReplicatedOptions, RestoreError, StateMachine,
};
use oarlock_rpc_core::codec::Wire;
use oarlock_rpc_core::{Completion, End, Method, Router, Service, UnknownMethod};
use oarlock_storage::{DiskOptions, DiskPersister, MemoryPersister, Persister};

/// The size of a small value in a key-value store.
const COMMAND_BYTES: usize = 256;
const CALLERS: [u64; 3] = [1, 16, 64];
/// The numbers of groups that share the process.
const GROUPS: [usize; 3] = [1, 2, 4];
const CALLERS_OF_A_GROUP: u64 = 16;
/// The calls of each kind whose latency is measured.
const CALLS: usize = 2000;
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(serde::Serialize, serde::Deserialize)]
struct Put(Vec<u8>);
impl Wire for Put {}

/// A state machine that keeps only the last command, so that applying costs almost nothing.
#[derive(Default)]
struct Last(Vec<u8>);

impl StateMachine for Last {
    type Command = Put;
    type Output = usize;

    fn apply(&mut self, _id: EntryId, Put(value): Put) -> usize {
        self.0 = value;
        self.0.len()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0 = snapshot.to_vec();
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
enum Medium {
    Memory,
    Disk,
}

impl Medium {
    /// The persister of peer `id`. A directory is added to `dirs`.
    fn persister(self, id: u64, dirs: &mut Vec<tempfile::TempDir>) -> Box<dyn Persister> {
        match self {
            Self::Memory => Box::new(MemoryPersister::new()),
            Self::Disk => {
                let dir = tempfile::tempdir().expect("a temporary directory");
                let options = DiskOptions { cluster_id: Some(1), ..DiskOptions::new(id) };
                let persister =
                    DiskPersister::open(dir.path(), options).expect("a new directory opens");
                dirs.push(dir);
                Box::new(persister)
            }
        }
    }
}

/// A new, enabled end by which `from` calls the server `to`.
fn link(network: &Network, from: impl Display, to: impl Display) -> Arc<dyn End> {
    let name = format!("{from}-{to}");
    let end = network.make_end(&name);
    network.connect(&name, to);
    network.enable(&name, true);
    end
}

/// Three peers with their network and their directories.
struct Cluster {
    peers: Vec<Replicated<Last>>,
    _network: Network,
    _dirs: Vec<tempfile::TempDir>,
}

impl Cluster {
    fn start(medium: Medium) -> Self {
        let network = Network::new(1);
        let ids = [1, 2, 3].map(PeerId);
        let mut dirs = Vec::new();
        let mut peers = Vec::new();
        for id in ids {
            let others = ids.into_iter().filter(|&to| to != id);
            let ends: BTreeMap<_, _> = others.map(|to| (to, link(&network, id, to))).collect();
            let persister = medium.persister(id.0, &mut dirs);
            let options = ReplicatedOptions::default();
            let peer = Replicated::open(id, ends, persister, Last::default(), options)
                .expect("an empty peer starts");
            let service = Router::new().with("Raft", peer.service());
            network.add_server(id, Arc::new(service));
            peers.push(peer);
        }
        Self { peers, _network: network, _dirs: dirs }
    }

    fn leader(&self) -> &Replicated<Last> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let (_, leader) = self.peers[0].wait_for_leader((0, None), deadline);
        let leader = &self.peers[leader.expect("a leader within 10 s").0 as usize - 1];
        // Wait until the new leader reports that it leads. It does so only after it has
        // bootstrapped the cluster.
        leader.wait_for_leader((0, None), deadline);
        leader
    }
}

/// The time `count` writes take from `callers` threads that each wait for their answers.
fn closed_loop(leader: &Replicated<Last>, callers: u64, count: u64) -> Duration {
    let left = AtomicU64::new(count);
    let start = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..callers {
            scope.spawn(|| {
                let put = Put(vec![7; COMMAND_BYTES]);
                while left
                    .try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1))
                    .is_ok()
                {
                    assert_eq!(leader.submit(&put).expect("a leader commits"), COMMAND_BYTES);
                }
            });
        }
    });
    start.elapsed()
}

fn writes(criterion: &mut Criterion) {
    for medium in [Medium::Memory, Medium::Disk] {
        let cluster = Cluster::start(medium);
        let leader = cluster.leader();
        let name = format!("write/{medium:?}").to_lowercase();
        let mut group = criterion.benchmark_group(name);
        group.measurement_time(Duration::from_secs(3)).warm_up_time(Duration::from_secs(1));
        group.sample_size(20).throughput(Throughput::Elements(1));
        for callers in CALLERS {
            let id = BenchmarkId::new("throughput", callers);
            group.bench_function(id, |bencher| {
                bencher.iter_custom(|count| closed_loop(leader, callers, count));
            });
        }
        group.finish();
    }
}

/// Replies with the bytes of the request.
struct Echo;

impl Service for Echo {
    fn handle(&self, _method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        reply.reply(args.to_vec());
        Ok(())
    }
}

/// Measures `count` calls, and returns their durations in ascending order. Another `count / 10`
/// calls run first as a warm-up.
fn times_of(count: usize, mut call: impl FnMut()) -> Vec<Duration> {
    let time = |_| {
        let began = Instant::now();
        call();
        began.elapsed()
    };
    let mut times: Vec<Duration> = (0..count / 10 + count).map(time).collect();
    times.drain(..count / 10);
    times.sort_unstable();
    times
}

fn times_of_echo(count: usize) -> Vec<Duration> {
    let network = Network::new(1);
    let end = link(&network, "client", 1);
    network.add_server(1, Arc::new(Router::new().with("Echo", Arc::new(Echo))));
    let echo = Method::urgent("Echo.Echo");
    times_of(count, || drop(end.call(echo, vec![7; COMMAND_BYTES]).wait().expect("no faults")))
}

/// The times from `Raft::start` to the command's arrival on the leader's apply channel.
fn times_of_start(count: usize, medium: Medium) -> Vec<Duration> {
    let network = Network::new(1);
    let mut dirs = Vec::new();
    let peers = [0, 1, 2].map(|me: usize| {
        let ends = (0..3).map(|to| link(&network, me, to)).collect();
        let (apply_ch, applied) = crossbeam_channel::unbounded();
        let persister = medium.persister(me as u64 + 1, &mut dirs);
        let raft = Raft::make(ends, me, persister, apply_ch).expect("an empty peer starts");
        network.add_server(me, raft.service());
        (raft, applied)
    });
    let deadline = Instant::now() + Duration::from_secs(60);
    let (leader, applied) = loop {
        if let Some(leader) = peers.iter().find(|(raft, _)| raft.get_state().1) {
            break leader;
        }
        assert!(Instant::now() < deadline, "no leader was elected");
        std::thread::sleep(Duration::from_millis(20));
    };

    times_of(count, || {
        let started = leader.start(vec![7; COMMAND_BYTES]);
        let message = applied.recv_timeout(WAIT_TIMEOUT).expect("a leader commits");
        assert_matches!(message, ApplyMsg::Command { index, .. } if index == started.index);
    })
}

/// The table of latencies, from `count` calls of each kind.
fn latencies(count: usize) -> String {
    let profile = if cfg!(debug_assertions) { "dev" } else { "bench" };
    let mut table = format!("{} The build has the profile `{profile}`.\n\n", document::machine());
    table += "| call | median, µs | p99, µs |\n|---|---|---|\n";
    let mut add_row = |call: &str, times: Vec<Duration>| {
        let micros = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e6;
        let [median, p99] = [50, 99].map(micros).map(document::grouped);
        writeln!(table, "| {call} | {median} | {p99} |").expect("a string has room");
    };

    add_row("a call of labrpc, with its reply", times_of_echo(count));
    for (medium, place) in [(Medium::Memory, "in memory"), (Medium::Disk, "on disk")] {
        let call = format!("from `Raft::start` to the leader's apply channel, logs {place}");
        add_row(&call, times_of_start(count, medium));

        let cluster = Cluster::start(medium);
        let leader = cluster.leader();
        let put = Put(vec![7; COMMAND_BYTES]);
        let submit = || _ = leader.submit(&put).expect("a leader commits");
        add_row(&format!("`Replicated::submit`, logs {place}"), times_of(count, submit));
    }

    let cluster = Cluster::start(Medium::Memory);
    let leader = cluster.leader();
    let read = || _ = leader.read(|last| last.0.len()).expect("a leader reads");
    add_row("`Replicated::read`", times_of(count, read));
    table
}

/// Independent groups, which share only the processors, the allocator and the disk.
fn groups(criterion: &mut Criterion) {
    for medium in [Medium::Memory, Medium::Disk] {
        let name = format!("groups/{medium:?}").to_lowercase();
        let mut group = criterion.benchmark_group(name);
        group.measurement_time(Duration::from_secs(3)).warm_up_time(Duration::from_secs(1));
        group.sample_size(20);
        for count in GROUPS {
            let clusters: Vec<Cluster> = (0..count).map(|_| Cluster::start(medium)).collect();
            let leaders: Vec<_> = clusters.iter().map(Cluster::leader).collect();
            // One iteration is one write in each group, so the rate is the sum over all groups.
            group.throughput(Throughput::Elements(count as u64));
            group.bench_function(BenchmarkId::from_parameter(count), |bencher| {
                bencher.iter_custom(|writes| {
                    let start = Instant::now();
                    std::thread::scope(|scope| {
                        for leader in &leaders {
                            scope.spawn(|| closed_loop(leader, CALLERS_OF_A_GROUP, writes));
                        }
                    });
                    start.elapsed()
                });
            });
        }
        group.finish();
    }
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let has = |word: &str| args.iter().any(|arg| arg == word);
    let wants_only_latencies = has("latencies") || has("--write");
    let has_filter = args.iter().any(|arg| !arg.starts_with('-'));

    // The page says that its table comes from `cargo bench`, which optimises the build.
    if has("--write") && cfg!(debug_assertions) {
        eprintln!("error: a debug build may not update the table; run `benches/measure raft`");
        std::process::exit(2);
    }

    if wants_only_latencies || !has_filter {
        let is_measured = has("--bench") && !has("--test");
        let table = latencies(if is_measured { CALLS } else { 1 });
        println!("{table}");
        if is_measured && has("--write") {
            document::write_in("docs/library/raft.md", "latencies", &table);
        }
    }

    if !wants_only_latencies {
        let mut criterion = Criterion::default().configure_from_args();
        writes(&mut criterion);
        groups(&mut criterion);
        criterion.final_summary();
    }
}
