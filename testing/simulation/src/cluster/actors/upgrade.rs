//! Simulates a rolling upgrade under faults. An operator replaces the nodes' builds, and leaders
//! raise the feature level with the production [`LevelRound`], in which a leader asks every member
//! for the highest level that it supports (its *offer*).
//!
//! An *old build* is the current build with these differences: it offers level 1 or does not reply,
//! it never raises the level, and it must not receive an entry or snapshot of a higher level. The
//! operator follows the rules in docs/operate/upgrades.md: once the level is being raised, no node
//! is downgraded and no old node joins.

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Batch, Level, LevelRound, Op, Request};
use oarlock_raft::{Configuration, PeerId};

use crate::cluster::event::{Event, RoundId};
use crate::cluster::faults::disk::CrashKind;
use crate::cluster::state::upgrade::Build;
use crate::cluster::trackers::levels::{batch_probe, plain_probe};
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, millis};
use crate::mutant::ServiceMutant;

const TICK_INTERVAL: Range<Duration> = millis(50)..millis(500);
/// How long a node is down for an upgrade, and for a downgrade.
const UPGRADE_TAKES: Range<Duration> = millis(1)..millis(300);
const DOWNGRADE_TAKES: Range<Duration> = millis(800)..millis(1_500);

/// The probability, in permille, that the operator downgrades a node if the node that it picks already runs the new
/// build.
const DOWNGRADE_PERMILLE: u64 = 400;
/// The share of ticks at which the operator upgrades a voter while a learner still has the old
/// build.
const UPGRADE_VOTER_FIRST_PERMILLE: u64 = 700;
/// The share of a leader's queries for the supported feature level to which an old build replies. When it replies, it
/// offers level 1, like a new build that runs with `--hold-level`.
const HELD_PERMILLE: u64 = 500;
/// The share of ticks at which a leader submits a *probe*, a request whose result reveals the feature level at which it
/// was executed (see `trackers/levels.rs`). `BATCH_PROBE_PERMILLE` is the share of probes that are sent as a batch of
/// commands.
const PROBE_PERMILLE: u64 = 300;
const BATCH_PROBE_PERMILLE: u64 = 50;

impl Cluster {
    /// Chooses the build for a node that is added now.
    pub(crate) fn draw_build(&mut self) -> Build {
        let Some(config) = &self.config.upgrade else { return Build::of(Level::HIGHEST) };
        let may_be_old = self.upgrade.raises.is_empty() && !self.engine.healed;
        let is_old = may_be_old && self.engine.random.permille(config.old_permille);
        Build::of(if is_old { Level::ONE } else { Level::HIGHEST })
    }

    /// Takes the periodic steps of an upgrade. The operator may upgrade or downgrade one node. Each leader may submit a
    /// request whose result depends on the feature level. A leader that could raise the level also starts asking the
    /// members which level they support.
    pub(crate) fn on_upgrade_tick(&mut self) {
        self.engine.schedule_within(TICK_INTERVAL, Event::UpgradeTick);
        if !self.engine.healed {
            self.visit_node();
        }

        for id in self.nodes.ids() {
            if self.is_active_leader(id)
                && !self.engine.healed
                && self.engine.random.permille(PROBE_PERMILLE)
            {
                self.submit_probe(id);
            }
            if self.is_active_leader(id) && self.nodes[id].build.level > self.level_at(id) {
                self.begin_round(id);
            }
        }
    }

    pub(super) fn is_active_leader(&self, id: PeerId) -> bool {
        self.nodes[id].is_leader() && self.nodes[id].is_responsive(self.engine.now)
    }

    /// The feature level of a running node's state.
    pub(super) fn level_at(&self, id: PeerId) -> Level {
        self.peer(id).machine().level()
    }

    /// Sometimes upgrades or downgrades a node.
    fn visit_node(&mut self) {
        // Sometimes upgrade the voters first on purpose. That tests whether the leader waits for a learner with the old
        // build, a case that random choice would rarely produce.
        let members = self.committed_configuration();
        let is_old = |id: &&PeerId| self.nodes[**id].build.level == Level::ONE;
        let has_old_learner = members.learners().iter().any(|id| is_old(&id));
        if let Some(&voter) = members.voters().iter().find(is_old).filter(|_| has_old_learner)
            && self.engine.random.permille(UPGRADE_VOTER_FIRST_PERMILLE)
        {
            return self.install_new_build(voter);
        }

        let visit_permille = self.config.upgrade.as_ref().map_or(0, |config| config.visit_permille);
        if !self.engine.random.permille(visit_permille) {
            return;
        }
        let id = self.random_node();
        if self.nodes[id].build.level == Level::ONE {
            self.install_new_build(id);
        } else if self.upgrade.raises.is_empty() && self.engine.random.permille(DOWNGRADE_PERMILLE)
        {
            self.crash(id, CrashKind::Kill);
            self.nodes[id].build.is_downgrading = true;
            self.engine.schedule_within(DOWNGRADE_TAKES, Event::Start(id));
        }
    }

    fn install_new_build(&mut self, id: PeerId) {
        self.engine.record("BUILD", &[id.0, 1], format_args!("S{id} gets the new build"));
        self.engine.count(Counter::NodesUpgraded);
        self.nodes[id].build.level = Level::HIGHEST;
        if self.nodes[id].is_running() {
            self.crash(id, CrashKind::Kill);
            self.engine.schedule_within(UPGRADE_TAKES, Event::Start(id));
        }
    }

