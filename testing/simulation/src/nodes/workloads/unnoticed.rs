//! Counts, subscribes and waits at each gateway. While only one node or one link fails, these clients must notice nothing
//! but a short pause.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};

use super::subscriber::{Heard, listen, subscribe};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Outcome, TAGS};
use crate::nodes::world::{Fault, World, name_of, time_to_beat};

/// A fault that has ended longer ago than this has left no node behind.
const AFTERMATH: Duration = secs(3);

/// A command that took this long has met the fault.
const PAUSE_MIN: Duration = millis(50);

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for &gateway in &world.plan.gateways {
            scope.spawn(move || stay_subscribed(world, gateway));
            scope.spawn(move || hear_new_channels(world, gateway));
            scope.spawn(move || wait_for_nothing(world, gateway));
            for tag in TAGS {
                scope.spawn(move || count(world, gateway, tag));
            }
        }
    });
}

/// Whether `gateway` must hide all that has failed during `time`.
pub(super) fn must_hide(world: &World, gateway: Host, time: Range<Duration>) -> bool {
    let faults = world.faults_during(time.start.saturating_sub(AFTERMATH)..time.end);
    match faults[..] {
        [] | [Fault::CutLink(..)] => true,
        [Fault::Kill(it) | Fault::Stop(it) | Fault::Pause(it) | Fault::Isolation(it)] => {
            it != gateway
        }
        _ => false,
    }
}

/// Fails the run if `outcome` shows a fault that was to be hidden. A connection may date from an earlier life of the gateway.
fn check(
    client: &Client,
    began: Duration,
    had_connection: bool,
    is_right: bool,
    outcome: &dyn std::fmt::Debug,
) {
    let Client { world, node: gateway, .. } = *client;
    if must_hide(world, gateway, began..elapsed())
        && !(had_connection && has_vanished(world, gateway))
    {
        world.require(Invariant::GatewaysHideFaults, is_right, || {
            format!(
                "a client of {} has got {outcome:?} for its command of {began:?}",
                name_of(gateway)
            )
        });
    }
}

fn has_vanished(world: &World, gateway: Host) -> bool {
    world
        .faults_during(Duration::ZERO..elapsed())
        .into_iter()
        .any(|fault| fault == Fault::Vanishing(gateway))
}

fn count(world: &'static World, gateway: Host, tag: &str) {
    let mut client = Client::new(world, gateway);
    let mut last = Some(0);
    while world.has_faults() {
        thread::sleep(time_to_beat());
        let began = elapsed();
        let had_connection = client.is_connected();
        let outcome = client.ask(&format!("INCR {tag}counted.{}", gateway.number()));

        let found = if let Outcome::Done(reply) = &outcome { reply.count() } else { None };
        let is_next = found.is_some_and(|found| last.is_none_or(|last| found == last + 1));
        check(&client, began, had_connection, is_next, &(last, &outcome));
        if is_next && elapsed() > began + PAUSE_MIN {
            world.count(Counter::FaultsHidden);
        }

        // A write in doubt may land after the next ones.
        if outcome.may_be_done() {
            last = found.filter(|_| last.is_some());
        }
    }
}

fn wait_for_nothing(world: &'static World, gateway: Host) {
    let mut client = Client::new(world, gateway);
    while world.has_faults() {
        let began = elapsed();
        let had_connection = client.is_connected();
        let outcome = client.ask("BLPOP {a}empty 1");
        check(&client, began, had_connection, outcome == Outcome::Done(Reply::Null), &outcome);
    }
}

fn stay_subscribed(world: &'static World, gateway: Host) {
    let mut client = Client::new(world, gateway);
    while world.has_faults() {
        let began = elapsed();
        let had_connection = client.is_connected();
        if had_connection {
            let heard = listen(&mut client, secs(1));
            check(&client, began, had_connection, heard == Heard::Nothing, &heard);
        } else {
            subscribe(&mut client, "SUBSCRIBE", &["silent"]);
        }
    }
}

/// The nodes send a gateway only the messages that it has asked for, and it has never asked for these.
fn hear_new_channels(world: &'static World, gateway: Host) {
    for number in (0..).take_while(|_| world.has_faults()) {
        world.pause(millis(100)..secs(1));
        let channel = format!("new.{}.{number}", gateway.number());
        let mut client = Client::new(world, gateway);
        let began = elapsed();
        if subscribe(&mut client, "SUBSCRIBE", &[&channel]).is_some()
            && Client::new(world, world.any_node())
                .ask(&format!("PUBLISH {channel} first"))
                .is_done()
        {
            let heard = listen(&mut client, AFTERMATH);
            check(&client, began, false, matches!(heard, Heard::Message { .. }), &heard);
        }
    }
}
