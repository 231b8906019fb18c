//! The *level thread*, which raises a group's feature level. While the group is below the highest level, the thread
//! periodically asks all members for their *offers*: the highest level that each accepts. One such poll is a *round*.
//! On the leader, the thread raises the level if all offers allow it. On every node, it keeps the replies, so that an
//! error message can name the members that prevent a raise.
//!
//! The leader's request queue delays requests until the group has the oldest served level. A new store must execute even
//! its first request at the highest level, so its requests also wait until the level thread has tried to reach that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::Level;
use oarlock_raft::{PeerId, Raft, Replicated, Term};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::known::KnownLevel;
use super::report::{LevelQuestion, LevelReport};
use super::round::LevelRound;
use crate::machine::{Gauges, KvMachine, PublishedLevel};
use crate::service::messages::Request;
use crate::service::timing::{RETRY_PAUSE, TICK};

/// The time between two polls of the members. Polling is necessary because a node does not announce that it has been
/// upgraded.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// How long the thread waits for the members' answers, and for its own peer's applier.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The leader of a store that has never executed a write delays requests for at most this many polls of the members.
/// One poll would not be enough, because replies can be lost.
const DELAYING_ROUNDS_MAX: u32 = 3;

/// Each member's report, or `None` for a member that has not answered.
type Reports = BTreeMap<PeerId, Option<LevelReport>>;

/// What decides the level of a group.
pub(crate) enum LevelSource {
    /// The offers of its members. This node offers no more than `hold`.
    Offers { hold: Option<Level> },
    /// The group follows the feature level of group 1, of which every node is a member. All nodes have agreed to that
    /// level. So a new group can reach it even while a node is down, and any node can later become a member of the
    /// group.
    FirstGroup { level: Arc<PublishedLevel>, raft: Raft },
}

/// The state that the level thread shares with the threads that handle requests.
pub(crate) struct LevelManager {
    me: PeerId,
    source: LevelSource,
    /// The level of this peer's own state.
    pub(crate) level: Arc<PublishedLevel>,
    pub(crate) known: Arc<KnownLevel>,
    gauges: Arc<Gauges>,
    /// Whether requests wait for the level thread. It changes only under the lock of `state`.
    is_holding: AtomicBool,
    /// No other lock is taken under this one.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The answers of the last round; `None` until a round has ended.
    reports: Option<Reports>,
    /// How many rounds this node has ended as the leader.
    rounds_led: u32,
    /// The level that this node proposed in its last round as the leader. The entry that raises the level may not have
    /// been applied yet.
    proposed: Level,
    /// Whether the level thread has released requests for the last time.
    has_ended: bool,
}

impl LevelManager {
    pub(crate) fn new(
        me: PeerId,
        source: LevelSource,
        oldest_served: Level,
        machine: &KvMachine,
    ) -> Arc<Self> {
        let level = Arc::clone(&machine.published_level);
        let known = KnownLevel::new(Arc::clone(&level), oldest_served);
        Arc::new(Self {
            me,
            source,
            level,
            known,
            gauges: machine.gauges(),
            is_holding: false.into(),
            state: Mutex::default(),
        })
    }

    /// This node's report.
    pub(crate) fn report(&self) -> LevelReport {
        let hold = match self.source {
            LevelSource::Offers { hold } => hold,
            LevelSource::FirstGroup { .. } => None,
        };
        LevelReport::new(hold, self.level.get())
    }

    /// The level that a new member must offer.
    pub(crate) fn required(&self) -> Level {
        let proposed = self.state.lock().proposed;
        proposed.max(self.level.get()).max(self.known.oldest_served)
    }

    /// Whether this peer's own state has a level at which this build serves.
    pub(crate) fn is_served(&self) -> bool {
        self.level.get() >= self.known.oldest_served
    }

    /// Whether a leader must delay requests, because the level may be about to rise.
    fn delays_requests(&self) -> bool {
        self.level.get() < self.ceiling() && self.is_undecided(&self.state.lock())
    }

