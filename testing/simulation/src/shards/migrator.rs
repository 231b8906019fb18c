//! The migrator of one leader of the controller. It drives the shipped migrations.
//!
//! It asks the controller for the next configuration, runs that configuration's migrations side by
//! side, and then tells the controller that the configuration is settled.

use std::time::Duration;

use oarlock_shards::rules::{ControllerCommand, ControllerOutput, Migration, Output};

use super::rpc::{Actor, Event, RpcRequest, Wakeup};
use crate::engine::Engine;
use crate::engine::random::millis;

/// The longest pause before a migration begins.
const START_DELAY_MAX: Duration = millis(1);
/// The longest pause before the migrator asks the controller for work again.
const POLL_INTERVAL_MAX: Duration = millis(100);
/// The longest pause before a migration repeats a step that has failed.
const RETRY_DELAY_MAX: Duration = millis(50);
/// Each configuration draws its page size from this list. With 1, a page holds a single key.
const PAGE_BYTES: [u32; 3] = [1, 200, 10_000];

pub(super) struct Migrator {
    id: usize,
    /// The migrator takes no step until the run has lasted this long; `MAX` if it is dead.
    pub(super) paused_until: Duration,
    /// A deposed migrator finishes its configuration, but begins no other.
    pub(super) is_deposed: bool,
    /// The number of the configuration that the migrations lead to.
    config_number: u64,
    migrations: Vec<Migration>,
    unfinished_migrations: usize,
}

impl Migrator {
    pub(super) fn new(id: usize) -> Self {
        Self {
            id,
            paused_until: Duration::ZERO,
            is_deposed: false,
            config_number: 0,
            migrations: Vec::new(),
            unfinished_migrations: 0,
        }
    }

    /// Polls the controller, and starts the migrations of the next configuration.
    pub(super) fn step(&mut self, wakeup: Wakeup, engine: &mut Engine<Event>) {
        if self.is_deposed {
            return;
        }
        let actor = Actor::Migrator(self.id);
        if let Wakeup::SleepEnded = wakeup {
            return engine.call(actor, RpcRequest::Controller(ControllerCommand::Placement));
        }
        if let Wakeup::ControllerReply(ControllerOutput::Placement(placement)) = wakeup
            && let Some(next) = &placement.next
        {
            self.config_number = next.num();
            self.migrations = Migration::all(&placement, engine.random.pick(&PAGE_BYTES));
            self.unfinished_migrations = self.migrations.len();
            for migration in 0..self.migrations.len() {
                engine.sleep(Actor::Migration { migrator: self.id, migration }, START_DELAY_MAX);
            }
            return self.settle_if_finished(engine);
        }
        engine.sleep(actor, POLL_INTERVAL_MAX);
    }

    /// Gives one migration the reply to its last step, and sends its next step.
    pub(super) fn step_migration(
        &mut self,
        index: usize,
        wakeup: Wakeup,
        engine: &mut Engine<Event>,
    ) {
        let actor = Actor::Migration { migrator: self.id, migration: index };
        let migration = &mut self.migrations[index];
        let may_continue = match wakeup {
            Wakeup::GroupReply(Output::Progress(progress)) => migration.advance(progress).is_ok(),
            other => matches!(other, Wakeup::SleepEnded),
        };

        if !may_continue {
            engine.sleep(actor, RETRY_DELAY_MAX);
        } else if let Some((group, command)) = migration.call() {
            engine.call(actor, RpcRequest::Group(group, command, None));
        } else {
            self.unfinished_migrations -= 1;
            self.settle_if_finished(engine);
        }
    }

    fn settle_if_finished(&self, engine: &mut Engine<Event>) {
        if self.unfinished_migrations == 0 {
            let settle = ControllerCommand::Settle(self.config_number);
            engine.call(Actor::Migrator(self.id), RpcRequest::Controller(settle));
        }
    }
}
