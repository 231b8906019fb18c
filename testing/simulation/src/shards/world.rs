//! One run of the sharded store: delivers the events, injects the faults, and checks each command
//! that a group or the controller executes.

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Bytes, Level};
use oarlock_shards::rules::{
    Command, ControllerCommand, MoveProgress, Output, Release, Request, Response, Served, Step,
};
use oarlock_shards::{Controller, Group, GroupId};
use oarlock_sync::random::SplitMix64;

use super::administrator::Administrator;
use super::clerk::Clerk;
use super::group::GroupMachine;
use super::migrator::Migrator;
use super::oracle::Oracle;
use super::queues::{CLOCK_SPEED, ShardedQueues, check_nothing_left};
use super::replica::Replica;
use super::rpc::{Actor, Event, OperationId, RpcRequest, Wakeup, random_network};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, micros, millis, secs};
use crate::engine::{Engine, Simulation};
use crate::queues::action::Queue;
use crate::queues::model::RETURNED_WITHIN;

const FAULTS_LAST: Duration = secs(4);
/// The run must be over by then. The administrator may be some twenty configurations ahead of the
/// migrator when the faults end.
const FINISHED_WITHIN: Duration = secs(40);
const TICK_INTERVAL: Range<Duration> = micros(1)..millis(250);
/// The longest time before an actor takes its first step.
const START_DELAY_MAX: Duration = millis(10);
/// Each failover draws from this list how long there is no leader.
const ELECTION_DURATIONS: [Duration; 4] = [Duration::ZERO, millis(20), millis(100), millis(500)];
/// How long a deposed migrator pauses, if it does.
const MIGRATOR_PAUSE: Range<Duration> = Duration::ZERO..secs(2);
/// How many hash tags the keys have. Keys with the same tag share a slot.
const HASH_TAGS: u64 = 40;

/// A controller and its groups, with their clients.
pub(crate) struct ShardedStore {
    engine: Engine<Event>,
    controller: Replica<Controller>,
    groups: Vec<Replica<GroupMachine>>,
    administrator: Administrator,
    /// One for each leader that the controller has had. The last is that of the current leader.
    migrators: Vec<Migrator>,
    clerks: Vec<Clerk>,
    /// The keys that clerks use. Clearing them stops the clerks.
    keys: Vec<Bytes>,
    /// Whether a group has room for fewer sessions than there are clerks.
    evicts_sessions: bool,
    /// Why a migration step was refused. It is reported only at the end, because the refusal's
    /// consequences usually break a more telling invariant first.
    step_refusal: Option<String>,
    oracle: Oracle,
    /// Present if the groups are those of the program.
    queues: Option<ShardedQueues>,
}

impl Simulation for ShardedStore {
    type Event = Event;

    fn engine(&mut self) -> &mut Engine<Event> {
        &mut self.engine
    }

    fn run(&mut self) {
        let clerks = (0..self.clerks.len()).map(Actor::Clerk);
        for actor in clerks.chain([Actor::Administrator, Actor::Migrator(0)]) {
            self.engine.sleep(actor, START_DELAY_MAX);
        }
        self.engine.schedule(Duration::ZERO, Event::Tick);
        if self.queues.is_some() {
            self.engine.schedule(Duration::ZERO, Event::ClockTick);
        }
        self.run_for(FAULTS_LAST);

        self.engine.healed = true;
        while self.step(self.engine.start + FINISHED_WITHIN) {}
        self.check_final_state();
        self.check_deliveries_end();
    }

    fn handle(&mut self, event: Event) {
        self.engine.count(Counter::Events);
        match event {
            Event::Request { request, reply_to } => {
                self.engine.record("RECV", &[], format_args!("{request:?} of {reply_to:?}"));
                let reply = match request {
                    RpcRequest::Group(id, command, operation) => {
                        self.execute_at_group(id, &command, operation)
                    }
                    RpcRequest::Controller(command) => self.execute_at_controller(command),
                };
                if let Some(caller) = reply_to {
                    self.engine.reply(caller, reply);
                }
            }
            Event::Wakeup(actor, wakeup) => {
                self.engine.record("WAKE", &[], format_args!("{actor:?}: {wakeup:?}"));
                self.wake(actor, wakeup);
            }
            Event::Tick if self.engine.healed => self.stop_actors_when_settled(),
            Event::Tick => self.inject_random_fault(),
            Event::ClockTick if self.engine.healed => {}
            Event::ClockTick => {
                self.engine.schedule_within(TICK_INTERVAL, Event::ClockTick);
                self.tick_all_groups();
            }
        }
    }
}

