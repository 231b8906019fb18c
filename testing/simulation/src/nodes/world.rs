//! The state that all threads of a run share: the run's parameters, its current phase, the event counters, and a record
//! of when each fault and each documented exception (`Excuse`) was in effect.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};
use oarlock_sync::random::SplitMix64;
use parking_lot::Mutex;

use super::coverage::Activity;
use super::excuse::{Excuse, overlap};
use super::features::Feature;
use super::known_bugs::KnownBug;
use super::large_replies::LargeReplies;
use super::plan::{Plan, is_gateway, workload_at};
use crate::engine::counters::{Counter, Counters};
use crate::engine::invariant::{Checks, Invariant};
use crate::engine::random::{Draw, secs};

/// After the last fault, the cluster must be healthy again within this time.
pub(super) const HEALING_MAX: Duration = secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Clients work, and faults strike.
    Faults,
    /// The faults have ended. Clients start no new operations.
    Healing,
    /// The cluster is healthy, and clients make their final checks.
    Healed,
}

/// An injected fault. Faults that involve neither a disk nor a vote may also hit a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    CutLink(Host, Host),
    /// The packets from the first host to the second are lost.
    CutLinkOneWay(Host, Host),
    /// The link between two nodes that lead groups is cut. A slot migration is then started, and the link stays cut
    /// until the migration ends.
    CutLinkUnderMove(Host, Host),
    /// The link between this node and the leader of a Raft group is cut, and stays cut while that group is removed. The
    /// group is never group 1, which cannot be removed.
    CutLinkUnderRemoval(Host),
    /// The node reaches no other node, but its clients reach it.
    Isolation(Host),
    Pause(Host),
    Kill(Host),
    /// The node is asked to stop, as by `SIGTERM`.
    Stop(Host),
    /// The node's clients are cut off, and then the node is killed. Replies that it has already
    /// sent are therefore lost.
    Vanishing(Host),
    FullDisk(Host),
    SlowDisk(Host),
    /// The node is down for a while, and then its disk writes snapshots slowly.
    SlowSnapshot(Host),
    /// The node restarts with an empty data directory, and writes its first snapshot slowly. During that write it is
    /// cut off from its clients and killed, as in `Vanishing`.
    EmptyDirectory(Host),
    /// All nodes are killed, and restart at each other's addresses. The given host loses its
    /// directory in between.
    Rotation(Host),
    /// An additional node (the *guest*) joins the cluster, although the other nodes' member lists do not include it. An
    /// operator then removes it from the cluster, but its process keeps running.
    RemovedGuest,
    Overload(Host),
    WrongClock(Host),
    BucketOutage(Outage),
}

/// How the mock S3 service misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// It takes seconds for each request.
    Slow,
    /// It refuses requests, or executes them and closes the connection.
    Failing,
    /// Its listings lack the newest objects.
    Lagging,
    /// It rejects the access key, as if that were mistyped.
    Denying,
}

impl Fault {
    /// Whether `node` may be unable to reply to a leader during this fault.
    pub(super) fn silences(self, node: Host) -> bool {
        self.ends(node) || matches!(self, Self::Pause(it) | Self::Isolation(it) if it == node)
    }

    /// Whether this fault can delay `node`, either by keeping its threads from running or by keeping its packets from
    /// reaching its clients.
    pub(super) fn delays(self, node: Host) -> bool {
        use Fault::{EmptyDirectory, Overload, Pause, SlowDisk, Vanishing};
        matches!(self, Pause(it) | Vanishing(it) | EmptyDirectory(it) | SlowDisk(it) | Overload(it) if it == node)
    }

    /// Whether the fault terminates the process of `node`.
    pub(super) fn ends(self, node: Host) -> bool {
        use Fault::{EmptyDirectory, Kill, Rotation, SlowSnapshot, Stop, Vanishing};
        (matches!(self, Rotation(_)) && !is_gateway(node))
            || matches!(self, Kill(it) | Stop(it) | Vanishing(it) | SlowSnapshot(it) | EmptyDirectory(it) if it == node)
    }
}

