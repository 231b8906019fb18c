//! The phases of a random run: thirty seconds of faults, then healing, after which the cluster must
//! make progress within bounded time (invariants 29, 31, 32, 41, 45, 48 and 203).

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Level, Op};
use oarlock_raft::simulation::Peer;
use oarlock_raft::{PeerId, Term};

use super::event::Event;
use super::state::clerks::all_keys;
use super::state::node::Node;
use super::trackers::locks::TTL_MAX;
use super::world::Cluster;
use crate::engine::Simulation;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::mutant::ServiceMutant;
use crate::queues::model::RETURNED_WITHIN;

const NODE_START: Range<Duration> = Duration::ZERO..millis(20);
const CLERK_START: Range<Duration> = Duration::ZERO..millis(200);
const FAULTS_LAST: Duration = secs(30);

/// After healing, all members must know the same leader within this time.
const LEADER_WITHIN: Duration = secs(5);
/// Then the pending membership change must end within this time.
const CHANGED_WITHIN: Duration = secs(6);
/// Then the feature level must be raised within this time.
const RAISED_WITHIN: Duration = secs(3);
/// Then every request must be answered, and every entry applied everywhere, within this time.
const SETTLED_WITHIN: Duration = secs(6);
/// How late a key may expire.
const EXPIRED_WITHIN: Duration = secs(1);
/// How often the run checks whether such a condition has become true.
const POLL_INTERVAL: Duration = millis(20);

/// This long after the faults have ended, every message that was sent during the faults has arrived or been lost.
const OLD_MESSAGES_LAST: Duration = millis(3_500);
/// The duration of the *burst*, a phase in which the clerks issue operations as fast as they can. `BURST_THINK_TIME`
/// bounds a clerk's pause between two operations in that phase.
const BURST_LASTS: Duration = millis(400);
const BURST_THINK_TIME: Duration = millis(2);
/// The tolerance of the check that each entry is sent to each follower only once. Under load, the leader may send 25%
/// more entries than necessary, plus this many.
const BURST_SPARE_ENTRIES: u64 = 40;
/// How long the cluster is idle at the end. The leader must not change meanwhile.
const IDLE_LASTS: Duration = millis(1_500);

impl Cluster {
    pub(super) fn run_phases(&mut self) {
        // If the run tests a mutant (a planted bug) that only job queues can reveal, skip the seeds that have no
        // queues.
        if self.mutant.is_some_and(ServiceMutant::needs_queues) && !self.config.workload.has_queues
        {
            return;
        }

        self.schedule_first_events();
        self.run_for(FAULTS_LAST);

        self.upgrade_all(|_| true);
        self.heal();
        self.engine.record("HEAL", &[], format_args!("faults end"));
        self.demand_recovery();
        self.demand_steady_state();
        if self.config.workload.has_queues {
            self.wait_for(Invariant::LeasesEnd, RETURNED_WITHIN, |cluster| {
                cluster.queues.model.are_leases_over()
            });
            self.settle();
        }

        self.check_final_state();
        self.count_totals();
    }

    fn schedule_first_events(&mut self) {
        for id in self.nodes.ids() {
            self.engine.schedule_within(NODE_START, Event::Start(id));
        }
        for clerk in 0..self.clerks.all.len() {
            self.engine.schedule_within(CLERK_START, Event::ClerkWakes { clerk });
        }
        self.engine.schedule(Duration::ZERO, Event::Fault);
        self.engine.schedule(Duration::ZERO, Event::AdministratorWakes);
        if self.config.workload.has_locks {
            self.engine.schedule(Duration::ZERO, Event::ClockTick);
        }
        if self.config.workload.has_queues {
            self.engine.schedule(Duration::ZERO, Event::QueueTick);
            self.engine.schedule(Duration::ZERO, Event::WaiterTick);
        }
        if self.config.upgrade.is_some() {
            self.engine.schedule(Duration::ZERO, Event::UpgradeTick);
        }
    }

    /// The cluster must elect a leader and finish all work that the faults have interrupted.
    fn demand_recovery(&mut self) {
        let took = self.wait_for(Invariant::LeaderAfterHealing, LEADER_WITHIN, |cluster| {
            cluster.agreed_leader().is_some()
        });
        self.engine.counters.add(Counter::LeaderAfterHealingMillis, took.as_millis() as u64);

        self.wait_for(Invariant::ChangesAreDone, CHANGED_WITHIN, |cluster| {
            cluster.administrator.pending.is_none()
        });

        // Expect the feature level to be raised only if all members are alive. The leader needs a reply from every
        // member, and a member with a dead disk never replies.
        let members = self.committed_configuration().members().len();
        if self.config.upgrade.is_some() && self.live_members().count() == members {
            self.wait_for(Invariant::LevelIsRaised, RAISED_WITHIN, |cluster| {
                cluster.oracle.level == Level::HIGHEST
            });
        }

        self.clerks.are_resting = true;
        let began = self.engine.now;
        self.settle();
        let took = self.engine.now - began;
        self.engine.counters.add(Counter::SettledAfterHealingMillis, took.as_millis() as u64);

        self.wait_for(Invariant::KeysExpire, TTL_MAX + EXPIRED_WITHIN, |cluster| {
            cluster.locks.are_all_free()
        });
    }

    /// Checks that the cluster keeps the same leader, both under load and when idle. The check begins once no message
    /// from the fault phase is in flight any more.
    fn demand_steady_state(&mut self) {
        self.run_for(OLD_MESSAGES_LAST);
        self.settle();
        let first = self.agreed_leader();

        self.run_burst();
        self.touch_every_key();
        self.settle();
        self.run_for(IDLE_LASTS);

        let last = self.agreed_leader();
        self.engine.require(
            Invariant::LeaderAfterHealing,
            first.is_some() && first == last,
            || format!("without any fault, the term and leader change from {first:?} to {last:?}"),
        );
    }