impl ShardedStore {
    /// A store whose parameters are drawn from `seed`. No group has joined yet.
    /// With `has_queues` the groups are those of the program.
    pub(crate) fn random(seed: u64, has_queues: bool, show: bool) -> Self {
        let mut random = SplitMix64::new(seed);
        let shard_count = random.pick(&[1, 3, 10, 12, 600]);
        let group_count = 2 + random.below(3);
        let clerk_count = 2 + random.index(4);
        let sessions_max = random.pick(&[1, 2, 100, 100]);
        let key_count = random.pick(&[3, 10, 24]);

        let random_key =
            |number| format!("{{{}}}{number}", random.below(HASH_TAGS)).as_str().into();
        let keys: Vec<Bytes> = (0..key_count).map(random_key).collect();
        let clerks = (0..clerk_count).map(|clerk| Clerk::new(clerk, &mut random)).collect();
        let network = random_network(&mut random);
        let queues = has_queues.then(|| ShardedQueues::new(group_count, &mut random));

        let new_machine = move |id| {
            if has_queues {
                return GroupMachine::of_node(id);
            }
            GroupMachine::Library(Box::new(Group::with_sessions_max(id, sessions_max)))
        };
        let group = |id| Replica::new(move || new_machine(GroupId(id)));
        let controller =
            Replica::new(move || Controller::new(shard_count).expect("the shard count is valid"));
        Self {
            engine: Engine::new(random, network, show),
            administrator: Administrator::new(group_count, controller.machine.query(0).clone()),
            controller,
            groups: (0..group_count).map(group).collect(),
            migrators: vec![Migrator::new(0)],
            clerks,
            oracle: Oracle::new(&keys),
            keys,
            evicts_sessions: sessions_max < clerk_count && !has_queues,
            queues,
            step_refusal: None,
        }
    }

    fn execute_at_group(
        &mut self,
        id: GroupId,
        command: &Command,
        operation: Option<OperationId>,
    ) -> Wakeup {
        let group = &self.groups[id.0 as usize];
        if self.engine.elapsed() < group.leaderless_until {
            return Wakeup::NoLeader;
        }
        let owns_migrating_slots = |group: &GroupMachine| match command {
            Command::Step(migration, _) => group.owns(migration.slots.start),
            _ => false,
        };
        let was_owner = owns_migrating_slots(&group.machine);
        let output = self.apply(id, Some(command), operation).expect("a command has an output");
        let group = &self.groups[id.0 as usize];
        let has_released = was_owner && !owns_migrating_slots(&group.machine);

        let checks = &mut self.engine.checks;
        match (command, &output, operation) {
            (
                _,
                Output::Response(Response::Answers(_)),
                Some(OperationId { action: Some(_), .. }),
            ) => {}
            (_, Output::Progress(MoveProgress::Refused(_)), _)
                if self.queues.is_some() && group.machine.store().level() == Level::ONE =>
            {
                self.engine.count(Counter::StepsAboveLevel);
            }
            (
                Command::Request(Request::Read(ops) | Request::Write(_, ops)),
                Output::Response(Response::Answers(answers)),
                Some(operation),
            ) => {
                let group = (id, &group.machine);
                let kind = self.oracle.check_answer(group, operation, &ops[0], &answers[0], checks);
                self.engine.count(kind);
            }
            (_, Output::Progress(MoveProgress::Refused(reason)), _) => {
                self.step_refusal = Some(reason.clone());
            }
            (Command::Step(_, step), ..) => {
                self.oracle.check_served_keys(id, &self.groups, checks);
                self.engine.count(match step {
                    _ if !has_released => Counter::OtherMigrationSteps,
                    Step::Export { release: Release::Now, .. } => Counter::ForcedReleases,
                    _ => Counter::Releases,
                });
            }
            _ => self.engine.count(Counter::RequestsRejected),
        }
        Wakeup::GroupReply(output)
    }