/// A fault and the time during which it was in effect. An ongoing fault ends at [`Duration::MAX`].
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
    /// The violations that are reported at the end of the run, instead of stopping it. The key is the invariant and the
    /// known bug that explains the violation, if any. Only the first message for each key is kept.
    pub(super) violations: Mutex<BTreeMap<(Invariant, Option<&'static str>), String>>,
    /// A workload holds this lock while it has `maxmemory` set.
    pub(super) maxmemory_turn: Mutex<()>,
    pub(super) activity: Activity,
    pub(super) large_replies: LargeReplies,
    /// When the workloads began.
    began_at: OnceLock<Duration>,
    /// The periods during which each temporary excuse applied.
    excuses: Mutex<Vec<(Excuse, Range<Duration>)>>,
    phase: AtomicU8,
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
            violations: Mutex::default(),
            maxmemory_turn: Mutex::default(),
            activity: Activity::default(),
            large_replies: LargeReplies::default(),
            began_at: OnceLock::new(),
            excuses: Mutex::default(),
            phase: AtomicU8::new(Phase::Faults as u8),
            random: Mutex::new(random),
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        note(format_args!("{phase:?}"));
        self.began_at.get_or_init(elapsed);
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

    /// Whether all wall clocks have been right so far.
    pub(super) fn have_clocks_agreed(&self) -> bool {
        let mut faults = self.faults_during(Duration::ZERO..elapsed()).into_iter();
        !self.plan.has(Feature::WrongClockAtStart)
            && !faults.any(|it| matches!(it, Fault::WrongClock(_)))
    }

    /// Records for the coverage that `feature` was active during `time`.
    pub(super) fn record_activity(&self, feature: Feature, time: Range<Duration>) {
        if let Some(&began_at) = self.began_at.get() {
            let since_start = |moment: Duration| moment.saturating_sub(began_at);
            self.activity.record(feature, since_start(time.start)..since_start(time.end));
        }
    }

    /// Records that the current thread's workload is sending a request now. The coverage tables are computed from these
    /// records.
    pub(super) fn record_request(&self) {
        if let Some(workload) = Host::current().and_then(workload_at) {
            let now = elapsed();
            self.record_activity(workload, now..now);
        }
    }

    /// Starts a period in which the checks accept the failures that `excuse` permits. The caller ends the period
    /// through the returned value.
    pub(super) fn begin_excuse(&self, excuse: Excuse) -> OpenExcuse<'_> {
        let mut excuses = self.excuses.lock();
        excuses.push((excuse, elapsed()..Duration::MAX));
        OpenExcuse { world: self, position: excuses.len() - 1 }
    }

    /// Returns `excuse` if it has applied during any part of `time`.
    pub(super) fn excuse(&self, excuse: Excuse, time: Range<Duration>) -> Option<Excuse> {
        let excuses = self.excuses.lock();
        excuses.iter().any(|it| it.0 == excuse && overlap(&it.1, &time)).then_some(excuse)
    }

    /// Returns `Excuse::Eviction` if an eviction policy has been enabled at any time in this run. A key with a TTL may
    /// then legitimately disappear early.
    pub(super) fn eviction(&self) -> Option<Excuse> {
        self.excuse(Excuse::Eviction, Duration::ZERO..elapsed())
    }

    /// Returns the documented exception, if any, that allows a node without faults to miss a time bound during `time`.
    pub(super) fn slowdown(&self, time: Range<Duration>) -> Option<Excuse> {
        self.plan
            .may_congest_links()
            .then_some(Excuse::SlowNetwork)
            .or_else(|| self.long_command(time))
    }

    /// Returns `Excuse::UnreachableGroup` if `node` may have been cut off from the other two replicas of a group during
    /// `time`. That requires its links to two different nodes to be cut at once.
    pub(super) fn unreachable_group(&self, node: Host, time: Range<Duration>) -> Option<Excuse> {
        let cut_peer = |fault| match fault {
            Fault::CutLink(a, b) | Fault::CutLinkOneWay(a, b) | Fault::CutLinkUnderMove(a, b) => {
                [(a, b), (b, a)].into_iter().find_map(|(end, peer)| (end == node).then_some(peer))
            }
            _ => None,
        };
        let episodes = self.episodes.lock();
        let recent = episodes.iter().filter(|it| overlap(&it.time, &time));
        let cuts: Vec<_> = recent.filter_map(|it| Some((cut_peer(it.fault)?, &it.time))).collect();
        let has_lost_two = cuts.iter().any(|(peer, cut_time)| {
            cuts.iter().any(|(other, other_time)| other != peer && overlap(cut_time, other_time))
        });
        (has_lost_two && self.plan.has(Feature::LimitedReplicas))
            .then_some(Excuse::UnreachableGroup)
    }

    /// Returns `Excuse::DeletedGroup` if a write that was in flight during `time` may have outlived its group.
    pub(super) fn write_outlived_group(&self, time: Range<Duration>) -> Option<Excuse> {
        /// How long a removed group still answers.
        const LINGER: Duration = Duration::from_secs(5);

        self.excuse(Excuse::DeletedGroup, time.end..time.end)
            .filter(|_| time.start + LINGER <= time.end)
    }

    /// Returns `Excuse::LongCommand` if a script that runs for seconds may have delayed a node during `time`. Scripts
    /// take that long only on the slow CPU that [`Feature::LongScripts`] gives the nodes.
    pub(super) fn long_command(&self, time: Range<Duration>) -> Option<Excuse> {
        if !self.plan.has(Feature::LongScripts) {
            return None;
        }

        // If there has been a fault, consider all scripts since the start of the run. A replica that catches up after a
        // fault executes old scripts, and is delayed by them now.
        let may_replay = !self.faults_during(Duration::ZERO..time.end).is_empty();
        let start = if may_replay { Duration::ZERO } else { time.start };
        self.excuse(Excuse::LongCommand, start..time.end)
    }

    /// The faults of the cluster that were in effect during any part of `time`. Outages of the S3 bucket are not
    /// included, because they must not affect any client.
    pub(super) fn faults_during(&self, time: Range<Duration>) -> Vec<Fault> {
        let episodes = self.episodes.lock();
        let faults = episodes.iter().filter(|it| overlap(&it.time, &time)).map(|it| it.fault);
        faults.filter(|fault| !matches!(fault, Fault::BucketOutage(_))).collect()
    }

    /// The outage that the bucket has now.
    pub(super) fn bucket_outage(&self) -> Option<Outage> {
        self.episodes.lock().iter().find_map(|episode| match episode.fault {
            Fault::BucketOutage(outage) if episode.time.end == Duration::MAX => Some(outage),
            _ => None,
        })
    }

    /// If `fault` was in effect at `time`, returns when that episode began.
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

    /// Like [`require`](Self::require), but the invariant need not hold if there is an `excuse`.
    #[track_caller]
    pub(super) fn require_unless(
        &self,
        excuse: Option<Excuse>,
        invariant: Invariant,
        holds: bool,
        describe: impl FnOnce() -> String,
    ) {
        match excuse {
            Some(excuse) if !holds => self.note_excused(excuse, invariant, &describe()),
            _ => self.require(invariant, holds, describe),
        }
    }

    /// Records a violation, unless there is an `excuse`. The run goes on and fails at its end, so that a frequent
    /// violation does not hide a rarer one that takes longer to build up.
    pub(super) fn fail_at_end_unless(
        &self,
        excuse: Option<Excuse>,
        invariant: Invariant,
        describe: impl FnOnce() -> String,
    ) {
        if let Some(excuse) = excuse {
            return self.note_excused(excuse, invariant, &describe());
        }
        let message = invariant.violation(&describe());
        note(format_args!("{message}"));

        // A known bug must not hide a later violation of the same invariant that has another cause.
        let known_bug = KnownBug::explaining(&message, self.plan.features).map(|bug| bug.summary);
        self.violations.lock().entry((invariant, known_bug)).or_insert(message);
    }

    fn note_excused(&self, excuse: Excuse, invariant: Invariant, description: &str) {
        self.count(Counter::ViolationsExcused);
        note(format_args!("{invariant:?} is excused by \"{}\": {description}", excuse.quote()));
    }

    /// Calls `attempt` until it succeeds. After `limit`, fails the run with the last error.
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

    /// Like [`pause`](Self::pause), but ends within a second after the faults end, so that it does
    /// not prolong the run.
    pub(super) fn pause_during_faults(&self, range: Range<Duration>) {
        let end = elapsed() + self.duration(range);
        while self.has_faults() && elapsed() < end {
            std::thread::sleep(end.saturating_sub(elapsed()).min(secs(1)));
        }
    }
}

