//! Sends writes with very large replies at the moment when another node is killed or stopped. The store normally caches
//! the reply to each write in the sender's session, so that a retry after a leader change gets the same reply. These
//! replies are too large for that cache.

use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Command;
use oarlock_kernel::{Host, elapsed};

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Outcome, TAGS};
use crate::nodes::world::{Fault, World, name_of, time_to_beat};

const SCRIPT: &str = "redis.call('INCR', KEYS[1]) return string.rep(string.rep('r', 1000), 600)";
const REPLY_BYTES: usize = 600_000;

/// The number of scripts that are sent together. Their replies together exceed the 1 MiB that a session can cache.
const SCRIPTS: usize = 2;

/// A node waits this long for a leader. After that, it may legitimately reply `UNKNOWNRESULT`.
const REQUEST_TIMEOUT: Duration = secs(2);

/// A fault that is timed to a beat (a periodic moment at which many clients send together) is recorded at most this
/// long before that beat.
const NOTICE_MAX: Duration = millis(10);

/// For this long after a fault, a replica may still catch up by installing a snapshot. It would then skip the request
/// instead of executing it, and so never have the reply.
const AFTERMATH: Duration = secs(1);

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for &node in &world.plan.fronts {
            scope.spawn(move || work(world, node));
        }
    });
}

fn work(world: &'static World, node: Host) {
    let mut client = Client::new(world, node);
    client.has_large_replies = true;
    while world.has_faults() {
        thread::sleep(time_to_beat());

        // Send the scripts only when a fault begins. Large replies on every beat would take most of
        // a run's real time.
        let now = elapsed();
        let is_new = |fault| world.start_of(fault, now).is_some_and(|at| now < at + NOTICE_MAX);
        let mut faults = world.faults_during(now..now).into_iter();
        if faults.any(|fault| ends_other_node(fault, node) && is_new(fault)) {
            world.large_replies.track(SCRIPTS * REPLY_BYTES, || ask(world, &mut client));
        } else if !client.is_connected() {
            client.ask("PING");
        }
    }
}

fn ends_other_node(fault: Fault, node: Host) -> bool {
    matches!(fault, Fault::Kill(other) | Fault::Stop(other) if other != node)
}

fn ask(world: &World, client: &mut Client) {
    let key = format!("{}long", world.pick(&TAGS));
    let script = || Command::new(&["EVAL", SCRIPT, "1", &key].map(str::as_bytes));
    let sent_at = elapsed();
    if client.send(&[(); SCRIPTS].map(|()| script())).is_err() {
        return;
    }

    for _ in 0..SCRIPTS {
        let outcome = client.receive();
        let now = elapsed();
        if let Outcome::Done(reply) = &outcome {
            assert_eq!(reply.bytes().map(<[u8]>::len), Some(REPLY_BYTES));
            world.count(Counter::LongReplies);
        }

        // Skip the check in runs with slot migrations. A reply that is too large for the session's cache is not copied
        // when its slot moves, so it may legitimately be lost then.
        let faults = world.faults_during(sent_at.saturating_sub(AFTERMATH)..now);
        let is_own_node_healthy =
            faults.into_iter().all(|fault| ends_other_node(fault, client.node));
        if is_own_node_healthy && now < sent_at + REQUEST_TIMEOUT && !world.plan.changes_groups() {
            world.require_unless(
                world.slowdown(sent_at..now).or_else(|| client.displaced_reply()),
                Invariant::LongRepliesOutlastLeaders,
                outcome != Outcome::Unknown,
                || {
                    format!(
                        "{} has lost the reply to the script of {sent_at:?}",
                        name_of(client.node)
                    )
                },
            );
        }
    }
}