    /// Whether the leader's queue must delay requests, because the level may be about to rise. Once this has returned
    /// true, it keeps doing so until the level thread releases the queue, even if the level has already risen. The
    /// reason is that the size limits for the new level are logged after the raise, and requests must wait for those
    /// too.
    pub(crate) fn holds_requests(&self) -> bool {
        if self.level.get() < self.ceiling() {
            let state = self.state.lock();
            self.is_holding.fetch_or(self.is_undecided(&state), Ordering::SeqCst);
        }
        self.is_holding.load(Ordering::SeqCst)
    }

    fn is_undecided(&self, state: &State) -> bool {
        let is_new_store = self.is_unused() && state.rounds_led < DELAYING_ROUNDS_MAX;
        !state.has_ended && (!self.is_served() || state.reports.is_none() || is_new_store)
    }

    /// See [`Store::check_level`](crate::resp::Store::check_level).
    pub(crate) fn check(&self, needed: Level) -> Result<(), String> {
        let oldest_served = self.known.oldest_served;
        if needed <= oldest_served || needed <= self.known.get() {
            return Ok(());
        }

        let obstacles = match self.source {
            LevelSource::Offers { .. } => match &self.state.lock().reports {
                Some(reports) => self.obstacles(needed, reports),
                None if self.is_unused() => None,
                // No round has finished yet. A node whose `hold_level` keeps it at its current level executes requests even
                // before its first round, so check at least this node's own offer.
                None => self.obstacles(needed, &[(self.me, Some(self.report()))].into()),
            },
            LevelSource::FirstGroup { .. } if self.is_unused() => None,
            LevelSource::FirstGroup { .. } => {
                Some("a group has yet to rise (try again)".to_owned())
            }
        };
        let level = self.known.get().max(oldest_served);
        obstacles.map_or(Ok(()), |obstacles| {
            Err(format!("the cluster is at level {level}, not yet at {needed}: {obstacles}"))
        })
    }

    /// The members that keep the level below `needed`, according to their `reports`.
    fn obstacles(&self, needed: Level, reports: &Reports) -> Option<String> {
        // If any member is already at the level, nothing prevents it. This node just has not applied the raise yet.
        if reports.values().flatten().any(|report| report.level >= needed) {
            return None;
        }

        // A new cluster does not wait for a member that has not been started.
        let counted = reports.iter().filter(|(_, report)| report.is_some() || !self.is_unused());
        LevelReport::obstacles(needed, counted.map(|(id, report)| (*id, report.as_ref())))
    }

    /// The highest level to which this node would raise its group now.
    fn ceiling(&self) -> Level {
        let wanted = match &self.source {
            LevelSource::Offers { hold } => hold.unwrap_or(Level::HIGHEST),
            LevelSource::FirstGroup { level, .. } => level.get(),
        };
        wanted.clamp(self.known.oldest_served, Level::HIGHEST)
    }

    /// Whether the store has never executed a client's write.
    pub(crate) fn is_unused(&self) -> bool {
        self.gauges.sessions.load(Ordering::Relaxed) == 0
    }

    /// The body of the level thread. Returns when the state has reached the highest level, or the peer has stopped.
    ///
    /// `was_empty` says whether the node's log was empty when it started. `wake_queue` lets the delayed requests
    /// proceed. `before_end` runs once, before the last call of `wake_queue`, and receives a deadline for its work.
    pub(crate) fn run(
        &self,
        was_empty: bool,
        replicated: &Replicated<KvMachine>,
        wake_queue: impl Fn(),
        before_end: impl FnOnce(Instant),
    ) {
        let release_requests = || {
            let state = self.state.lock();
            self.is_holding.store(false, Ordering::SeqCst);
            drop(state);
            wake_queue();
        };

        Thread::checkpoint();
        let mut known = (0, None);
        let mut first_leader = None;
        while self.level.get() < Level::HIGHEST && replicated.raft().stopped().is_none() {
            let is_delaying = known.1 == Some(self.me) && self.delays_requests();
            if !is_delaying {
                release_requests();
            }

            let interval = match self.source {
                _ if is_delaying => RETRY_PAUSE,
                LevelSource::Offers { .. } => ROUND_INTERVAL,
                // Such a round sends no messages.
                LevelSource::FirstGroup { .. } => TICK,
            };
            let (term, leader) = replicated.wait_for_leader(known, Instant::now() + interval);
            let leads = leader == Some(self.me);

            // A new leader's log may contain a raise of the level that it has not applied yet. An empty linearizable
            // read waits until those entries are applied. If the read fails, this node may append the same raise again,
            // which is harmless.
            if leads && (term, leader) != known {
                _ = replicated.read_until(|_| (), Instant::now() + WAIT_MAX);
            }
            known = (term, leader);
            first_leader = first_leader.or(leader);

            if self.level.get() >= Level::HIGHEST {
                break;
            }
            if leads && !self.is_served() {
                self.raise(self.known.oldest_served, replicated);
            } else if leads {
                self.lead_round(term, was_empty && first_leader == Some(self.me), replicated);
            } else if leader.is_some() {
                let reports = self.ask_members(replicated.raft());
                self.state.lock().reports = Some(reports);
            }
        }

        before_end(Instant::now() + WAIT_MAX);
        self.state.lock().has_ended = true;
        release_requests();
    }