    /// Serves a read or applies an entry at a group, and checks the queues. Without a command it is
    /// a tick.
    fn apply(
        &mut self,
        id: GroupId,
        command: Option<&Command>,
        operation: Option<OperationId>,
    ) -> Option<Output> {
        let group = &mut self.groups[id.0 as usize];
        let Some(queues) = &mut self.queues else {
            return match (&group.machine, command) {
                (GroupMachine::Library(group), Some(read)) if Group::is_read(read) => {
                    Some(group.read(read))
                }
                _ => group.execute((command.cloned(), 0, 0)),
            };
        };

        let was_owner = Queue::ALL.map(|queue| group.machine.owns(queue.slot()));
        let output = group.execute(queues.entry(id, command.cloned(), self.engine.elapsed()));
        let answer = match &output {
            Some(Output::Response(Response::Answers(answers))) => answers.first(),
            _ => None,
        };
        let action = operation.and_then(|operation| operation.action);
        queues.check_entry(&group.machine, was_owner, action.zip(answer), &mut self.engine);
        output
    }

    fn tick_all_groups(&mut self) {
        for group in 0..self.groups.len() {
            if self.engine.elapsed() >= self.groups[group].leaderless_until {
                self.apply(GroupId(group as u64), None, None);
            }
        }
    }

    fn execute_at_controller(&mut self, command: ControllerCommand) -> Wakeup {
        if self.engine.elapsed() < self.controller.leaderless_until {
            return Wakeup::NoLeader;
        }
        if Controller::is_read(&command) {
            return Wakeup::ControllerReply(self.controller.machine.read(&command));
        }
        if !matches!(command, ControllerCommand::Settle(_)) {
            return Wakeup::ControllerReply(self.controller.execute(command));
        }

        let settled_before = self.controller.machine.placement().settled;
        let output = self.controller.execute(command);
        let settled = self.controller.machine.placement().settled;
        if settled != settled_before {
            self.engine.count(Counter::ConfigurationsSettled);
            self.oracle.check_settled(&settled, &self.groups, &mut self.engine.checks);
            check_nothing_left(&self.groups, &mut self.engine);
        }
        Wakeup::ControllerReply(output)
    }

    fn wake(&mut self, actor: Actor, wakeup: Wakeup) {
        let engine = &mut self.engine;
        match actor {
            Actor::Administrator => self.administrator.step(&wakeup, engine),
            Actor::Clerk(clerk) => {
                let queues = self.queues.as_mut();
                if let Err(error) = self.clerks[clerk].step(wakeup, &self.keys, queues, engine) {
                    engine.count(Counter::ResultsUnknown);
                    engine.require(Invariant::NoErrors, self.evicts_sessions, || {
                        format!("clerk {clerk} fails: {error}")
                    });
                }
            }
            Actor::Migrator(migrator) | Actor::Migration { migrator, .. }
                if engine.elapsed() < self.migrators[migrator].paused_until =>
            {
                // A paused migrator gets the wake-up later, and a dead one never.
                if self.migrators[migrator].paused_until < Duration::MAX {
                    engine.schedule_within(TICK_INTERVAL, Event::Wakeup(actor, wakeup));
                }
            }
            Actor::Migrator(migrator) => self.migrators[migrator].step(wakeup, engine),
            Actor::Migration { migrator, migration } => {
                if self.migrators[migrator].is_deposed {
                    engine.count(Counter::DeposedMigratorSteps);
                }
                self.migrators[migrator].step_migration(migration, wakeup, engine);
            }
        }
    }

