//! [`Limit`]: lets workloads set `maxmemory`, one at a time.

use std::thread::sleep;
use std::time::Duration;

use oarlock_kernel::elapsed;
use parking_lot::MutexGuard;

use crate::engine::counters::Counter;
use crate::engine::random::{millis, secs};
use crate::nodes::client::Clients;
use crate::nodes::excuse::Excuse;
use crate::nodes::world::{OpenExcuse, World, note};

pub(super) const NO_EVICTION: &str = "noeviction";

/// A change with an unknown outcome takes effect within this time, if ever. No fault lasts this
/// long.
const DOUBT_TIME: Duration = secs(20);

/// A guard for a `maxmemory` setting that is in force in every Raft group until the workload lifts it. No other
/// workload changes the setting meanwhile.
pub(super) struct Limit {
    world: &'static World,
    clients: Clients,
    /// Until when a change with an unknown outcome may still take effect.
    doubt_ends_at: Duration,
    refusals: OpenExcuse<'static>,
    _turn: MutexGuard<'static, ()>,
}

impl Limit {
    /// Waits until no other workload has a limit, sets this one, and returns once the change is
    /// acknowledged.
    pub(super) fn set(world: &'static World, policy: &str, bytes: usize) -> Self {
        let turn = world.maxmemory_turn.lock();
        if policy != NO_EVICTION {
            // Record that eviction was enabled. A period of length zero is enough: an evicted key stays missing, so the
            // checks only ask whether eviction has ever been enabled.
            world.begin_excuse(Excuse::Eviction).end_in(Duration::ZERO);
        }

        let mut limit = Self {
            world,
            clients: Clients::new(world),
            doubt_ends_at: Duration::ZERO,
            refusals: world.begin_excuse(Excuse::Maxmemory),
            _turn: turn,
        };
        limit.change(policy, bytes);
        limit
    }

    pub(super) fn lift(self) {
        self.lift_and_then(|| {});
    }

    /// Lifts the limit, and calls `check` as soon as it is certain that no limit holds.
    pub(super) fn lift_and_then(mut self, check: impl FnOnce()) {
        if self.doubt_ends_at > elapsed() {
            self.change(NO_EVICTION, 0);
            self.wait_for_doubts();
        }
        self.change(NO_EVICTION, 0);
        check();

        // A delayed change must not remove the next workload's limit.
        self.wait_for_doubts();
        self.refusals.end_in(Duration::ZERO);
    }

    fn wait_for_doubts(&self) {
        sleep(self.doubt_ends_at.saturating_sub(elapsed()));
    }

    fn change(&mut self, policy: &str, bytes: usize) {
        let command = format!("CONFIG SET maxmemory-policy {policy} maxmemory {bytes}");
        loop {
            let outcome = self.clients.any().change_settings(&command);
            if outcome.is_done() {
                break;
            }
            if outcome.may_be_done() {
                self.doubt_ends_at = elapsed() + DOUBT_TIME;
            }
            self.world.pause(millis(10)..millis(100));
        }
        note(format_args!("{command} is acknowledged"));
        self.world.count(Counter::SettingsChanged);
    }
}