/// An excuse that applies until it is ended.
#[must_use = "otherwise the excuse applies for the rest of the run"]
pub(super) struct OpenExcuse<'a> {
    world: &'a World,
    position: usize,
}

impl OpenExcuse<'_> {
    /// Lets the excuse end after `time` from now.
    pub(super) fn end_in(self, time: Duration) {
        self.world.excuses.lock()[self.position].1.end = elapsed() + time;
    }
}

/// The time until the next *beat*. Beats are periodic moments at which many clients send a command
/// together.
pub(super) fn time_to_beat() -> Duration {
    const BEAT_MICROS: u64 = 300_000;
    Duration::from_micros(BEAT_MICROS - elapsed().as_micros() as u64 % BEAT_MICROS)
}

/// Writes a line of the run's trace.
pub(super) fn note(text: fmt::Arguments<'_>) {
    log::info!(target: "SIM", "{text}");
}

/// The name of a host in the trace. A node's id differs from its host's number once the node has
/// been replaced.
pub(super) fn name_of(node: Host) -> String {
    format!("{}{}", if is_gateway(node) { 'G' } else { 'H' }, node.number())
}

pub(super) fn client_addr(node: Host) -> String {
    format!("{}:7001", node.address())
}

pub(super) fn peer_addr(node: Host) -> String {
    format!("{}:7101", node.address())
}