    /// Polls the members once as the leader of `term`, and raises the level if their offers allow it. `is_founder` says
    /// whether this process has bootstrapped the group.
    fn lead_round(&self, term: Term, is_founder: bool, replicated: &Replicated<KvMachine>) {
        let began = Instant::now();
        let mut round = LevelRound::begin(term, Duration::ZERO);
        let reports = self.ask_members(replicated.raft());
        let status = replicated.status();

        match &self.source {
            LevelSource::Offers { .. } => {
                for (&member, report) in &reports {
                    let is_unseen = || {
                        status.peers.iter().any(|peer| peer.id == member && peer.match_index == 0)
                    };
                    match report {
                        Some(report) => round.hear(member, report.offer()),
                        None if is_founder && self.is_unused() && is_unseen() => {
                            round.excuse(member);
                        }
                        None => {}
                    }
                }
            }
            LevelSource::FirstGroup { level, raft } => {
                // Read group 1's level first, and its members second. A node that joins between the two reads has been
                // checked against that level when it joined, so every node in the list supports the level.
                let agreed = level.get();
                let nodes = raft.configuration();
                for member in status.configuration.members() {
                    if nodes.is_member(member.node()) {
                        round.hear(member, agreed);
                    }
                }
            }
        }

        let leads_in = (status.leader == Some(self.me)).then_some(status.term);
        let raise =
            round.decide(leads_in, &status.configuration, self.level.get(), began.elapsed());
        self.state.lock().proposed = raise.unwrap_or(Level::ONE);
        if let Some(level) = raise {
            self.raise(level, replicated);
        }

        let mut state = self.state.lock();
        state.reports = Some(reports);
        state.rounds_led = state.rounds_led.saturating_add(1);
    }

    /// Appends the entry that raises the group to `level`, and waits briefly until it is applied.
    fn raise(&self, level: Level, replicated: &Replicated<KvMachine>) {
        match replicated.submit_until(&Request::raise_level(level), Instant::now() + WAIT_MAX) {
            Ok(_) => log::info!(target: "CONF", "raised the feature level to {level}"),
            Err(error) => {
                log::debug!(target: "CLNT", "S{} could not raise the feature level to {level}: {error}", self.me);
            }
        }
    }

    /// Asks all members at once, and waits for their answers.
    fn ask_members(&self, raft: &Raft) -> Reports {
        if matches!(self.source, LevelSource::FirstGroup { .. }) {
            return Reports::new();
        }

        let deadline = Instant::now() + WAIT_MAX;
        let ends = raft.ends();
        let others = ends.iter().filter(|(member, _)| **member != self.me);
        let mut questions: BTreeMap<PeerId, LevelQuestion> =
            others.map(|(member, end)| (*member, LevelQuestion::ask(&**end))).collect();

        let mut report_of = |member| {
            if member == self.me {
                return Some(self.report());
            }
            questions.remove(&member)?.wait_until(deadline).inspect(|it| self.known.hear(it.level))
        };
        raft.configuration().members().into_iter().map(|id| (id, report_of(id))).collect()
    }
}
