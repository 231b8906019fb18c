//! Keeps a subscriber and a blocked pop at every node. Neither ever receives data. Both reconnect
//! as soon as they are disconnected, as client libraries do.
//!
//! Because of these reconnects, a node often receives a subscription just after it has lost its leader. The
//! [subscriber](super::subscriber) module checks that no subscription gets an error reply.

use std::assert_matches;
use std::thread;

use oarlock_cli::resp::Reply;
use oarlock_kernel::Host;

use super::subscriber::{Heard, listen, subscribe};
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Outcome, TAGS};
use crate::nodes::world::World;

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for &node in &world.plan.fronts {
            scope.spawn(move || stay_subscribed(world, node));
            scope.spawn(move || stay_blocked(world, node));
        }
    });
}

fn stay_subscribed(world: &'static World, node: Host) {
    let mut client = Client::new(world, node);
    while world.has_faults() {
        if client.is_connected() {
            let heard = listen(&mut client, secs(1));
            assert_matches!(
                heard,
                Heard::Nothing | Heard::End,
                "a silent channel has sent {heard:?}"
            );
        } else {
            world.pause(millis(10)..millis(200));
            subscribe(&mut client, "SUBSCRIBE", &["{a}silent"]);
        }
    }
}

fn stay_blocked(world: &'static World, node: Host) {
    let mut client = Client::new(world, node);
    while world.has_faults() {
        match client.ask(&format!("BLPOP {}empty 1", world.pick(&TAGS))) {
            Outcome::Done(reply) => assert_eq!(reply, Reply::Null, "nothing was pushed"),
            _ => world.pause(millis(10)..millis(200)),
        }
    }
}
