//! Increments counters at every node and gateway. Each counter has a single client, so each reply must be one more than
//! the previous reply, unless a write in between had an unknown outcome.
//!
//! The clients of most workloads send continuously. The clients of this workload sometimes stay idle for seconds, like
//! those of an application with little traffic.

use std::thread;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::availability::{is_healthy, must_hide};
use crate::nodes::client::{Client, Outcome, TAGS};
use crate::nodes::world::{World, name_of, time_to_beat};

/// A command that took at least this long counts as delayed by a fault.
const PAUSE_MIN: Duration = millis(50);

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for front in world.plan.nodes_and_gateways() {
            scope.spawn(move || count(world, front));
        }
    });
}

fn count(world: &'static World, front: Host) {
    let key = format!("{}counted.{}", world.pick(&TAGS), front.number());
    let mut client = Client::new(world, front);
    let mut acknowledged = 0;
    let mut in_doubt = 0;
    let mut last = 0;
    while world.has_faults() {
        if world.permille(100) {
            world.pause_during_faults(secs(1)..secs(8));
        }
        thread::sleep(time_to_beat());

        let began = elapsed();
        match client.ask(&format!("INCR {key}")) {
            Outcome::Done(reply) => {
                acknowledged += 1;
                let possible = last + 1..=acknowledged + in_doubt;
                last = reply.count().expect("INCR replies with a number");
                world.require(Invariant::CommandsExecuteOnce, possible.contains(&last), || {
                    format!("{key} is {last} at {}, and should be in {possible:?}", name_of(front))
                });

                let time = began..elapsed();
                let has_met_fault =
                    time.end > began + PAUSE_MIN && !is_healthy(world, time.clone());
                if has_met_fault && must_hide(world, front, time) {
                    world.count(Counter::FaultsHidden);
                }
            }
            Outcome::Unknown | Outcome::Disconnected => in_doubt += 1,
            Outcome::Refused(_) => {}
        }
    }
}
