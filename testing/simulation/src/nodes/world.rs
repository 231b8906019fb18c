//! What all threads of a run share: the plan, the phase, the record of the faults, and the counts.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};
use oarlock_sync::random::SplitMix64;
use parking_lot::Mutex;

use super::plan::{Plan, is_gateway};
use crate::engine::counters::{Counter, Counters};
use crate::engine::invariant::{Checks, Invariant};
use crate::engine::random::{Draw, secs};

/// The host of all Redis clients. The operator is on host 0, whose links are never cut.
pub(super) const CLIENTS: Host = Host::new(100);

/// The host of [`Fault::RemovedGuest`].
pub(super) const GUEST: Host = Host::new(9);

/// After the last fault, everything must be well again within this time.
pub(super) const HEALING_MAX: Duration = secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Clients work, and faults strike.
    Faults,
    /// The faults have ended. Clients begin nothing new.
    Healing,
    /// The cluster is well, and clients make their last checks.
    Healed,
}

/// A fault that needs no disk and no vote may also strike a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    CutLink(Host, Host),
    /// A link between two leaders is cut, and stays so until slots have moved.
    CutLinkUnderMove(Host, Host),
    /// The node's link to the leader of a further group is cut, and stays so until that group has left.
    CutLinkUnderRemoval(Host),
    /// The node reaches no other node, but its clients reach it.
    Isolation(Host),
    Pause(Host),
    Kill(Host),
    /// The node is asked to stop, as by `SIGTERM`.
    Stop(Host),
    /// The node's clients are cut off, and then it dies. So replies are lost that it has sent.
    Vanishing(Host),
    FullDisk(Host),
    SlowDisk(Host),
    /// The node is down for a while, and then its disk writes snapshots slowly.
    SlowSnapshot(Host),
    /// The node comes back with an empty directory, writes its first snapshot slowly, and vanishes meanwhile.
    EmptyDirectory(Host),
    /// All nodes die, and come back at each other's addresses. This one has lost its directory meanwhile.
    Rotation(Host),
    /// A further node joins, which is in no list but its own. It is removed by hand, and keeps running.
    RemovedGuest,
    Overload(Host),
    WrongClock(Host),
}

impl Fault {
    /// Whether the node's threads may not run when they should, or its packets may not reach its clients.
    pub(super) fn delays(self, node: Host) -> bool {
        use Fault::{EmptyDirectory, Overload, Pause, SlowDisk, Vanishing};
        matches!(self, Pause(it) | Vanishing(it) | EmptyDirectory(it) | SlowDisk(it) | Overload(it) if it == node)
    }

    /// Whether the node's process ends.
    pub(super) fn ends(self, node: Host) -> bool {
        use Fault::{EmptyDirectory, Kill, Rotation, SlowSnapshot, Stop, Vanishing};
        (matches!(self, Rotation(_)) && !is_gateway(node))
            || matches!(self, Kill(it) | Stop(it) | Vanishing(it) | SlowSnapshot(it) | EmptyDirectory(it) if it == node)
    }
}

/// A fault and its time. One that lasts still ends at [`Duration::MAX`].
#[derive(Clone, Debug)]
pub(super) struct Episode {
    pub(super) fault: Fault,
    pub(super) time: Range<Duration>,
}

pub(super) struct World {
    pub(super) plan: Plan,
    /// The folder for the nodes' directories.
    pub(super) dir: PathBuf,
    pub(super) episodes: Mutex<Vec<Episode>>,
    pub(super) counters: Mutex<Counters>,
    pub(super) checks: Mutex<Checks>,
    phase: AtomicU8,
    may_evict: AtomicBool,
    random: Mutex<SplitMix64>,
}

