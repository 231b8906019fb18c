//! Virtual time, and calls that are lost, doubled and late. Each call has exactly one outcome, as in `oarlock-rpc`.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_shards::GroupId;
use oarlock_shards::rules::{Command, ControllerCommand, ControllerOutput, Output, Request};

use crate::random::Random;

const TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) enum Actor {
    Administrator,
    Clerk(usize),
    Migrator(usize),
    /// Of a migrator.
    Migration(usize, usize),
}

/// A clerk, and how many requests it has made: what the oracle knows a request by, whatever its number is.
pub(super) type Serial = (usize, u64);

#[derive(Clone, Debug)]
pub(super) enum Call {
    Group(GroupId, Command, Option<Serial>),
    Controller(ControllerCommand),
}

#[derive(Debug)]
pub(super) enum Outcome {
    Group(Output),
    Controller(ControllerOutput),
    /// There was no leader.
    NotTaken,
    NoReply,
    /// A pause is over.
    Woken,
}

#[derive(Debug)]
pub(super) enum Event {
    /// With the actor that gets the reply, if one does.
    Arrival(Call, Option<Actor>),
    Outcome(Actor, Outcome),
    Fault,
}

pub(super) struct Network {
    pub(super) now: Duration,
    pub(super) random: Random,
    /// Of a thousand calls, so many go wrong.
    pub(super) trouble: u64,
    events: BTreeMap<(Duration, u64), Box<Event>>,
    scheduled: u64,
}

impl Network {
    pub(super) fn new(mut random: Random) -> Self {
        let trouble = random.pick(&[10, 50, 150, 300]);
        Self { now: Duration::ZERO, random, trouble, events: BTreeMap::new(), scheduled: 0 }
    }

    pub(super) fn next(&mut self) -> Option<Event> {
        let ((at, _), event) = self.events.pop_first()?;
        self.now = at;
        Some(*event)
    }

    /// Has `event` happen at a random moment within `time`.
    pub(super) fn within(&mut self, time: Duration, event: Event) {
        self.scheduled += 1;
        let at = self.now + self.random.micros(1, time.as_micros() as u64);
        self.events.insert((at, self.scheduled), Box::new(event));
    }

    pub(super) fn pause(&mut self, actor: Actor, millis_max: u64) {
        self.within(Duration::from_millis(millis_max), Event::Outcome(actor, Outcome::Woken));
    }

    pub(super) fn soon(&mut self, event: Event) {
        self.within(Duration::from_millis(4), event);
    }

    pub(super) fn call(&mut self, actor: Actor, call: Call) {
        if !self.random.chance(self.trouble) {
            return self.soon(Event::Arrival(call, Some(actor)));
        }
        for _ in 0..self.random.below(3) {
            let delay = Duration::from_millis(self.random.pick(&[4, 4, 200, 3000]));
            self.within(delay, Event::Arrival(call.clone(), None));
        }
        // A clerk concludes from a refusal that its try had no effect. So a write is doubled only as the real networks
        // do it: by a caller that got no reply.
        let is_write = matches!(call, Call::Group(_, Command::Request(Request::Write(..)), _));
        if !is_write && self.random.chance(300) {
            self.soon(Event::Arrival(call, Some(actor)));
        } else {
            self.within(TIMEOUT, Event::Outcome(actor, Outcome::NoReply));
        }
    }
}
