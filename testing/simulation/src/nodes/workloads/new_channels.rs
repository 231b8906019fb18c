//! Subscribes to a channel that no client has used before, and at once publishes on it at a node.
//!
//! The nodes forward a channel's messages to a gateway only after the gateway has asked for that channel. This workload
//! makes the `PUBLISH` race with the gateway's request.

use std::thread;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};

use super::subscriber::{Heard, listen, subscribe};
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::availability::{is_healthy, must_hide};
use crate::nodes::client::Client;
use crate::nodes::world::{World, name_of};

const DELAY_MAX: Duration = secs(3);

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for &front in &world.plan.fronts {
            scope.spawn(move || {
                for number in (0..).take_while(|_| world.has_faults()) {
                    world.pause(millis(100)..secs(1));
                    hear_first_message(
                        world,
                        front,
                        &format!("{{a}}new.{}.{number}", front.number()),
                    );
                }
            });
        }
    });
}

fn hear_first_message(world: &'static World, front: Host, channel: &str) {
    let began = elapsed();
    let mut subscriber = Client::new(world, front);
    let mut publisher = Client::new(world, world.any_node());
    if subscribe(&mut subscriber, "SUBSCRIBE", &[channel]).is_none()
        || !publisher.ask(&format!("PUBLISH {channel} first")).is_done()
    {
        return;
    }

    let heard = listen(&mut subscriber, DELAY_MAX);
    let time = began..elapsed();
    if is_healthy(world, time.clone()) || must_hide(world, front, time.clone()) {
        let excuse = world.slowdown(time);
        world.require_unless(
            excuse,
            Invariant::SubscribersMissNothing,
            heard != Heard::Nothing,
            || format!("the first message on {channel} has not reached {}", name_of(front)),
        );
    }
}