    /// Has a group or the controller take a snapshot or fail over, and schedules the next fault.
    fn inject_random_fault(&mut self) {
        self.engine.schedule_within(TICK_INTERVAL, Event::Tick);
        let leaderless_until = self.engine.elapsed() + self.engine.random.pick(&ELECTION_DURATIONS);
        let group = self.engine.random.index(self.groups.len());

        match self.engine.random.below(10) {
            0..4 => {
                self.record_fault(
                    Counter::GroupSnapshots,
                    &format!("group {group} takes a snapshot"),
                );
                self.groups[group].take_snapshot();
            }
            4..7 => {
                self.record_fault(Counter::GroupFailovers, &format!("group {group} fails over"));
                if let Some(queues) = &mut self.queues {
                    let now = self.engine.elapsed();
                    let stopped_since = now.max(self.groups[group].leaderless_until);
                    let duration = leaderless_until.saturating_sub(stopped_since);
                    queues.stop_clock(GroupId(group as u64), duration);
                }
                let is_same = self.groups[group].fail_over(leaderless_until);
                self.engine.require(Invariant::RecoveredAlike, is_same, || {
                    format!("the new leader of group {group} has another state")
                });
            }
            7 => {
                self.record_fault(Counter::ControllerSnapshots, "the controller takes a snapshot");
                self.controller.take_snapshot();
            }
            _ => {
                self.record_fault(Counter::ControllerFailovers, "the controller fails over");
                let is_same = self.controller.fail_over(leaderless_until);
                self.engine.require(Invariant::RecoveredAlike, is_same, || {
                    "the new leader of the controller has another state".to_owned()
                });
                self.replace_migrator();
            }
        }
    }

    fn record_fault(&mut self, kind: Counter, text: &str) {
        self.engine.count(kind);
        self.engine.record("FAULT", &[kind as u64], format_args!("{text}"));
    }

    /// Starts a new migrator. The old one continues at once, continues after a pause, or dies.
    fn replace_migrator(&mut self) {
        let now = self.engine.elapsed();
        let after_pause = now + self.engine.random.duration(MIGRATOR_PAUSE);
        let old = self.migrators.last_mut().expect("there is a migrator");
        old.is_deposed = true;
        old.paused_until = self.engine.random.pick(&[now, after_pause, Duration::MAX]);

        let id = self.migrators.len();
        self.migrators.push(Migrator::new(id));
        self.engine.sleep(Actor::Migrator(id), millis(1));
    }

    /// Stops the clerks and the migrator once the last configuration is settled. Delayed messages
    /// still arrive, and the run ends when no event is left.
    fn stop_actors_when_settled(&mut self) {
        if self.administrator.is_idle() && self.controller.machine.placement().next.is_none() {
            self.keys.clear();
            self.migrators.last_mut().expect("there is a migrator").is_deposed = true;
        } else {
            self.engine.schedule_within(TICK_INTERVAL, Event::Tick);
        }
    }

    /// Lets the time pass after which every forgotten delivery has returned.
    fn check_deliveries_end(&mut self) {
        if self.queues.is_none() {
            return;
        }
        self.run_for(RETURNED_WITHIN / CLOCK_SPEED);
        self.tick_all_groups();

        let are_over = self.queues.as_ref().is_some_and(|it| it.model.are_deliveries_over());
        self.engine.require(Invariant::DeliveriesEnd, are_over, || {
            "a forgotten delivery has not returned".to_owned()
        });
    }

    fn check_final_state(&mut self) {
        let engine = &mut self.engine;
        engine.require(Invariant::MigrationsFinish, engine.queue.is_empty(), || {
            format!("the run is not over after {FINISHED_WITHIN:?}")
        });

        let newest = self.controller.machine.query(u64::MAX);
        let expected = &self.administrator.expected_config;
        engine.require(Invariant::NothingTwice, newest == expected, || {
            format!("the newest configuration is {newest:?} instead of {expected:?}")
        });
        let settled = self.controller.machine.placement().settled;
        self.oracle.check_settled(&settled, &self.groups, &mut engine.checks);

        engine.require(Invariant::MigrationsFinish, self.clerks.iter().all(Clerk::is_idle), || {
            "a request has no answer".to_owned()
        });
        let refusal = &self.step_refusal;
        engine.require(Invariant::NoErrors, refusal.is_none(), || {
            format!("a migration step was refused: {refusal:?}")
        });
    }
}
