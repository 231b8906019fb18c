//! Clerks, migrators and the administrator: each takes the outcome of its last call, and makes the next.

use std::time::Duration;

use oarlock_kvserver::{Bytes, Op};
use oarlock_shards::rules::{
    Command, ControllerCommand, ControllerOutput, Migration, Numbering, Output, Request, Response,
    Routes,
};
use oarlock_shards::{Change, Config, Error, GroupId};

use super::network::{Actor, Call, Network, Outcome};
use crate::random::Random;

pub(super) struct Clerk {
    me: usize,
    routes: Routes,
    numbering: Numbering,
    clock_ahead: Duration,
    pause_millis_max: u64,
    /// The request under way, and whether a try of it got no reply.
    pub(super) request: Option<(Request, bool)>,
    requests: u64,
    asks_controller: bool,
}

impl Clerk {
    pub(super) fn new(me: usize, random: &mut Random) -> Self {
        Self {
            me,
            routes: Routes::default(),
            numbering: Numbering::new(random.next()),
            clock_ahead: Duration::from_millis(random.pick(&[0, 0, 0, 300, 3_600_000])),
            pause_millis_max: random.pick(&[1, 30, 100]),
            request: None,
            requests: 0,
            asks_controller: false,
        }
    }

    /// Makes new requests for `keys`, if there are any. An error is one that its user would see.
    pub(super) fn step(
        &mut self,
        outcome: Outcome,
        keys: &[Bytes],
        network: &mut Network,
    ) -> Result<(), Error> {
        let me = Actor::Clerk(self.me);
        if self.request.is_none() && !keys.is_empty() {
            self.request = Some((self.new_request(keys, network), false));
        }
        let Some((request, is_in_doubt)) = &mut self.request else { return Ok(()) };
        let (slot, mut has_guess) = (request.slot()?, true);
        match outcome {
            Outcome::Woken => {}
            _ if std::mem::take(&mut self.asks_controller) => {
                let is_news = match outcome {
                    Outcome::Controller(ControllerOutput::Placement(now)) => self.routes.learn(now),
                    _ => false,
                };
                network.pause(me, if is_news { 1 } else { 80 });
                return Ok(());
            }
            Outcome::Group(Output::Response(Response::Answers(_))) => {
                return self.end(Ok(()), network);
            }
            Outcome::Group(Output::Response(Response::Failed(error))) => {
                return self.end(Err(error), network);
            }
            Outcome::Group(Output::Response(Response::Refused(refusal))) => {
                let Request::Write(id, _) = request else { unreachable!("a read has no session") };
                match self.numbering.renew(refusal, *is_in_doubt) {
                    Ok(renewed) => *id = renewed,
                    Err(error) => return self.end(Err(error), network),
                }
            }
            _ => {
                *is_in_doubt |= matches!(outcome, Outcome::NoReply);
                has_guess = self.routes.try_another(slot);
            }
        }
        if let Some((group, _)) = self.routes.owner(slot).filter(|_| has_guess) {
            let serial = Some((self.me, self.requests));
            network.call(me, Call::Group(group, Command::Request(request.clone()), serial));
        } else {
            self.asks_controller = true;
            network.call(me, Call::Controller(ControllerCommand::Placement));
        }
        Ok(())
    }

    fn end(&mut self, result: Result<(), Error>, network: &mut Network) -> Result<(), Error> {
        self.request = None;
        network.pause(Actor::Clerk(self.me), self.pause_millis_max);
        result
    }

    fn new_request(&mut self, keys: &[Bytes], network: &mut Network) -> Request {
        self.requests += 1;
        let key = keys[network.random.below(keys.len() as u64) as usize].clone();
        let value = format!("{}.{} ", self.me, self.requests).as_str().into();
        let op = match network.random.below(10) {
            0..2 => return Request::Read(vec![Op::Get { key }]),
            2..4 => Op::GetDel { key },
            4 => Op::Put { key, value },
            _ => Op::Append { key, value },
        };
        let now = network.now + self.clock_ahead;
        Request::Write(self.numbering.next(now.as_micros() as u64), vec![op])
    }
}