    /// Runs until `is_done`, and returns how long that took. Reports a violation of `invariant`
    /// after `limit`.
    fn wait_for(
        &mut self,
        invariant: Invariant,
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Duration {
        let began = self.engine.now;
        while !is_done(self) {
            let is_in_time = self.engine.now < began + limit;
            let state = if is_in_time { String::new() } else { self.describe() };
            self.engine.require(invariant, is_in_time, || format!("not within {limit:?}: {state}"));
            self.run_for(POLL_INTERVAL);
        }
        self.engine.checks.passed(invariant);
        self.engine.now - began
    }

    /// Runs until no operation is open and every live member has applied every committed entry.
    fn settle(&mut self) {
        // A leader commits entries from earlier terms only by committing one from its own term (section 5.4.2). If
        // leaders append no no-op entry, the clerks must provide a write. They must do so again for each new leader,
        // because a delayed message from the fault phase can still trigger an election.
        let needs_writes = !self.config.raft.no_op_on_election;
        loop {
            if needs_writes {
                self.touch_every_key();
            }
            let term = self.highest_term();
            self.wait_for(Invariant::ProgressAfterHealing, SETTLED_WITHIN, |cluster| {
                cluster.is_settled() || (needs_writes && cluster.highest_term() > term)
            });
            if self.is_settled() {
                return;
            }
        }
    }

    fn is_settled(&self) -> bool {
        let is_idle = |peer: &Peer<_>| {
            peer.applied() == self.logs.commit_index() && !peer.is_taking_snapshot()
        };
        self.clerks.open.is_empty()
            && !self.committed_configuration().is_joint()
            && self.live_members().all(|node| node.peer().is_some_and(is_idle))
    }

    fn highest_term(&self) -> Term {
        self.nodes.peers().map(Peer::current_term).max().unwrap_or(0)
    }

    /// The term and the leader, if all live members run and agree on them.
    fn agreed_leader(&self) -> Option<(Term, PeerId)> {
        let mut views = self.live_members().map(|node| {
            let peer = node.peer()?;
            Some((peer.current_term(), peer.leader()?))
        });
        let first = views.next()??;
        views.all(|view| view == Some(first)).then_some(first)
    }

    /// Issues many operations at once, and checks that each entry is sent about once.
    fn run_burst(&mut self) {
        let sent_before = self.engine.counters.get(Counter::EntriesSent);
        let committed_before = self.logs.commit_index();

        self.clerks.are_resting = false;
        self.clerks.think_time_max = BURST_THINK_TIME;
        self.run_for(BURST_LASTS);
        self.clerks.are_resting = true;
        self.settle();

        // A leader keeps probing a member whose disk is dead.
        let members = self.committed_configuration().members().len();
        if self.live_members().count() < members {
            return;
        }
        let sent = self.engine.counters.get(Counter::EntriesSent) - sent_before;
        let needed = (self.logs.commit_index() - committed_before) * (members as u64 - 1);
        let sent_max = needed + needed / 4 + BURST_SPARE_ENTRIES;
        self.engine.require(Invariant::EntriesSentOnce, sent <= sent_max, || {
            format!("{sent} entries were sent where {needed} were needed")
        });
    }

    /// Has the first clerk read every key, or append to every key if clerks do not read.
    fn touch_every_key(&mut self) {
        for key in all_keys() {
            let key = key.into();
            let op = if self.config.allows_reads() {
                Op::Get { key }
            } else {
                Op::Append { key, value: b"end.".to_vec().into() }
            };
            self.issue(0, op);
        }
    }

    /// The state of all nodes on one line, for a failure's message.
    pub(super) fn describe(&self) -> String {
        let describe_node = |node: &Node| match node.peer() {
            Some(peer) => format!(
                "S{} T{} {:?} leader={:?} applied={} last={} in {}",
                node.id,
                peer.current_term(),
                peer.role(),
                peer.leader().map(|leader| leader.0),
                peer.applied(),
                peer.last(),
                peer.configuration()
            ),
            None => format!("S{} down, dead={}", node.id, node.disk.is_dead),
        };
        let nodes: Vec<String> = self.nodes.iter().map(describe_node).collect();
        format!(
            "{} operations open, commit={}, members={}; {}",
            self.clerks.open.len(),
            self.logs.commit_index(),
            self.committed_configuration(),
            nodes.join("; ")
        )
    }

    /// Copies the trackers' totals into the counters, and ends the trace.
    fn count_totals(&mut self) {
        let counters = &mut self.engine.counters;
        counters.add(Counter::Commits, self.logs.commit_index());
        counters.add(Counter::Configurations, self.logs.configurations.committed_count());
        counters.add(Counter::Duplicates, self.oracle.duplicate_count);
        counters.add(Counter::ProbesAtLevelOne, self.oracle.probe_counts[0]);
        counters.add(Counter::ProbesAbove, self.oracle.probe_counts[1]);
        counters.add(Counter::LocksExpired, self.locks.expired_count);
        counters.add(Counter::LocksReleased, self.locks.released_count);

        let commits = self.logs.commit_index();
        let events = counters.get(Counter::Events);
        let checks = self.engine.checks.total();
        let text = format_args!("{commits} commits, {events} events, {checks} checks");
        self.engine.record("END", &[commits, events, checks], text);
    }
}
