//! One run: delivers the events, makes the faults, and has the oracle check each entry that a group applies.

use std::time::Duration;

use oarlock_kvserver::Bytes;
use oarlock_shards::rules::{
    Command, ControllerCommand, MoveProgress, Output, Release, Request, Response, Step,
};
use oarlock_shards::{Controller, Group, GroupId};

use super::actors::{Administrator, Clerk, Migrator};
use super::network::{Actor, Call, Event, Network, Outcome, Serial};
use super::oracle::{Counts, Invariant, Oracle};
use super::replica::Replica;
use crate::random::Random;

const FAULTS_END: Duration = Duration::from_secs(4);
/// The administrator may be some twenty configurations ahead of the migrator.
const ALL_DONE: Duration = Duration::from_secs(40);
const BETWEEN_FAULTS_MAX: Duration = Duration::from_millis(250);

pub(super) struct World<'a> {
    network: Network,
    controller: Replica<Controller>,
    groups: Vec<Replica<Group>>,
    administrator: Administrator,
    /// The last is that of the present leader.
    migrators: Vec<Migrator>,
    clerks: Vec<Clerk>,
    /// The keys that clerks use; none once they are to stop.
    keys: Vec<Bytes>,
    evicts: bool,
    /// Why a step was refused. Told at the end, since what follows from it says more.
    refusal: Option<String>,
    oracle: Oracle,
    counts: &'a mut Counts,
    prints: bool,
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, prints: bool, counts: &'a mut Counts) -> Self {
        let mut random = Random::new(seed);
        let (shards, groups) = (random.pick(&[1, 3, 10, 12, 600]), 2 + random.below(3));
        let (clerks, sessions_max) = (2 + random.below(4) as usize, random.pick(&[1, 2, 100, 100]));
        let count = random.pick(&[3, 10, 24]);
        // Keys with the same tag share a slot.
        let key = |i| format!("{{{}}}{i}", random.below(40)).as_str().into();
        let keys: Vec<Bytes> = (0..count).map(key).collect();
        let group = |id| Replica::new(move || Group::with_sessions_max(GroupId(id), sessions_max));
        let controller = Replica::new(move || Controller::new(shards).expect("a valid number"));
        Self {
            administrator: Administrator::new(groups, controller.machine.query(0).clone()),
            controller,
            groups: (0..groups).map(group).collect(),
            migrators: vec![Migrator::default()],
            clerks: (0..clerks).map(|me| Clerk::new(me, &mut random)).collect(),
            oracle: Oracle::new(&keys),
            keys,
            evicts: sessions_max < clerks,
            refusal: None,
            network: Network::new(random),
            counts,
            prints,
        }
    }

    pub(super) fn run(mut self) -> Result<(), String> {
        let clerks = (0..self.clerks.len()).map(Actor::Clerk);
        for actor in clerks.chain([Actor::Administrator, Actor::Migrator(0)]) {
            self.network.pause(actor, 10);
        }
        self.network.soon(Event::Fault);
        while let Some(event) = self.network.next() {
            let now = self.network.now;
            if self.prints {
                println!("{:>10.6} {event:?}", now.as_secs_f64());
            }
            Invariant::MovesFinish
                .check(now < ALL_DONE, format_args!("not done after {ALL_DONE:?}"))?;
            match event {
                Event::Arrival(call, caller) => {
                    let outcome = match call {
                        Call::Group(id, command, serial) => self.call_group(id, command, serial)?,
                        Call::Controller(command) => self.call_controller(command)?,
                    };
                    if let Some(actor) = caller {
                        self.network.soon(Event::Outcome(actor, outcome));
                    }
                }
                Event::Outcome(actor, outcome) => self.tell(actor, outcome)?,
                Event::Fault if now < FAULTS_END => self.fault()?,
                Event::Fault => self.heal(),
            }
        }
        self.counts.note("seeds");
        let (found, expected) =
            (self.controller.machine.query(u64::MAX), &self.administrator.config);
        Invariant::NothingTwice
            .check(found == expected, format_args!("{found:?}, not {expected:?}"))?;
        self.oracle.check_settled(&self.controller.machine.placement().settled, &self.groups)?;
        let is_answered = self.clerks.iter().all(|clerk| clerk.request.is_none());
        Invariant::MovesFinish.check(is_answered, format_args!("a request has no answer"))?;
        Invariant::NoErrors.check(self.refusal.is_none(), format_args!("{:?}", self.refusal))
    }

    fn call_group(
        &mut self,
        id: GroupId,
        command: Command,
        serial: Option<Serial>,
    ) -> Result<Outcome, String> {
        let group = &mut self.groups[id.0 as usize];
        if self.network.now < group.down_until {
            return Ok(Outcome::NotTaken);
        }
        let was_owner =
            matches!(&command, Command::Step(of, _) if group.machine.owns(of.slots.start));
        let output = group.execute(command.clone());
        match (&command, &output, serial) {
            (
                Command::Request(Request::Read(ops) | Request::Write(_, ops)),
                Output::Response(Response::Answers(answers)),
                Some(serial),
            ) => {
                let kind =
                    self.oracle.check_answer((id, &group.machine), serial, &ops[0], &answers[0])?;
                self.counts.note(kind);
            }
            (_, Output::Progress(MoveProgress::Refused(why)), _) => {
                self.refusal = Some(why.clone());
            }
            (Command::Step(of, step), ..) => {
                let has_released = was_owner && !group.machine.owns(of.slots.start);
                self.counts.note(match step {
                    Step::Export { release: Release::Now, .. } if has_released => {
                        "releases with a backlog"
                    }
                    _ if has_released => "releases",
                    _ => "other steps",
                });
                self.oracle.check_owner(id, &self.groups)?;
            }
            _ => self.counts.note("requests turned away"),
        }
        Ok(Outcome::Group(output))
    }

    fn call_controller(&mut self, command: ControllerCommand) -> Result<Outcome, String> {
        if self.network.now < self.controller.down_until {
            return Ok(Outcome::NotTaken);
        }
        let settles = matches!(command, ControllerCommand::Settle(_));
        let before = settles.then(|| self.controller.machine.placement().settled);
        let output = self.controller.execute(command);
        let after = settles.then(|| self.controller.machine.placement().settled);
        if let Some(settled) = after.as_ref().filter(|_| after != before) {
            self.counts.note("configurations settled");
            self.oracle.check_settled(settled, &self.groups)?;
        }
        Ok(Outcome::Controller(output))
    }

    fn tell(&mut self, actor: Actor, outcome: Outcome) -> Result<(), String> {
        let network = &mut self.network;
        match actor {
            Actor::Administrator => {
                self.administrator.step(&outcome, network.now < FAULTS_END, network);
            }
            Actor::Clerk(i) => {
                if let Err(error) = self.clerks[i].step(outcome, &self.keys, network) {
                    self.counts.note("results unknown after an eviction");
                    Invariant::NoErrors.check(self.evicts, format_args!("clerk {i}: {error}"))?;
                }
            }
            Actor::Migrator(i) | Actor::Migration(i, _)
                if network.now < self.migrators[i].silent_until =>
            {
                if self.migrators[i].silent_until < Duration::MAX {
                    network.within(BETWEEN_FAULTS_MAX, Event::Outcome(actor, outcome));
                }
            }
            Actor::Migrator(i) => self.migrators[i].step(i, outcome, network),
            Actor::Migration(i, migration) => {
                if self.migrators[i].is_deposed {
                    self.counts.note("steps of deposed migrators");
                }
                self.migrators[i].step_migration(i, migration, outcome, network);
            }
        }
        Ok(())
    }

    fn fault(&mut self) -> Result<(), String> {
        self.network.within(BETWEEN_FAULTS_MAX, Event::Fault);
        let Network { now, random, .. } = &mut self.network;
        let until = *now + Duration::from_millis(random.pick(&[0, 20, 100, 500]));
        let group = random.below(self.groups.len() as u64) as usize;
        let mut is_alike = true;
        let what = match random.below(10) {
            0..4 => {
                self.groups[group].take_snapshot();
                "snapshots of groups"
            }
            4..7 => {
                is_alike = self.groups[group].fail_over(until);
                "new leaders of groups"
            }
            7 => {
                self.controller.take_snapshot();
                "snapshots of the controller"
            }
            _ => {
                is_alike = self.controller.fail_over(until);
                let later = *now + random.micros(0, 2_000_000);
                let old = self.migrators.last_mut().expect("there is a migrator");
                (old.is_deposed, old.silent_until) =
                    (true, random.pick(&[*now, later, Duration::MAX]));
                self.network.pause(Actor::Migrator(self.migrators.len()), 1);
                self.migrators.push(Migrator::default());
                "new leaders of the controller"
            }
        };
        if self.prints {
            println!("{:>10} {what} (the group drawn is {group})", "");
        }
        self.counts.note(what);
        Invariant::RecoveredAlike.check(is_alike, format_args!("{what} have another state"))
    }

    /// Ends the faults, and once all moves are done, the work of clerks and migrator. Late messages still arrive.
    fn heal(&mut self) {
        self.network.trouble = 0;
        if self.administrator.is_idle() && self.controller.machine.placement().next.is_none() {
            self.keys.clear();
            self.migrators.last_mut().expect("there is a migrator").is_deposed = true;
        } else {
            self.network.within(BETWEEN_FAULTS_MAX, Event::Fault);
        }
    }
}