impl World {
    pub(super) fn new(plan: Plan, dir: PathBuf, random: SplitMix64) -> Self {
        Self {
            plan,
            dir,
            episodes: Mutex::default(),
            counters: Mutex::default(),
            checks: Mutex::default(),
            phase: AtomicU8::new(Phase::Faults as u8),
            may_evict: AtomicBool::new(false),
            random: Mutex::new(random),
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        note(format_args!("{phase:?}"));
        self.phase.store(phase as u8, Ordering::Relaxed);
    }

    pub(super) fn is_before(&self, phase: Phase) -> bool {
        self.phase.load(Ordering::Relaxed) < phase as u8
    }

    pub(super) fn has_faults(&self) -> bool {
        self.is_before(Phase::Healing)
    }

    pub(super) fn wait_until_healed(&self) {
        while self.is_before(Phase::Healed) {
            std::thread::sleep(secs(1));
        }
    }

    pub(super) fn backup_dir(&self) -> PathBuf {
        self.dir.join("scheduled")
    }

    /// Whether all wall clocks have been right so far.
    pub(super) fn have_clocks_agreed(&self) -> bool {
        let mut faults = self.faults_during(Duration::ZERO..elapsed()).into_iter();
        !self.plan.begins_with_wrong_clock && !faults.any(|it| matches!(it, Fault::WrongClock(_)))
    }

    pub(super) fn begin_eviction(&self) {
        self.may_evict.store(true, Ordering::Relaxed);
    }

    /// Whether a key with an expiry may have gone before its time.
    pub(super) fn may_evict(&self) -> bool {
        self.may_evict.load(Ordering::Relaxed)
    }

    /// The faults that lasted during any part of `time`.
    pub(super) fn faults_during(&self, time: Range<Duration>) -> Vec<Fault> {
        let episodes = self.episodes.lock();
        let overlaps = |it: &&Episode| it.time.start <= time.end && time.start <= it.time.end;
        episodes.iter().filter(overlaps).map(|episode| episode.fault).collect()
    }

    /// When the episode of `fault` began that lasted at `time`, if one did.
    pub(super) fn start_of(&self, fault: Fault, time: Duration) -> Option<Duration> {
        let episodes = self.episodes.lock();
        let episode = episodes.iter().find(|it| it.fault == fault && it.time.contains(&time))?;
        Some(episode.time.start)
    }

    /// Whether any fault [delays](Fault::delays) `node` during `time`.
    pub(super) fn is_delayed(&self, node: Host, time: Range<Duration>) -> bool {
        self.faults_during(time).into_iter().any(|fault| fault.delays(node))
    }

    pub(super) fn count(&self, counter: Counter) {
        self.counters.lock().add(counter, 1);
    }

    /// See [`Checks::require`].
    #[track_caller]
    pub(super) fn require(
        &self,
        invariant: Invariant,
        holds: bool,
        describe: impl FnOnce() -> String,
    ) {
        let description = if holds { String::new() } else { describe() };
        self.checks.lock().require(invariant, holds, || description);
    }

    /// Calls `attempt` until it gives a value. Fails the run with its last complaint after `limit`.
    #[track_caller]
    pub(super) fn eventually<T>(
        &self,
        invariant: Invariant,
        limit: Duration,
        mut attempt: impl FnMut() -> Result<T, String>,
    ) -> T {
        let deadline = elapsed() + limit;
        loop {
            match attempt() {
                Ok(value) => {
                    self.checks.lock().passed(invariant);
                    return value;
                }
                Err(complaint) if elapsed() >= deadline => {
                    self.require(invariant, false, || format!("after {limit:?}: {complaint}"));
                }
                Err(_) => std::thread::sleep(secs(1) / 4),
            }
        }
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        self.random.lock().pick(choices)
    }

    pub(super) fn any_node(&self) -> Host {
        self.pick(&self.plan.nodes)
    }

    pub(super) fn below(&self, limit: u64) -> u64 {
        self.random.lock().below(limit)
    }

    pub(super) fn permille(&self, permille: u64) -> bool {
        self.random.lock().permille(permille)
    }

    pub(super) fn duration(&self, range: Range<Duration>) -> Duration {
        self.random.lock().duration(range)
    }

    /// Sleeps for any time in `range`.
    pub(super) fn pause(&self, range: Range<Duration>) {
        std::thread::sleep(self.duration(range));
    }
}

/// How long it is until the next of the moments at which many clients send a command together.
pub(super) fn time_to_beat() -> Duration {
    const BEAT_MICROS: u64 = 300_000;
    Duration::from_micros(BEAT_MICROS - elapsed().as_micros() as u64 % BEAT_MICROS)
}

/// Writes a line of the run's trace.
pub(super) fn note(text: fmt::Arguments<'_>) {
    log::info!(target: "SIM", "{text}");
}

/// The name of a node's host in the trace. The node's id differs from that number once it was replaced.
pub(super) fn name_of(node: Host) -> String {
    format!("H{}", node.number())
}

pub(super) fn client_addr(node: Host) -> String {
    format!("{}:7001", node.address())
}

pub(super) fn peer_addr(node: Host) -> String {
    format!("{}:7101", node.address())
}
