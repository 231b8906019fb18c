//! The discrete-event engine on which every simulation runs.
//!
//! A simulation brings its own type of events and handles them one at a time. The engine owns
//! virtual time and all randomness. A simulation must not depend on anything else that varies
//! between processes: the real clock, an address, or the order of a hash map.

pub(crate) mod counters;
pub(crate) mod fingerprint;
pub(crate) mod invariant;
mod trace;

use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use oarlock_raft::PeerId;
use oarlock_sync::random::SplitMix64;
use oarlock_tester::engine::queue::EventQueue;
pub(crate) use oarlock_tester::engine::{network, random};

use counters::{Counter, Counters};
use invariant::{Checks, Invariant};
use network::{Network, NetworkConfig};
use random::Draw;
use trace::Trace;

/// A system under test with its clients and faults, driven by an [`Engine`].
pub(crate) trait Simulation {
    type Event;

    fn engine(&mut self) -> &mut Engine<Self::Event>;

    fn handle(&mut self, event: Self::Event);

    /// Executes the whole run. Panics when an invariant is violated.
    fn run(&mut self);

    /// Handles the next event, unless it is due after `end`. Returns whether there was one.
    fn step(&mut self, end: Instant) -> bool {
        let Some(event) = self.engine().next_event(end) else { return false };
        self.handle(event);
        true
    }

    /// Handles every event that is due up to `end`, and moves the clock there.
    fn run_until(&mut self, end: Instant) {
        while self.step(end) {}
        self.engine().now = end;
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.engine().now + duration;
        self.run_until(end);
    }
}

/// The clock, the pending events of type `E`, the network and the records of one run.
pub(crate) struct Engine<E> {
    /// The origin of virtual time. Only durations relative to it may influence a run.
    pub(crate) start: Instant,
    pub(crate) now: Instant,
    pub(crate) random: SplitMix64,
    pub(crate) queue: EventQueue<E>,
    pub(crate) network: Network,
    /// Whether faults have ended permanently.
    pub(crate) healed: bool,
    /// Faults are suspended until this time.
    pub(crate) calm_until: Instant,
    pub(crate) trace: Trace,
    pub(crate) checks: Checks,
    pub(crate) counters: Counters,
}

impl<E> Engine<E> {
    /// With `show`, every traced event is printed on standard output.
    pub(crate) fn new(random: SplitMix64, network: NetworkConfig, show: bool) -> Self {
        let start = Instant::now();
        Self {
            start,
            now: start,
            random,
            queue: EventQueue::default(),
            network: Network::new(network),
            healed: false,
            calm_until: start,
            trace: Trace::new(show),
            checks: Checks::default(),
            counters: Counters::default(),
        }
    }

    /// The virtual time since the run began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.now - self.start
    }

    /// Whether faults have ended or are suspended.
    pub(crate) fn is_calm(&self) -> bool {
        self.healed || self.now < self.calm_until
    }

    fn next_event(&mut self, end: Instant) -> Option<E> {
        let (due, event) = self.queue.pop(end)?;
        self.now = self.now.max(due);
        Some(event)
    }

    pub(crate) fn schedule(&mut self, delay: Duration, event: E) {
        self.queue.push(self.now + delay, event);
    }

    /// Schedules `event` after a delay that is drawn from `delays`.
    pub(crate) fn schedule_within(&mut self, delays: Range<Duration>, event: E) {
        let delay = self.random.duration(delays);
        self.schedule(delay, event);
    }

    /// Draws how many copies of a message arrive: 0 if it is lost, 2 if it is duplicated.
    pub(crate) fn draw_copies(&mut self) -> u64 {
        self.network.draw_copies(self.is_calm(), &mut self.random)
    }

    /// Like [`Self::draw_copies`], for a link between two nodes, which may be cut.
    pub(crate) fn draw_copies_on_link(&mut self, from: PeerId, to: PeerId) -> u64 {
        if self.network.is_cut(from, to) { 0 } else { self.draw_copies() }
    }

    /// Draws how long one copy of a message travels.
    pub(crate) fn draw_delay(&mut self) -> Duration {
        self.network.draw_delay(self.is_calm(), &mut self.random)
    }

    /// Draws the arrival time of a message between two nodes. Once the faults have ended, the messages on a link arrive
    /// in order.
    pub(crate) fn draw_arrival(&mut self, from: PeerId, to: PeerId) -> Instant {
        let arrival = self.now + self.draw_delay();
        if self.healed { self.network.keep_order(from, to, arrival) } else { arrival }
    }

    /// Sends a message, which the network may lose, duplicate and delay.
    pub(crate) fn send(&mut self, message: E)
    where
        E: Clone,
    {
        for _ in 0..self.draw_copies() {
            self.send_reliably(message.clone());
        }
    }

    /// Sends a message that is delayed like any other, but arrives exactly once.
    pub(crate) fn send_reliably(&mut self, message: E) {
        let delay = self.draw_delay();
        self.schedule(delay, message);
    }

    /// Adds an event to the trace. `topic` and `numbers` are hashed into the fingerprint by which runs are compared.
    /// `text` is only for display.
    pub(crate) fn record(&mut self, topic: &str, numbers: &[u64], text: fmt::Arguments<'_>) {
        self.trace.record(self.elapsed(), topic, numbers, text);
    }

    pub(crate) fn count(&mut self, counter: Counter) {
        self.counters.add(counter, 1);
    }

    /// See [`Checks::require`].
    #[track_caller]
    pub(crate) fn require(
        &mut self,
        invariant: Invariant,
        holds: bool,
        describe: impl FnOnce() -> String,
    ) {
        self.checks.require(invariant, holds, describe);
    }
}