/// The migrator of one leader of the controller.
#[derive(Default)]
pub(super) struct Migrator {
    /// It takes no step before this time; `MAX` if it is dead.
    pub(super) silent_until: Duration,
    /// It finishes its configuration, and begins no other.
    pub(super) is_deposed: bool,
    num: u64,
    migrations: Vec<Migration>,
    migrations_open: usize,
}

impl Migrator {
    pub(super) fn step(&mut self, me: usize, outcome: Outcome, network: &mut Network) {
        match outcome {
            _ if self.is_deposed => {}
            Outcome::Controller(ControllerOutput::Placement(placement))
                if placement.next.is_some() =>
            {
                self.num = placement.next.as_ref().map_or(0, Config::num);
                self.migrations =
                    Migration::all(&placement, network.random.pick(&[1, 200, 10_000]));
                self.migrations_open = self.migrations.len();
                (0..self.migrations_open)
                    .for_each(|migration| network.pause(Actor::Migration(me, migration), 1));
                self.settle_if_done(me, network);
            }
            Outcome::Woken => {
                network.call(Actor::Migrator(me), Call::Controller(ControllerCommand::Placement));
            }
            _ => network.pause(Actor::Migrator(me), 100),
        }
    }

    pub(super) fn step_migration(
        &mut self,
        me: usize,
        migration: usize,
        outcome: Outcome,
        network: &mut Network,
    ) {
        let (actor, migration) = (Actor::Migration(me, migration), &mut self.migrations[migration]);
        let goes_on = match outcome {
            Outcome::Group(Output::Progress(progress)) => migration.advance(progress).is_ok(),
            other => matches!(other, Outcome::Woken),
        };
        if !goes_on {
            network.pause(actor, 50);
        } else if let Some((group, command)) = migration.call() {
            network.call(actor, Call::Group(group, command, None));
        } else {
            self.migrations_open -= 1;
            self.settle_if_done(me, network);
        }
    }

    fn settle_if_done(&self, me: usize, network: &mut Network) {
        if self.migrations_open == 0 {
            network
                .call(Actor::Migrator(me), Call::Controller(ControllerCommand::Settle(self.num)));
        }
    }
}

/// Has groups join and leave, and shards move, without waiting for the moves.
pub(super) struct Administrator {
    groups: u64,
    numbering: Numbering,
    /// The newest configuration, once the change under way is made.
    pub(super) config: Config,
    call: Option<ControllerCommand>,
}

impl Administrator {
    pub(super) fn new(groups: u64, config: Config) -> Self {
        Self { groups, numbering: Numbering::new(0), config, call: None }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.call.is_none()
    }

    pub(super) fn step(&mut self, outcome: &Outcome, may_change: bool, network: &mut Network) {
        match outcome {
            Outcome::Controller(_) => {
                self.call = None;
                network.pause(Actor::Administrator, 700);
            }
            Outcome::Woken => {
                if self.call.is_none() && may_change {
                    let change = self.choose(&mut network.random);
                    self.config = self.config.changed(&change).expect("the change is valid");
                    self.call = Some(ControllerCommand::Change(self.numbering.next(0), change));
                }
                if let Some(call) = self.call.clone() {
                    network.call(Actor::Administrator, Call::Controller(call));
                }
            }
            _ => network.pause(Actor::Administrator, 50),
        }
    }

    fn choose(&self, random: &mut Random) -> Change {
        let is_member = |group: &GroupId| self.config.groups().contains_key(group);
        let group = GroupId(random.below(self.groups));
        let alike =
            (0..self.groups).map(GroupId).filter(|other| is_member(other) == is_member(&group));
        let groups: Vec<_> = alike.filter(|other| *other == group || random.chance(200)).collect();
        if !is_member(&group) {
            Change::Join(groups.into_iter().map(|group| (group, vec![group.to_string()])).collect())
        } else if random.chance(300) {
            Change::Move { shard: random.below(self.config.shards().into()) as u16, to: group }
        } else {
            Change::Leave(groups)
        }
    }
}