    /// Upgrades all old nodes for which `is_chosen` is true.
    pub(crate) fn upgrade_all(&mut self, is_chosen: impl Fn(PeerId) -> bool) {
        for id in self.nodes.ids().filter(|&id| is_chosen(id)) {
            if self.nodes[id].build.level == Level::ONE {
                self.install_new_build(id);
            }
        }
    }

    /// Downgrades a node that is about to start, if the operator asked for that and the downgrade is safe. It is safe
    /// under two conditions. No leader may have appended an entry that raises the feature level. And the node's last
    /// offer of a higher level must be so old that no leader can still act on it.
    pub(crate) fn downgrade_if_wanted(&mut self, id: PeerId) {
        let build = &mut self.nodes[id].build;
        let is_wanted = std::mem::take(&mut build.is_downgrading) && !self.engine.healed;
        let is_forgotten =
            build.offered_at.is_none_or(|at| at + LevelRound::AGE_MAX < self.engine.now);
        if is_wanted && is_forgotten && self.upgrade.raises.is_empty() {
            build.level = Level::ONE;
            self.engine.record("BUILD", &[id.0, 0], format_args!("S{id} gets the old build"));
            self.engine.count(Counter::NodesSetBack);
        }
    }

    fn begin_round(&mut self, leader: PeerId) {
        let id = RoundId { leader: self.nodes[leader].process_id(), began: self.engine.now };
        let term = self.peer(leader).current_term();
        let mut round = LevelRound::begin(term, self.engine.elapsed());

        for member in self.peer(leader).configuration().members() {
            if self.mutant == Some(ServiceMutant::RaisesByOldAnswers)
                && self.nodes[member].build.offered_at.is_some()
            {
                round.hear(member, Level::HIGHEST);
            }
            if member != leader && !self.engine.network.is_cut(leader, member) {
                self.engine.send(Event::LevelQuestion { round: id, to: member });
            }
        }
        self.upgrade.rounds.insert(leader, (id, round));

        let offer = self.offer_of(leader);
        self.on_level_answer(id, leader, offer);
    }

    fn offer_of(&mut self, id: PeerId) -> Level {
        let build = &mut self.nodes[id].build;
        if build.level > Level::ONE {
            build.offered_at = Some(self.engine.now);
        }
        build.level
    }

    pub(crate) fn on_level_question(&mut self, round: RoundId, to: PeerId) {
        let offer = self.offer_of(to);
        let answers = offer > Level::ONE || self.engine.random.permille(HELD_PERMILLE);
        if answers && !self.engine.network.is_cut(to, round.leader.node) {
            self.engine.send(Event::LevelAnswer { round, from: to, offer });
        }
    }

    /// Handles the reply of member `from`, which supports feature levels up to `offer`. If the leader's `LevelRound`
    /// then decides to raise the level, the leader appends the entry that does so.
    pub(crate) fn on_level_answer(&mut self, id: RoundId, from: PeerId, offer: Level) {
        let leader = id.leader.node;
        let peer = self.nodes[leader].peer().expect("the leader's process is running");
        let latest = self.upgrade.rounds.get_mut(&leader).filter(|(latest, _)| *latest == id);
        let Some((_, round)) = latest else { return };
        round.hear(from, offer);

        let members = peer.configuration().clone();
        let counted = match self.mutant {
            Some(ServiceMutant::RaisesWithoutLearners) => {
                Configuration::of_voters(members.voters() | members.outgoing())
            }
            _ => members.clone(),
        };
        let leads_in = peer.is_leader().then(|| peer.current_term());
        let current = peer.machine().level();
        if let Some(level) = round.decide(leads_in, &counted, current, self.engine.elapsed()) {
            self.upgrade.rounds.remove(&leader);
            // From now on `member add` refuses an old node.
            self.upgrade_all(|id| !members.is_member(id));
            self.raise_level(leader, level);
        }
    }

    fn raise_level(&mut self, leader: PeerId, level: Level) {
        let before = self.peer(leader).last();
        self.submit(leader, &Request::raise_level(level));
        let entry = self.peer(leader).last();
        if entry != before {
            let text = format_args!("S{leader} raises the level to {level} at {entry}");
            self.engine.record("LEVEL", &[leader.0, entry.index], text);
            self.upgrade.raises.push(entry);
        }
        self.after_step(leader);
    }

    fn submit_probe(&mut self, leader: PeerId) {
        self.upgrade.probe_count += 1;
        let is_batch = self.level_at(leader) >= Batch::LEVEL
            && self.engine.random.permille(BATCH_PROBE_PERMILLE);
        let probe = if is_batch { batch_probe } else { plain_probe };
        let mut request = probe(self.upgrade.probe_count);
        self.timestamp(leader, &mut request);
        self.submit_without_reply(leader, &request);
    }

    /// Marks a clerk's request as a batch of commands, if the feature level at node `id` supports batches. The real
    /// front end does the same.
    pub(crate) fn mark_as_batch(&self, id: PeerId, request: &mut Request) {
        let is_early = self.mutant == Some(ServiceMutant::BatchesBeforeRaise)
            && self.nodes[id].build.level >= Batch::LEVEL;
        if self.level_at(id) >= Batch::LEVEL || is_early {
            let mut batch = Batch::default();
            batch.push(request.ops.len(), false);
            request.ops.push(Op::Batch(batch));
        }
    }
}
