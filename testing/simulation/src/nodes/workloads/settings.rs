//! Changes a setting back and forth, and looks whether it holds in every group once that is answered.
//!
//! The setting is `maxmemory`, because every write shows it. It is low only for moments.

use std::time::Duration;

use oarlock_kernel::elapsed;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Clients, Outcome, TAGS};
use crate::nodes::world::{World, name_of, note};

/// A command of unknown result takes effect within this time, if ever. No fault lasts as long.
const DOUBT_TIME: Duration = secs(20);

struct Setter {
    world: &'static World,
    clients: Clients,
    /// Until when an earlier command may still set the limit, and until when one may still lift it.
    may_be_set_until: Duration,
    may_be_lifted_until: Duration,
}

pub(super) fn run(world: &'static World) {
    let clients = Clients::new(world);
    let mut setter = Setter {
        world,
        clients,
        may_be_set_until: Duration::ZERO,
        may_be_lifted_until: Duration::ZERO,
    };
    while world.has_faults() {
        setter.change(true);
        setter.change(false);
        world.pause(millis(500)..secs(3));
    }

    // No late command may leave the limit in force.
    std::thread::sleep(setter.may_be_set_until.saturating_sub(elapsed()));
    setter.change(false);
}

impl Setter {
    fn change(&mut self, is_limited: bool) {
        let command = format!("CONFIG SET maxmemory {}", u8::from(is_limited));
        loop {
            let outcome = self.clients.any().ask(&command);
            if outcome.is_done() {
                break;
            }
            if outcome.may_be_done() {
                let until = if is_limited {
                    &mut self.may_be_set_until
                } else {
                    &mut self.may_be_lifted_until
                };
                *until = elapsed() + DOUBT_TIME;
            }
            self.world.pause(millis(10)..millis(100));
        }
        note(format_args!("{command} is answered"));
        self.world.count(Counter::SettingsChanged);

        let opposite_until =
            if is_limited { self.may_be_lifted_until } else { self.may_be_set_until };
        if elapsed() > opposite_until {
            (0..2).for_each(|_| self.check(is_limited));
        }
    }

    fn check(&mut self, is_limited: bool) {
        let key = format!("{}limited", self.world.pick(&TAGS));
        let client = self.clients.any();
        // A group that has no data is not above any limit. So the first write may pass.
        let outcomes = [(); 2].map(|()| client.ask(&format!("APPEND {key} v")));
        let is_out_of_memory = |outcome: &Outcome| matches!(outcome, Outcome::Refused(error) if error.starts_with("OOM"));
        let holds = if is_limited {
            !outcomes.iter().all(Outcome::is_done)
        } else {
            !outcomes.iter().any(is_out_of_memory)
        };
        self.world.require(Invariant::SettingsHoldEverywhere, holds, || {
            let limit = if is_limited { "a limit of one byte" } else { "no limit" };
            format!("with {limit}, {} has answered {outcomes:?} for {key}", name_of(client.node))
        });
    }
}
